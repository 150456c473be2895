<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="5" failures="0" errors="1" time="90.000">
  <testsuite name="shop/2025-06-01T12-00-00Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T12:00:00" skipped="0" tests="5" failures="0" errors="1" time="90.000">
    <properties>
      <property name="verdict" value="valid" />
      <property name="result" value="unknown" />
      <property name="status" value="complete" />
      <property name="seed" value="42" />
      <property name="engine" value="postgres" />
      <property name="followers" value="5" />
      <property name="ack" value="memory" />
      <property name="version" value="0.1.0" />
      <property name="label" value="" />
      <property name="settings" value="workload_file=checkout.py" />
    </properties>
    <testcase classname="quorumeter.shop.cells" name="k=0" time="30.000" />
    <testcase classname="quorumeter.shop.cells" name="k=1" time="30.000" />
    <testcase classname="quorumeter.shop.cells" name="k=2" time="30.000" />
    <testcase classname="quorumeter.shop.thresholds" name="p50 of &quot;checkout&quot; &lt; 30ms at k=1" time="0.000" />
    <testcase classname="quorumeter.shop.thresholds" name="p99 of &quot;checkout&quot; &lt; 1s" time="0.000">
      <error type="unknown" message="unknown: no result at k=0 (no p99); no result at k=1 (no p99); no result at k=2 (no p99)">k=0: unknown, no p99: it requires 1,000 requests per trial, and the smallest trial had 100
k=1: unknown, no p99: it requires 1,000 requests per trial, and the smallest trial had 100
k=2: unknown, no p99: it requires 1,000 requests per trial, and the smallest trial had 100</error>
    </testcase>
    <system-out>k=2 cuts throughput from 609 to 133 transactions/s (-78%). The 95% CI of this change from k=0 is -79% to -78%. k=2 adds 5.7 ms to mean transaction latency compared with k=0 (95% CI: 5.7 to 5.8 ms). The transaction that slows down most is `checkout`: +40.0 ms at k=2 (95% CI: 39.7 to 40.2 ms). This summary uses k=2 because it is the largest write quorum that was measured. Durability: acknowledged writes survive the failure of the primary and 1 standby, if the most up-to-date standby is promoted. Standbys acknowledge from memory, so writes can still be lost if the remaining nodes also crash or lose power. Writes that the workload commits asynchronously are not covered. Availability: writes continue with up to 3 of 5 standbys down.</system-out>
  </testsuite>
</testsuites>
