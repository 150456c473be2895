#!/bin/sh
# Sets the write quorum of a Patroni cluster to $QUORUMETER_K, with patronictl.
#
#   export PATRONICTL_CONFIG_FILE=/etc/patroni/config.yml
#   quorumeter sweep --attach "$URL" --set-quorum ./patroni-set-quorum.sh
#
# Quorumeter's container image has no patronictl, so run this where Patroni is installed.
#
# A synchronous cluster keeps its mode. An asynchronous one gets the synchronous_mode in the first
# argument: "quorum" (the default, which requires Patroni 4.0) or "on".
#
# During a run, the original settings are saved in the dynamic configuration, so that they can be
# restored from any machine. Patroni ignores the two keys that hold them.
set -eu

k=${QUORUMETER_K:?must be set to the write quorum}
new_mode=${1:-quorum}
case $new_mode in
quorum | on) ;;
*) echo "The mode must be quorum or on." >&2 && exit 64 ;;
esac

config=$(patronictl show-config)
: "${config:?is empty. Check PATRONICTL_CONFIG_FILE.}"

# Prints a top-level setting as YAML, or null if it is absent. Setting a key to null removes it.
value_of() {
    printf '%s\n' "$config" | sed -n "s/^$1: //p" | grep . || echo null
}

fail() {
    echo "$1" >&2
    exit 1
}

edit() {
    patronictl edit-config --force --quiet "$@"
}

mode=$(value_of synchronous_mode)
count=$(value_of synchronous_node_count)
if [ -n "${QUORUMETER_ORIGINAL_K:-}" ]; then
    if [ "$(value_of quorumeter_saved_mode)" != null ]; then
        mode=$(value_of quorumeter_saved_mode | sed 's/^was //')
        count=$(value_of quorumeter_saved_count | sed 's/^was //')
    fi
    if [ "$k" = "$QUORUMETER_ORIGINAL_K" ]; then
        edit -s "synchronous_mode=$mode" -s "synchronous_node_count=$count" \
            -s quorumeter_saved_mode=null -s quorumeter_saved_count=null
        exit
    fi
    # The prefix makes each value a string, so that null can be saved too.
    set -- -s "quorumeter_saved_mode=was $mode" -s "quorumeter_saved_count=was $count"
else
    set -- -s quorumeter_saved_mode=null -s quorumeter_saved_count=null
fi

case $(echo "$mode" | tr -d "'" | tr '[:upper:]' '[:lower:]') in
quorum | true | on | yes | 1) new_mode=$mode ;;
esac

if [ "$k" = 0 ]; then
    if printf '%s\n' "$config" | grep '^ *synchronous_standby_names:' | grep -qv ": ''$"; then
        fail "k=0 is impossible: Patroni's configuration sets synchronous_standby_names. Remove it."
    fi
    edit "$@" -s synchronous_mode=off
else
    eligible=$(patronictl list --format tsv |
        awk 'NR > 1 && !/\tLeader\t|nosync|sync_priority.?: 0/ { n++ } END { print n + 0 }')
    if [ "$k" -gt "$eligible" ]; then
        fail "Too few standbys without the tag nosync. Start a new sweep with --k $(seq -s , 0 "$eligible")."
    fi
    edit "$@" -s "synchronous_mode=$new_mode" -s "synchronous_node_count=$k"
fi
