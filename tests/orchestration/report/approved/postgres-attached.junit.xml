<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="2" failures="0" errors="1" time="12.000">
  <testsuite name="writes/20261226T100032Z" package="quorumeter" id="0" hostname="localhost" timestamp="2026-12-26T10:00:32" skipped="0" tests="2" failures="0" errors="1" time="12.000">
    <properties>
      <property name="verdict" value="unknown" />
      <property name="result" value="none" />
      <property name="status" value="complete" />
      <property name="seed" value="7" />
      <property name="engine" value="postgres" />
      <property name="followers" value="2" />
      <property name="ack" value="fsync" />
      <property name="version" value="0.2.0" />
      <property name="label" value="" />
      <property name="settings" value="duration_s=2, engine=postgres, followers=2, leader_url=postgresql://quorumeter@127.0.0.1:24638/postgres, rate_per_s=100" />
    </properties>
    <testcase classname="quorumeter.writes.cells" name="k=0" time="6.000">
      <error type="generator-bound" message="generator-bound: scheduling lag in the load generator made up at least 54% of the measured latency">3 trials, 600 samples, errors: 0
offered 100.0/s, achieved 100.0/s
replica check: match
latency is not reported because scheduling lag in the load generator made up at least 54% of the measured latency.
Latency cannot be predicted, because the link delays of this cluster are not known.</error>
    </testcase>
    <testcase classname="quorumeter.writes.cells" name="k=1" time="6.000" />
    <system-out>The mean write latency at k=1 is 4.7 ms. How much k=1 adds is unknown. The baseline k=0 has no valid latency, because the load generator fell behind its schedule. This summary uses k=1 because it is the smallest write quorum that puts each write on a majority of the 3 nodes. For a recommendation, use `quorumeter advise`. Durability: acknowledged writes survive the failure of the primary, if the most up-to-date standby is promoted. Availability: writes continue with up to 1 of 2 standbys down. Repeat the sweep while the machine is otherwise idle: quorumeter sweep --yes --k 0,1 --trials 3 --rate 100 --duration 2 --attach postgresql://quorumeter@127.0.0.1:24638/postgres --seed 7 --out attached</system-out>
  </testsuite>
</testsuites>
