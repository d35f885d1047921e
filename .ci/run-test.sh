#!/usr/bin/env bash
# Tests .ci/run in a temporary folder, with made-up steps.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/.ci"
cp "$(dirname "$0")"/{run,records.sh,hangs.sh,dependencies.sh} "$folder/.ci"
cd "$folder"
unset CI CI_MACHINE CARGO_TARGET_DIR "${!GIT_@}"

mkfifo pipe
printf '%s\n' 'counted 5' 'few 5' >.ci/floor
cat >.ci/steps.sh <<'STEPS'
declare -A LIMITS=([instant]=1s [short]=1m [long]=10m)
DEFAULT_MINUTES_MAX=30
SLOW_TEST_SECONDS_MAX=2
CHECKS=(check bad-check)
QUICK=(check)
DEFAULT=(check build partner counted beside)
PARTS=(first second)
PART_FIRST=(check bad)
PART_SECOND=(counted)
WEEKLY_PARTS=(search)
PART_SEARCH=(seeded)
describe_machine() { cat machine; }
step beside long 'ends only if an earlier step runs meanwhile' --computes
step_beside() { exec 3>lock; flock 3; nice; [[ $(<pipe) == pass ]]; }
step partner short 'tells the step beside it how to end' --waits
step_partner() {
    exec 4>pipe
    if [[ $BESIDE == interrupt ]]; then kill -INT "$(<runner)"; sleep 600; fi
    echo "$BESIDE" >&4
}
step second short 'ends only if an earlier step that waits runs meanwhile' --waits
step_second() { [[ $(<pipe) == pass ]]; }
step tight short 'has deadlines, and ends only if a step runs beside it' --busy
step_tight() { echo pass >pipe; }
step alone short 'fails if the step in the background still runs'
step_alone() { flock --nonblock lock true; }
step waiter short 'waits for nothing' --waits
step_waiter() { true; }
step late long 'must not begin before the build' --computes --needs build
step_late() { [[ -e built ]]; }
step third short 'fails unless an earlier step has been concluded' --waits
step_third() { grep --quiet --line-regexp -e partner -e second -e tight concluded; }
record() { echo "$1" >>concluded; }
step check short 'passes'
step_check() { echo '!! a warning'; }
step bad-check short 'fails'
step_bad_check() { false; }
step bad short 'fails before its last command'
step_bad() { false; true; }
step build short 'is needed' --always
step_build() { touch built; }
step bad-build short 'is needed, and fails'
step_bad_build() { false; }
step unbuilt short 'needs what fails' --needs bad-build
step_unbuilt() { true; }
step counted short 'has totals' --needs build --totals 'all: '
step_counted() { printf '%s\n' 'part: 9 passed, 0 failed' 'all: 1 passed, 0 failed, so far' 'all: 2 passed; 0 failed; more' 'all: 3 passed, 0 failed in 1 s'; }
step few short 'stays below its floor' --totals ''
step_few() { echo '4 passed, 0 failed'; }
step some-fail short 'has failed cases, but exits with 0' --totals ''
step_some_fail() { echo '4 passed, 3 failed'; }
step empty short 'runs no test' --totals ''
step_empty() { echo '0 passed, 0 failed'; }
step hanging long 'has a test that never ends, after slow ones that do'
step_hanging() {
    exec 3>lock
    flock 3
    printf '%s\n' \
        'test earlier has been running for over 60 seconds' 'test result: FAILED.' '     Running a.rs' \
        'test a::slow has been running for over 60 seconds' 'test a::slow ... ok' \
        'test a::panics has been running for over 60 seconds' 'test a::panics - should panic ... ok' \
        'test a::hangs has been running for over 60 seconds' 'test a::hangs_not ... ok' | cat
    sleep 600
}
step endless instant 'never ends'
step_endless() { sleep 600; }
step untidy short 'leaves a child in another process group'
step_untidy() { set -m; exec 3>lock; flock 3; sleep 600 & }
step interrupted short 'ends the run as Ctrl-C does'
step_interrupted() { exec 3>lock; flock 3; kill -INT "$(<runner)"; sleep 600; }
step skipping short 'leaves something out'
step_skipping() { printf '%s\n' 'skipped: IPv6' 'nothing skipped: here' '!! skipped: IPv6'; }
step seeded short 'fails with the seed 7'
step_seeded() { echo "drawn from $seed."; ((seed != 7)); }
step signals short 'can be interrupted'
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

