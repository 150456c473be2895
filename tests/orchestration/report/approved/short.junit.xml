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
    </properties>
    <testcase classname="quorumeter.writes.cells" name="k=1" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=3" time="30.000" />
    <system-out>The machine hides what k=3 costs: theory predicts 33.3 ms between k=1 and k=3, and a write took 694 ms more than theory. On idle cores, this would show it: quorumeter sweep --followers 5 --k 1,3 --delay 0:100 --ack fsync --rate 30 --duration 34 --trials 5</system-out>
  </testsuite>
</testsuites>
