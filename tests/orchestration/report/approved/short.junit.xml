<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="2" failures="0" errors="0" time="60.000">
  <testsuite name="writes/2025-06-01T12-00-00Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T12:00:00" skipped="0" tests="2" failures="0" errors="0" time="60.000">
    <properties>
      <property name="verdict" value="valid" />
      <property name="result" value="none" />
      <property name="status" value="complete" />
      <property name="seed" value="42" />
      <property name="engine" value="local" />
      <property name="followers" value="5" />
      <property name="ack" value="fsync" />
      <property name="version" value="0.1.0" />
      <property name="label" value="" />
      <property name="settings" value="" />
    </properties>
    <testcase classname="quorumeter.writes.cells" name="k=1" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=3" time="30.000" />
    <system-out>This run cannot show how much latency k=3 adds. The overhead was at least 694 ms per write, while link delays add only 33.3 ms from k=1 to k=3. This summary uses k=3 because it is the smallest write quorum that puts each write on a majority of the 6 nodes. For a recommendation, use `quorumeter advise`. Durability: acknowledged writes survive the failure of the leader and 2 followers, if the most up-to-date follower is promoted. Availability: writes continue with up to 2 of 5 followers down. Repeat the sweep at a lower rate: quorumeter sweep --k 0-5 --rate 30 --duration 34</system-out>
  </testsuite>
</testsuites>