BESIDE=pass expect '' 0 '*== check*== build*== partner*== beside?19?*== counted*not in a checkout*total*!! a warning?9 passed, 0 failed'
BESIDE=fail expect '' 1 '*== failures in beside*?8 passed, 1 failed'
BESIDE=pass expect 'partner alone beside' 0 '*?3 passed, 0 failed'
rm concluded
BESIDE=pass expect 'partner second third' 0 '*== partner*== second*== third*?3 passed, 0 failed'
rm concluded
expect 'tight third beside' 0 '*?3 passed, 0 failed'
rm built
expect 'waiter late' 0 '*== waiter*== build*== late*?3 passed, 0 failed'
expect --parts 0 'first?second?search'
expect '--part search' 0 '*drawn from 1.*'
expect '--seed 7 --part search' 1 '*.ci/run --seed 7 --part search*drawn from 7.*.ci/run --seed 7 seeded*'
expect '--seed fresh seeded' 0 'The seed is *'
record 'the step gets the printed seed' grep --quiet --fixed-strings "drawn from $(awk 'NR == 1 { print $4 }' output)" output
expect '--seed 0 seeded' 2 'A seed is *'
expect '--part second' 0 '?== build*== counted*?6 passed, 0 failed'
expect '--part third' 2 'There is no part third.*'
expect --quick 0 '*?1 passed, 0 failed'
expect --all 1 '*== bad*FAILED: exit code 1*== counted*?7 passed, 1 failed'
expect --list 0 '*check *quick default first *alone *1m  passes*bad *first *alone *1m  fails*'
expect 'counted build' 0 '*== build*== counted*?6 passed, 0 failed'
expect 'bad-check check' 1 '*has ended early*Still to run: check?0 passed, 1 failed'
expect unbuilt 1 '*Still to run: unbuilt?0 passed, 1 failed'
expect few 1 '*only 4 passed, the floor is 5*?4 passed, 1 failed'
expect empty 1 '*FAILED: it has run no test*?0 passed, 1 failed'
expect some-fail 1 '*?4 passed, 3 failed'
expect 'check nothing' 2 'There is no step nothing.*'
expect first 2 'first is a part, *'
expect '--list check' 2 '--list is no option, or *'
expect skipping 0 '*total* s?!! skipping has skipped: IPv6?1 passed, 0 failed'
printf '%s\n' '# A comment.' 'old skipping IPv6' 'any check IPv6' 'offline skipping IPv4' >.ci/skips
CI=true CI_MACHINE=old expect skipping 0 '*!! skipping has skipped: IPv6?1 passed, 0 failed'
CI=true expect skipping 1 '*FAILED: .ci/skips does not allow it to skip: IPv6*'
CI=true CI_MACHINE=new expect skipping 1 '*FAILED: .ci/skips does not allow it to skip: IPv6*'
expect signals 0 '*'
expect 'endless check' 1 '*not ended within 1s*?1 passed, 1 failed'
# The processes of these steps hold a lock as long as they live.
expect 'hanging check' 1 '*a::hangs of a.rs*FAILED: the test a::hangs does not end*Still to run: check?0 passed, 1 failed'
record 'a test that hangs is killed' flock --wait 120 lock true
expect untidy 0 '*'
record 'no process outlives its step' flock --wait 120 lock true
expect interrupted 130 '*'
record 'no process outlives an interrupted run' flock --wait 120 lock true
BESIDE=interrupt expect '' 130 '*'
record 'the step in the background ends with an interrupted run' flock --wait 120 lock true

# The records. From here on the folder is a checkout of git, and each step notes in the file `ran` that it has run.
git init --quiet
printf '%s\n' /target /output /runner /ran /machine /pipe /lock /concluded /bin '*.ignored' >.gitignore
mkdir bin prose src
echo 'a machine' >machine
echo 'let seed = var("OWN_SEED");' >src/code.rs
echo true >bin/tool
chmod +x bin/tool
touch prose/page.md src/committed.ignored
PATH=$folder/bin:$PATH
cat >.ci/steps.sh <<'STEPS'
declare -A LIMITS=([short]=1m)
DEFAULT_MINUTES_MAX=30
SLOW_TEST_SECONDS_MAX=2
CHECKS=()
DEFAULT=(code prose)
PARTS=(only)
PART_ONLY=(code prose tool)
describe_machine() { cat machine; }
note() { echo "$performed" >>ran; }
step build short 'makes files' --always
step_build() { note; }
step code short 'reads no documents' --needs build --ignores 'prose *.md'
step_code() { note; echo '!! a warning'; }
step prose short 'reads everything' --totals ''
step_prose() {
    note
    case ${MISHAP:-} in
        interrupt) kill -INT "$(<runner)"; sleep 600 ;;
        edit) echo edited >>prose/page.md ;;
        fail) false ;;
    esac
    echo '2 passed, 0 failed'
}
step tool short 'uses a program' --ignores prose
step_tool() { note; uses_program tool no-such-package; }
STEPS
commit() { git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit --quiet --allow-empty --message test; }
git add --all
git add --force src/committed.ignored
commit

