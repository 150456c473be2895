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
    </properties>
    <testcase classname="quorumeter.writes.is_pinned=True, workload=ycsb.cells" name="k=1" time="20.000" />
    <testcase classname="quorumeter.writes.is_pinned=True, workload=ycsb.cells" name="k=4" time="20.000">
      <failure type="parity" message="parity: replicas differ from the leader">2 trials, 2,000 samples, errors: 0
offered 100.0/s, achieved 99.8/s, mean 0.687 ms, p50 0.660 ms, p95 1.06 ms, p99 1.28 ms
parity: mismatch
block 1, http://follower1:8000, mismatch: key0, key1, key2, key3, key4, key5, key6.
block 1, http://follower2:8000, mismatch: key0, key1, key2, key3, key4, key5, key6, key7, key8, key9 and 2 more keys.
block 1, http://follower3:8000, error: no answer.
block 1, http://follower4:8000, error: no detail was recorded.</failure>
    </testcase>
    <testcase classname="quorumeter.writes.is_pinned=True, workload=ycsb.thresholds" name="p50 &lt; 0.5ms at k=1" time="0.000">
      <failure type="breached" message="breached: 0.648 ±0.114 ms at k=1">k=1: breached, 0.648 ±0.114 ms</failure>
    </testcase>
    <system-out>The machine hides what k=4 costs: theory predicts no difference between k=1 and k=4, and a write took 0.677 ms more than theory, as 1,000 clients kept it busy. On idle cores, this would show it: quorumeter sweep --engine compose --k 1,4 --delay 0:0 --rate 30 --duration 34 --trials 5</system-out>
  </testsuite>
</testsuites>
