#!/usr/bin/env bash
# Crashes the leader of a Patroni cluster, and restarts it once another member has taken over.
# Use it only on a staging cluster.
#
#   export PATRONICTL_CONFIG_FILE=/etc/patroni/config.yml
#   quorumeter drill "$URL" --trigger ./crash.sh --times 3
#
# The first argument limits each of the two waits, for a new leader and for streaming, in seconds.
set -euo pipefail

limit_s=${1:-120}

# Adapt these three definitions to your hosts. They assume SSH, sudo and a systemd unit that
# contains both Patroni and PostgreSQL. "stop" cancels the unit's automatic restart.
kill_command='sudo -n systemctl kill --signal=KILL patroni && sudo -n systemctl stop patroni'
start_command='sudo -n systemctl start patroni'

# Runs the shell command $2 on the host $1. It must pass on its standard input.
run_on() {
    ssh -T -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=10 -- "$1" "$2"
}

fail() {
    echo "$1" >&2
    exit 1
}

# Prints the name, address, role and state of each member, separated by tabs.
list_members() {
    patronictl list --format tsv | awk -F '\t' -v OFS='\t' '
        NR == 1 { for (i = 1; i <= NF; i++) column[$i] = i; next }
        { print $column["Member"], $column["Host"], $column["Role"], $column["State"] }'
}

leaders() {
    awk -F '\t' '$3 == "Leader" && $4 == "running" { print $1 "\t" $2 }'
}

count_streaming() {
    awk -F '\t' '$4 == "streaming" { count++ } END { print count + 0 }'
}

count_synchronous() {
    awk -F '\t' '$3 ~ /^(Sync|Quorum) Standby$/ { count++ } END { print count + 0 }'
}

has_new_leader() {
    local name
    name=$(list_members | leaders | cut -f 1) && [[ -n $name && $name != "$member" ]]
}

# In synchronous mode, Patroni would not promote a standby that merely streams.
are_all_back() {
    local now
    now=$(list_members) &&
        (($(count_streaming <<<"$now") >= standbys && $(count_synchronous <<<"$now") >= synchronous))
}

# Waits until the function $1 succeeds, or fails with the message $2. It prints a dot per attempt,
# so that it also ends when nobody reads its output.
wait_until() {
    local deadline=$((SECONDS + limit_s))
    until "$1"; do
        ((SECONDS < deadline)) || fail "$2 within $limit_s s. Check patronictl list."
        printf . || exit
        sleep 1
    done
}

[[ $limit_s =~ ^[1-9][0-9]*$ ]] || fail "The argument must be a number of seconds, such as 120."

members=$(list_members) || fail "Cannot list the members. Check PATRONICTL_CONFIG_FILE."
leader=$(leaders <<<"$members")
standbys=$(count_streaming <<<"$members")
synchronous=$(count_synchronous <<<"$members")
if [[ -z $leader ]] || ((standbys == 0 || standbys + 1 != $(wc -l <<<"$members"))); then
    echo "$members" >&2
    fail "Nothing was crashed: the cluster needs one leader, and standbys that are all streaming."
fi
IFS=$'\t' read -r member address <<<"$leader"
host=$address
# patronictl adds the port unless all members use 5432. An IPv6 address has colons of its own.
if [[ $address != *:*:* ]]; then
    host=${address%:*}
fi

# The host restarts the member when its input ends, so it does that even if this script is killed.
# A trap here would not be enough: an interrupted drill kills its trigger after about a second.
echo "Crashing $member on $host, and waiting for another leader."
wait_until has_new_leader "No other member became the leader" | run_on "$host" "
    trap '' HUP PIPE
    member=$(printf %q "$member")
    ($kill_command) </dev/null && timeout $((limit_s + 30)) cat >/dev/null
    crash_status=\$?
    ($start_command) </dev/null || exit
    echo \"Started \$member.\"
    exit \$crash_status
" || fail "The crash did not go as planned. Check that Patroni is running on $host."

wait_until are_all_back "$member or another standby did not rejoin" >/dev/null
echo "All standbys are streaming."