# repeats CHANGE STEPS [ARGUMENTS]: after this change, the run passes and performs exactly these steps.
repeats() {
    local arguments code=0
    read -r -a arguments <<<"${3---all}"
    : >ran
    bash .ci/run "${arguments[@]}" >output 2>&1 || code=$?
    record "after $1, the steps '$2' run" matches "$code $(xargs <ran)" "0 $2"
}

readonly EVERY='build code prose tool'
expect --status 1 '*code *NOT PASSED*Still to run: build code prose tool?0 passed, 0 failed'
repeats 'nothing has run' "$EVERY"
repeats 'no change' build
expect --all 0 "*Commit $(git rev-parse --short HEAD):*prose *2 passed, in an earlier run*!! a warning?5 passed, 0 failed"
expect --status 0 '?Commit *?5 passed, 0 failed'
repeats 'no change, in the default run' 'build code prose' ''
repeats 'no change, by name' prose prose
repeats 'a fresh seed' "$EVERY" '--seed fresh --all'
repeats 'the return to the usual seed' "$EVERY"
commit && repeats 'a commit of the same files' build
touch src/code.rs && repeats 'a new time of a file' build
touch src/other.ignored && repeats 'an ignored file' build
UNREAD=1 repeats 'a variable that nothing reads' build
echo text >prose/page.md && repeats 'an edited document' 'build prose'
expect --status 0 '*with changes that are not committed*'
touch src/README.md && repeats 'a new document beside the code' 'build prose tool'
echo >>src/code.rs && repeats 'edited code' "$EVERY"
touch src/new.rs && repeats 'a new file' "$EVERY"
mv src/{new,renamed}.rs && repeats 'a renamed file' "$EVERY"
chmod +x src/renamed.rs && repeats 'a new mode' "$EVERY"
rm src/renamed.rs && repeats 'a removed file' "$EVERY"
echo >>src/committed.ignored && repeats 'an edit to a committed file that git ignores' "$EVERY"
echo >>.ci/steps.sh && repeats 'edited steps' "$EVERY"
echo 'another machine' >machine && repeats 'another compiler' "$EVERY"
echo >>bin/tool && repeats 'another program' 'build tool'
export RUSTFLAGS=--test && repeats 'a variable of a compiler' "$EVERY"
export OWN_SEED=1 && repeats 'a variable that the sources name' "$EVERY"
export OWN_SEED=2 && repeats 'another value of that variable' "$EVERY"
MISHAP=fail expect prose 1 '*'
repeats 'a failure with the same inputs' 'build prose'
echo >>src/code.rs
MISHAP=interrupt expect --all 130 '*'
repeats 'an interruption' 'build prose tool'
echo text >>prose/page.md
MISHAP=edit expect --all 1 '*code *ok*prose *OUTDATED*tool *ok*'
repeats 'an edit during the run' 'build prose'

# The cache of dependencies. One package has the name of ours in its own.
printf '%s\n' 'name = "own"' 'name = "own-sys"' 'source = "registry"' >Cargo.lock
touch Cargo.toml rust-toolchain.toml
mkdir -p old/debug/build/{own/0000000000000001,own-sys/0000000000000002}
bash .ci/dependencies.sh keep "$folder/old" "$folder/cache" >output
bash .ci/dependencies.sh restore "$folder/new" "$folder/cache" >output
record 'a new clone gets the dependencies, and nothing of ours' matches "$(echo new/debug/build/*/*)" \
    'new/debug/build/own-sys/0000000000000002'
record 'nothing of ours is in the cache' matches "$(find cache -name '*0000000000000001*')" ''

echo "runner: $passed passed, $failed failed"
((failed == 0))
