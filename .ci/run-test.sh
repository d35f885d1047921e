#!/usr/bin/env bash
# Tests .ci/run in a temporary folder, with made-up steps.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/.ci"
cp "$(dirname "$0")/run" "$folder/.ci"
cd "$folder"
unset CARGO_TARGET_DIR

mkfifo pipe
printf '%s\n' 'counted 5' 'few 5' 'some-fail 0' >.ci/floor
cat >.ci/steps.sh <<'STEPS'
DEFAULT_MINUTES_MAX=30
CHECKS=(check bad-check)
QUICK=(check)
DEFAULT=(check build beside partner counted)
BACKGROUND=beside BACKGROUND_UNTIL=counted
ALL=(check bad build counted)
step beside 1m 'ends only if a later step runs meanwhile'
step_beside() { exec 3>lock; flock 3; nice; [[ $(<pipe) == pass ]]; }
step partner 1m 'tells the step beside it how to end'
step_partner() {
    exec 4>pipe
    if [[ $BESIDE == interrupt ]]; then kill -INT "$(<runner)"; sleep 600; fi
    echo "$BESIDE" >&4
}
step check 1m 'passes'
step_check() { echo '!! a warning'; }
step bad-check 1m 'fails'
step_bad_check() { false; }
step bad 1m 'fails before its last command'
step_bad() { false; true; }
step build 1m 'is needed'
step_build() { true; }
step bad-build 1m 'is needed, and fails'
step_bad_build() { false; }
step unbuilt 1m 'needs what fails' --needs bad-build
step_unbuilt() { true; }
step counted 1m 'has totals' --needs build --totals 'all: '
step_counted() { printf '%s\n' 'part: 9 passed, 0 failed' 'all: 1 passed, 0 failed, so far' 'all: 2 passed; 0 failed; more' 'all: 3 passed, 0 failed in 1 s'; }
step few 1m 'stays below its floor' --totals ''
step_few() { echo '4 passed, 0 failed'; }
step some-fail 1m 'has failed cases, but exits with 0' --totals ''
step_some_fail() { echo '4 passed, 3 failed'; }
step endless 1s 'never ends'
step_endless() { sleep 600; }
step untidy 1m 'leaves a child in another process group'
step_untidy() { set -m; exec 3>lock; flock 3; sleep 600 & }
step interrupted 1m 'ends the run as Ctrl-C does'
step_interrupted() { exec 3>lock; flock 3; kill -INT "$(<runner)"; sleep 600; }
step skipping 1m 'leaves something out'
step_skipping() { printf '%s\n' 'skipped: IPv6' 'nothing skipped: here' 'skipped: IPv6'; }
step signals 1m 'can be interrupted'
step_signals() { ! bash -c 'kill -INT $$'; }
STEPS

passed=0
failed=0

# record NAME COMMAND...: counts a case, which passes if the command succeeds.
record() {
    if "${@:2}"; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        printf 'FAIL %s:\n%s\n' "$1" "$(sed 's/^/    /' output)"
    fi
}

# expect ARGUMENTS CODE PATTERN: the run exits with the code, and its whole output matches the pattern.
expect() {
    local arguments code=0
    read -r -a arguments <<<"$1"
    bash -c 'echo $$ >runner; exec bash .ci/run "$@"' run "${arguments[@]}" >output 2>&1 || code=$?
    record ".ci/run $1" matches "$code $(<output)" "$2 $3"
}

# shellcheck disable=SC2053,SC2317 # The second argument is a pattern, and `record` calls the function.
matches() { [[ $1 == $2 ]]; }

BESIDE=pass expect '' 0 '*== check*== build*== partner*== beside?19?*== counted*total*!! a warning?9 passed, 0 failed'
BESIDE=fail expect '' 1 '*== failures in beside*?8 passed, 1 failed'
expect --quick 0 '*?1 passed, 0 failed'
expect --all 1 '*== bad*FAILED: exit code 1*== counted*?7 passed, 1 failed'
expect --list 0 '*check *quick default all *1m  passes*bad *all *1m  fails*'
expect 'counted build' 0 '*== build*== counted*?6 passed, 0 failed'
expect 'bad-check check' 1 '*Not run: check?0 passed, 1 failed'
expect unbuilt 1 '*Not run: unbuilt?0 passed, 1 failed'
expect few 1 '*only 4 passed, the floor is 5*?4 passed, 1 failed'
expect some-fail 1 '*?4 passed, 3 failed'
expect 'check nothing' 2 'There is no step nothing.*'
expect skipping 0 '*total* s?!! skipping has skipped: IPv6?1 passed, 0 failed'
expect signals 0 '*'
expect 'endless check' 1 '*not ended within 1s*?1 passed, 1 failed'
# The processes of these steps hold a lock as long as they live.
expect untidy 0 '*'
record 'no process outlives its step' flock --wait 120 lock true
expect interrupted 130 '*'
record 'no process outlives an interrupted run' flock --wait 120 lock true
BESIDE=interrupt expect '' 130 '*'
record 'the step in the background ends with an interrupted run' flock --wait 120 lock true

echo "runner: $passed passed, $failed failed"
((failed == 0))
