<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="3" failures="2" errors="0" time="26.202">
  <testsuite name="drill/20250601T100200Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T10:02:00" skipped="0" tests="3" failures="2" errors="0" time="26.202">
    <properties>
      <property name="verdict" value="violated" />
      <property name="engine" value="postgres" />
      <property name="url" value="postgresql://app@db.example/shop" />
      <property name="label" value="" />
      <property name="settings" value="" />
    </properties>
    <testcase classname="quorumeter.drill.drill" name="conclusive, and without unexpected data loss" time="26.202">
      <failure type="violated" message="(text)">(text)</failure>
    </testcase>
    <testcase classname="quorumeter.drill.requirements" name="downtime&lt;30s" time="0.000" />
    <testcase classname="quorumeter.drill.requirements" name="lost=0" time="0.000">
      <failure type="breached" message="breached: measured 14">breached: measured 14</failure>
    </testcase>
    <system-out>(text)</system-out>
  </testsuite>
</testsuites>
