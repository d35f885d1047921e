# shellcheck shell=bash disable=SC2034,SC2154 # .ci/run reads `hung_test_of`, and sets `logs` and `kind_of`.
# Finds the test that hangs in a step of .ci/run. `cargo test` has no time limit, but it reports each test that has run for a minute.
# .ci/steps.sh sets SLOW_TEST_SECONDS_MAX, the time that such a test has left.

# A step that computes gets only spare processor time, so its tests have this many times as long.
readonly COMPUTING_PATIENCE=6
declare -A hung_test_of slow_since checked_at

# slow_tests NAME: prints the line number and the name of each test that the step has reported as slow, and that has not ended since.
slow_tests() {
    awk '
        /^test result: / { split("", slow) }
        { for (test in slow) if (index($0, "test " test " ... ") || index($0, "test " test " - ")) delete slow[test] }
        sub(/ has been running for over [0-9]+ seconds$/, "") && match($0, /test /) { slow[substr($0, RSTART + RLENGTH)] = NR }
        END { for (test in slow) print slow[test], test }
    ' "$logs/$1.log"
}

# last_binary NAME: prints the test binary that cargo has started last.
last_binary() { sed -nE 's/^ +(Running|Doc-tests) //p' "$logs/$1.log" | tail -n 1; }

# has_hung_test NAME: whether a test of a running step has used up its time. If so, `hung_test_of` has its name.
has_hung_test() {
    local line test limit=$SLOW_TEST_SECONDS_MAX
    if [[ ${checked_at[$1]:-} == "$SECONDS" ]]; then return 1; fi
    checked_at[$1]=$SECONDS
    if [[ ${kind_of[$1]} == computes ]]; then limit=$((limit * COMPUTING_PATIENCE)); fi
    while read -r line test; do
        : "${slow_since[$1:$line]:=$SECONDS}"
        if ((SECONDS - ${slow_since[$1:$line]} >= limit)); then
            hung_test_of[$1]=$test
            echo "FAIL the test $test of $(last_binary "$1") does not end, so its step is killed" >>"$logs/$1.log"
            return 0
        fi
    done < <(slow_tests "$1")
    return 1
}
