<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="3" failures="2" errors="0" time="40.000">
  <testsuite name="writes/2025-06-01T12-00-00Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T12:00:00" skipped="0" tests="3" failures="2" errors="0" time="40.000">
    <properties>
      <property name="verdict" value="violated" />
      <property name="result" value="failed" />
      <property name="status" value="complete" />
      <property name="seed" value="42" />
      <property name="engine" value="compose" />
      <property name="followers" value="5" />
      <property name="ack" value="memory" />
      <property name="version" value="0.1.0" />
      <property name="label" value="" />
      <property name="settings" value="is_pinned=True, workload=ycsb" />
    </properties>
    <testcase classname="quorumeter.writes.cells" name="k=1" time="20.000" />
    <testcase classname="quorumeter.writes.cells" name="k=4" time="20.000">
      <failure type="parity" message="parity: the data on a follower differs from the leader's">2 trials, 2,000 samples, errors: 0
offered 100.0/s, achieved 99.8/s, mean 0.69 ms, p50 0.66 ms, p95 1.06 ms, p99 1.28 ms
replica check: mismatch
http://follower1:8000 differs from the leader in these keys: key0, key1, key2, key3, key4, key5, key6.
http://follower2:8000 differs from the leader in these keys: key0, key1, key2, key3, key4, key5, key6, key7, key8, key9 and 2 others.
http://follower3:8000 could not be compared with the leader: no answer.
http://follower4:8000 could not be compared with the leader: no detail was recorded.</failure>
    </testcase>
    <testcase classname="quorumeter.writes.thresholds" name="p50 &lt; 0.5ms at k=1" time="0.000">
      <failure type="breached" message="breached: 0.65 ±0.11 ms at k=1">k=1: breached, 0.65 ±0.11 ms</failure>
    </testcase>
    <system-out>This run cannot show how much latency k=4 adds, because 1,000 clients kept the machine busy. The overhead was at least 0.68 ms per write. This summary uses k=4 because it is the largest write quorum that was measured. The links had no delay. Pass your round-trip times with --delay to include a network. Repeat the sweep at a low, fixed request rate instead of a fixed number of clients: quorumeter sweep --k 0-5 --rate 30 --duration 34</system-out>
  </testsuite>
</testsuites>
