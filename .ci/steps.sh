# Runs the steps of .ci/run, and reports their results. The script that sources this file provides
# the folder $work and the function `run_step NAME`.
#
# Never call these functions in a condition, or before || or &&. Bash would then ignore `set -e` in
# the whole step, which would pass although one of its commands had failed.

# Runs steps one after another. A step ends at its first failed command, and the next one still runs.
steps() {
    local name start status
    for name in "$@"; do
        printf '\n=== %s (%ss)\n' "$name" "$SECONDS"
        start=$SECONDS
        set +e
        (
            set -e
            run_step "$name"
        )
        status=$?
        set -e
        echo "$status $((SECONDS - start)) $name" >>"$work/results"
    done
}

# Runs two lists of steps at once, and prints the output of the second after that of the first.
# All of these steps must tolerate a busy machine.
together() {
    local first second
    read -ra first <<<"$1"
    read -ra second <<<"$2"
    steps "${second[@]}" >"$work/second.log" 2>&1 &
    local pid=$!
    steps "${first[@]}"
    wait "$pid"
    cat "$work/second.log"
}

# Prints the minutes of each step, and fails if any step has failed.
summarize() {
    local status seconds name failed=()
    echo
    while read -r status seconds name; do
        print_minutes "$seconds" "$name"
        [ "$status" -eq 0 ] || failed+=("$name")
    done <"$work/results"
    print_minutes "$SECONDS" "elapsed"
    if [ ${#failed[@]} -gt 0 ]; then
        echo "Failed steps: ${failed[*]}"
        return 1
    fi
    echo "All steps passed."
}

print_minutes() {
    printf '%4d.%d min  %s\n' $(($1 / 60)) $(($1 % 60 / 6)) "$2"
}
