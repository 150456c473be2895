#!/usr/bin/env bash
# Runs nox under Wine in a fresh clone: windows-nox.sh FOLDER ARGUMENT... FOLDER is that of
# windows-python.sh. As on many laptops, lines end with CRLF, and the path has a space and an accent.
set -euo pipefail
folder=$(cd "$1" && pwd)
shift
clone="$folder/Zoé's clone"
rm -rf "$clone"
git clone -q -c core.autocrlf=true "$(dirname "$0")/.." "$clone"
cd "$clone"
# Python under Wine cannot use a file of Linux as its output.
{
    # Wine's console host can outlive its process, and would keep the pipe open forever.
    trap 'WINEPREFIX=$folder/prefix wineserver --kill || true' EXIT
    "$folder/wine" "$folder/base/python.exe" -m pipx run nox "$@" </dev/null 2>&1
} | cat
