<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="8" failures="0" errors="0" time="240.000">
  <testsuite name="writes/2025-06-01T12-00-00Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T12:00:00" skipped="0" tests="8" failures="0" errors="0" time="240.000">
    <properties>
      <property name="verdict" value="valid" />
      <property name="result" value="none" />
      <property name="status" value="complete" />
      <property name="seed" value="42" />
      <property name="engine" value="local" />
      <property name="followers" value="7" />
      <property name="ack" value="memory" />
      <property name="version" value="0.1.0" />
      <property name="label" value="" />
      <property name="settings" value="" />
    </properties>
    <testcase classname="quorumeter.writes.cells" name="k=0" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=1" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=2" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=3" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=4" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=5" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=6" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=7" time="30.000" />
    <system-out>k=4 adds 12.5 ms to mean write latency compared with k=0 (95% CI: 12.3 to 12.6 ms). This summary uses k=4 because it is the smallest write quorum that puts each write on a majority of the 8 nodes. For a recommendation, use `quorumeter advise`. Durability: acknowledged writes survive the failure of the leader and 3 followers, if the most up-to-date follower is promoted. Followers acknowledge from memory, so writes can still be lost if the remaining nodes also crash or lose power. Availability: writes continue with up to 3 of 7 followers down.</system-out>
  </testsuite>
</testsuites>
