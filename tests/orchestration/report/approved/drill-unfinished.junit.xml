<?xml version='1.0' encoding='utf-8'?>
<testsuites name="quorumeter" tests="1" failures="0" errors="1" time="7.902">
  <testsuite name="drill/20250601T100200Z" package="quorumeter" id="0" hostname="localhost" timestamp="2025-06-01T10:02:00" skipped="0" tests="1" failures="0" errors="1" time="7.902">
    <properties>
      <property name="verdict" value="unknown" />
      <property name="engine" value="postgres" />
      <property name="url" value="postgresql://app@db.example/shop" />
      <property name="label" value="" />
      <property name="settings" value="" />
    </properties>
    <testcase classname="quorumeter.drill.drill" name="conclusive, and without unexpected data loss" time="7.902">
      <error type="unknown" message="(text)">(text)</error>
    </testcase>
    <system-out>(text)</system-out>
  </testsuite>
</testsuites>
