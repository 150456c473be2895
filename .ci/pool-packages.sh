#!/usr/bin/env bash
# Installs those of the packages in its arguments that are missing, for `nox -s pools`. Runs as root on Debian.
set -euo pipefail
missing=()
for package; do
    [ "$package" = default-jdk-headless ] && command -v javac >/dev/null && continue
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
done
[ ${#missing[@]} = 0 ] && exit 0
echo "Installing ${missing[*]}."
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
