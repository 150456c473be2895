<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="2" failures="0" errors="1" time="12.000">
  <testsuite name="writes/20261226T100032Z" package="quorumeter" id="0" hostname="localhost" timestamp="2026-12-26T10:00:32" skipped="0" tests="2" failures="0" errors="1" time="12.000">
    <properties>
      <property name="verdict" value="valid" />
      <property name="result" value="none" />
      <property name="status" value="complete" />
      <property name="seed" value="7" />
      <property name="engine" value="postgres" />
      <property name="followers" value="2" />
      <property name="ack" value="fsync" />
      <property name="version" value="0.2.0" />
    </properties>
    <testcase classname="quorumeter.writes.duration_s=2, engine=postgres, followers=2, leader_url=postgresql://quorumeter@127.0.0.1:24638/postgres, rate_per_s=100.cells" name="k=0" time="6.000">
      <error type="generator-bound" message="generator-bound: the generator was late, which is at least 54% of every response time">3 trials, 600 samples, errors: 0
offered 100.0/s, achieved 100.0/s
parity: match
generator-bound, so no valid response time: the generator was late, which is at least 54% of every response time.
The delays of this cluster are not known, so there is no theory beside them.</error>
    </testcase>
    <testcase classname="quorumeter.writes.duration_s=2, engine=postgres, followers=2, leader_url=postgresql://quorumeter@127.0.0.1:24638/postgres, rate_per_s=100.cells" name="k=1" time="6.000" />
    <system-out>k=1 answers in 4.69 ms on average. What it costs over k=0 is unknown: the load generator fell behind its schedule. Each write is on the leader and 1 follower: it survives the loss of the leader if a node that has it leads next; writes go on with up to 1 follower down. On idle cores, this would show it: quorumeter sweep --attach postgresql://quorumeter@127.0.0.1:24638/postgres --k 0-1 --rate 30 --duration 34 --trials 5</system-out>
  </testsuite>
</testsuites>
