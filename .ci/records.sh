# shellcheck shell=bash disable=SC2154 # .ci/run sets `logs`, `scratch`, `seed`, `performed` and `ignores_of`.
# The records of .ci/run. A step that has passed leaves a hash of its inputs in target/ci/NAME.passed, and counts as passed for as
# long as the hash stays the same. The inputs of a step are:
#
# - the name, mode and contents of each file that git does not ignore, committed or not, except for the step's `--ignores`;
# - what `describe_machine` prints, such as the versions of the compilers;
# - the seed, and the environment variables that configure a compiler or a test;
# - the programs that the step has named to `uses_program`.

# Variables that the compilers, the servers and the libraries for tests read. Our own are found in the sources.
readonly TOOL_VARIABLES='^(CARGO|RUST|GO|CGO_|ETCD|PROPTEST_|AWS_LC_|LD_|PYTHON|NODE_|JAVA_|MAVEN_|LC_)|^(CI|CC|CXX|CFLAGS|PATH|LANG|TZ|TMPDIR)$'

# uses_program PROGRAM PACKAGE: makes a program of the machine an input of the step that is being performed.
uses_program() { echo "$1 $2" >>"$logs/$performed.programs"; }

describe_programs() {
    local program package path
    while read -r program package; do
        if path=$(command -v "$program"); then sha256sum "$path"; fi
        # The program may only be a script that starts the rest of its package.
        dpkg-query --show "$package" 2>/dev/null || true
    done <"$logs/$1.programs"
}

describe_environment() {
    local name
    {
        compgen -e | grep -E "$TOOL_VARIABLES" || true
        compgen -e | sed -n 's/^[A-Z].*/"&"/p' | git grep --untracked -IhoF -f - | tr -d '"' || true
    } | sort -u | while read -r name; do printf '%s=%q\n' "$name" "${!name}"; done
}

# list_files INDEX: writes an index of git with the files as they are now. The index of the checkout stays as it is.
list_files() {
    rm -f "$1"
    GIT_INDEX_FILE=$1 git add --all
    # An ignored file that was committed all the same is an input, too.
    git ls-files -z --cached --ignored --exclude-standard | GIT_INDEX_FILE=$1 git update-index --add --remove -z --stdin
}

# Notes the inputs at the start of a run. Outside a checkout of git there are no records.
open_records() {
    has_records=false
    if [[ ! -e .git ]]; then return; fi
    has_records=true
    files_at_start=$scratch/files-at-start
    files_now=$scratch/files-now
    list_files "$files_at_start"
    surroundings=$(describe_machine 2>&1; describe_environment; echo "seed $seed")
}

# hash_inputs NAME INDEX
hash_inputs() {
    local ignored
    read -r -a ignored <<<"${ignores_of[$1]:-}"
    {
        GIT_INDEX_FILE=$2 git ls-files --stage -- . "${ignored[@]/#/:!}"
        echo "$surroundings"
        describe_programs "$1"
    } | sha256sum | cut -d ' ' -f 1
}

# forget NAME: removes a step's record before the step runs again.
forget() {
    rm -f "$logs/$1.passed"
    : >"$logs/$1.programs"
}

# record NAME CASES SECONDS RESULT: records that a step has passed, unless its files have changed since the run began. It may then have
# tested a mixture, or programs that were built before the change.
record() {
    local hash
    if ! $has_records; then return; fi
    list_files "$files_now"
    hash=$(hash_inputs "$1" "$files_at_start")
    if [[ $hash == "$(hash_inputs "$1" "$files_now")" ]]; then echo "$hash $2 $3 $4" >"$logs/$1.passed"; fi
}

# recall NAME INDEX: prints the cases, seconds and result of a step that has passed with these files, and fails if it has not.
recall() {
    local hash rest
    $has_records && [[ -f $logs/$1.passed && -f $logs/$1.programs && -f $logs/$1.log ]] &&
        read -r hash rest <"$logs/$1.passed" && [[ $hash == "$(hash_inputs "$1" "$2")" ]] && echo "$rest"
}
