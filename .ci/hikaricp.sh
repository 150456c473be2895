#!/usr/bin/env bash
# Installs whichever of a JDK, HikariCP and PostgreSQL's JDBC driver is missing. Runs as root on Debian.
set -euo pipefail
missing=()
command -v javac >/dev/null || missing+=(default-jdk-headless)
[ -e /usr/share/java/HikariCP.jar ] || missing+=(libhikaricp-java)
[ -e /usr/share/java/postgresql.jar ] || missing+=(libpostgresql-jdbc-java)
[ ${#missing[@]} = 0 ] && exit 0
echo "Installing ${missing[*]}."
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
