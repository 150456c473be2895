<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="2" failures="0" errors="0" time="22.002">
  <testsuite name="drill/20250601T100200Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T10:02:00" skipped="0" tests="2" failures="0" errors="0" time="22.002">
    <properties>
      <property name="verdict" value="valid" />
      <property name="engine" value="postgres" />
      <property name="url" value="postgresql://app@db.example/shop" />
      <property name="label" value="" />
      <property name="settings" value="" />
    </properties>
    <testcase classname="quorumeter.drill.drill" name="conclusive, and without unexpected data loss" time="22.002" />
    <testcase classname="quorumeter.drill.requirements" name="app_downtime&lt;30s" time="0.000" />
    <system-out>(text)</system-out>
  </testsuite>
</testsuites>
