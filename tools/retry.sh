# The retry policy of tools/test. Sourced, not run.
# shellcheck shell=bash

retry_limit=4 # A step with more failed tests than this is not retried.

# retry_alone FAILED FLAKY RETRIED COMMAND...: runs the command with the names in the file FAILED as arguments, and appends
# them to RETRIED if it passes. It fails at once if FAILED.final names a test, or if a failed test is listed in FLAKY.
retry_alone() {
    local names
    mapfile -t names < <(sort -u "$1")
    [ ${#names[@]} != 0 ] && [ ${#names[@]} -le $retry_limit ] || return 1
    if [ -s "$1.final" ]; then
        sed 's/^/not retried, because a busy machine cannot explain the failure: /' "$1.final"
        return 1
    elif grep -xFf "$1" "$2"; then
        echo "FLAKY AGAIN: the tests above have needed a retry before"
        return 1
    fi
    echo "retrying one at a time: ${names[*]}"
    "${@:4}" "${names[@]}" && printf '%s\n' "${names[@]}" >>"$3"
}
