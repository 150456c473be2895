#!/usr/bin/env bash
# Unpacks the drivers of `nox -s pools` from Debian's testing suite: pool-packages.sh FOLDER.
# `FOLDER/run COMMAND` then runs a command that sees FOLDER's /usr and /etc in place of the system's.
# Nothing is installed in the system. Runs as root on Debian, with its mirror and its keys.
set -euo pipefail
suite=forky
packages=(
    coreutils dash
    default-jdk-headless libhikaricp-java libmariadb-java libpostgresql-jdbc-java
    golang-go golang-github-jackc-pgx-v5-dev golang-golang-x-sys-dev
    puma ruby-activerecord ruby-pg ruby-rack
    php-cli php-illuminate-database php-pgsql
    pgbouncer
)
folder=$(realpath -m "$1")
wanted=$(sha256sum <"$0")
[ "$(cat "$folder/made-of" 2>/dev/null)" = "$wanted" ] && exit 0
echo "Unpacking ${packages[*]} from Debian $suite."
rm -rf "$folder"/{made-of,apt,root}
mkdir -p "$folder"/apt/{lists/partial,archives/partial} "$folder/root"
cd "$folder"

# With its own lists and an empty status, apt downloads every dependency, down to the C library.
touch apt/status
apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::Cache=$folder/apt"
    -o "Dir::State::Lists=$folder/apt/lists" -o "Dir::State::status=$folder/apt/status")
mirror=$("${apt[@]}" indextargets --no-release-info --format '$(REPO_URI) $(RELEASE)' |
    awk -v release="$(. /etc/os-release && echo "$VERSION_CODENAME")" '$2 == release && !found++ { print $1 }')
: "${mirror:?the sources of apt name no mirror for this release of Debian}"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >apt/sources.list
apt+=(-o "Dir::Etc::SourceList=$folder/apt/sources.list" -o Dir::Etc::SourceParts=-)
"${apt[@]}" update --error-on=any
"${apt[@]}" install --download-only --no-install-recommends "${packages[@]}"
printf '%s\0' apt/archives/*.deb | xargs -0 -P2 -I{} dpkg-deb --extract {} root
basename -s .deb apt/archives/*.deb >versions.txt
rm -r apt

# What the packages' installation scripts would have done.
cp /etc/{group,hosts,nsswitch.conf,passwd} root/etc
ln -sr root/usr/lib/jvm/default-java/bin/{java,javac} root/usr/bin
php=$(basename root/etc/php/*)
ln -s "php$php" root/usr/bin/php
printf 'extension=%s\n' pdo pdo_pgsql mbstring ctype >"root/etc/php/$php/cli/php.ini"

# The mounts exist only for the command. Once /usr is replaced, `mount` is gone, so it comes last.
cat >run <<'SH'
#!/bin/sh
root=$(dirname "$0")/root
exec unshare --mount sh -ec '
    mount --bind -o ro "$0/etc" /etc
    mount --bind -o ro "$0/usr" /usr
    PATH=/usr/bin:/usr/sbin exec "$@"' "$root" "$@"
SH
chmod +x run
echo "$wanted" >made-of
