<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="11" failures="3" errors="2" time="270.000">
  <testsuite name="writes/2025-06-01T12-00-00Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T12:00:00" skipped="0" tests="11" failures="3" errors="2" time="270.000">
    <properties>
      <property name="verdict" value="valid" />
      <property name="result" value="failed" />
      <property name="status" value="interrupted" />
      <property name="seed" value="42" />
      <property name="engine" value="local" />
      <property name="followers" value="5" />
      <property name="ack" value="memory and fsync" />
      <property name="version" value="0.1.0" />
      <property name="label" value="" />
      <property name="settings" value="" />
    </properties>
    <testcase classname="quorumeter.writes.cells" name="k=0, memory" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=1, memory" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=2, memory" time="30.000">
      <failure type="saturated" message="saturated: 31 of 400 arrivals were dropped">3 trials, 3,000 samples, errors: 0
offered 101.5/s, achieved 99.8/s
replica check: match
latency is not reported because 31 of 400 arrivals were dropped.</failure>
    </testcase>
    <testcase classname="quorumeter.writes.cells" name="k=3, memory" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=5, memory" time="30.000">
      <error type="generator-bound" message="generator-bound: late by 30 ms; late by 31 ms; late by 32 ms">3 trials, 3,000 samples, errors: 0
offered 104.5/s, achieved 99.8/s
replica check: match
latency is not reported because late by 30 ms.
latency is not reported because late by 31 ms.
latency is not reported because late by 32 ms.</error>
    </testcase>
    <testcase classname="quorumeter.writes.cells" name="k=0, fsync" time="30.000">
      <error type="invalid" message="invalid: 12 of 400 requests failed">3 trials, 3,000 samples, errors: 0
offered 99.5/s, achieved 99.8/s
replica check: match
latency is not reported because 12 of 400 requests failed.</error>
    </testcase>
    <testcase classname="quorumeter.writes.cells" name="k=1, fsync" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=2, fsync" time="30.000" />
    <testcase classname="quorumeter.writes.cells" name="k=3, fsync" time="30.000" />
    <testcase classname="quorumeter.writes.thresholds" name="p99 &lt; 90ms" time="0.000">
      <failure type="breached" message="breached: no result at k=2, memory (saturated); 93.3 ±3.2 ms at k=3, fsync; no result at k=5, memory (generator-bound); no result at k=0, fsync (invalid); 89.2 ±2.4 ms (the 95% CI includes the limit) at k=3, memory">k=0, memory: passed, 1.3 ±0.3 ms
k=1, memory: passed, 60.6 ±7.8 ms
k=2, memory: breached, saturated: 31 of 400 arrivals were dropped
k=3, memory: unclear, 89.2 ±2.4 ms (the 95% CI includes the limit)
k=5, memory: unknown, generator-bound: late by 30 ms; late by 31 ms; late by 32 ms
k=0, fsync: unknown, invalid: 12 of 400 requests failed
k=1, fsync: passed, 63.8 ±6.1 ms
k=2, fsync: passed, 81.6 ±3.0 ms
k=3, fsync: breached, 93.3 ±3.2 ms</failure>
    </testcase>
    <testcase classname="quorumeter.writes.thresholds" name="mean &lt; 1ms at k=3" time="0.000">
      <failure type="breached" message="breached: 50.5 ±1.9 ms at k=3, memory; 54.0 ±2.0 ms at k=3, fsync">k=3, memory: breached, 50.5 ±1.9 ms
k=3, fsync: breached, 54.0 ±2.0 ms</failure>
    </testcase>
    <system-out>The mean write latency at k=3 is 54.0 ms. How much k=3 adds is unknown. The baseline k=0 has no valid latency, because 12 of 400 requests failed. At k=3, --ack fsync adds 3.6 ms to mean write latency compared with --ack memory (95% CI: 3.5 to 3.6 ms). This summary uses k=3 because it is the smallest write quorum that puts each write on a majority of the 6 nodes. For a recommendation, use `quorumeter advise`. Durability: acknowledged writes survive the failure of the leader and 2 followers, if the most up-to-date follower is promoted. Availability: writes continue with up to 2 of 5 followers down.</system-out>
  </testsuite>
</testsuites>
