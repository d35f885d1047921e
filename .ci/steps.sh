# shellcheck shell=bash disable=SC2034,SC2154 # .ci/run reads the lists, and sets `seed`.
# The steps of .ci/run. They need Rust, a C compiler, Go, Python, Node and a JDK with Maven, and install the smaller tools.
#
# A line of output that begins with "!! " or "skipped: " is repeated at the end of the run. In CI, a skip fails its step unless
# .ci/skips lists it.

# The time limit of each class only has to catch a hang. Give a step at least three times what it takes on a fresh machine with two
# cores, downloads included. A step that computes gets only spare processor time, so it needs six times as much again.
declare -rA LIMITS=([short]=25m [medium]=60m [long]=270m)
readonly DEFAULT_MINUTES_MAX=25
# With the first minute, this is twice the limit of a wait in a test, so a wait that fails can still say what it has waited for.
readonly SLOW_TEST_SECONDS_MAX=180
# The cheapest come first.
readonly CHECKS=(toolchain fmt markdown tidy site workflow deny)
readonly QUICK=(toolchain fmt tidy clippy quick-tests)
# The default run has no time for an optimised build. Its samples of the long suites use the programs that the tests have built.
# In each list the long steps that wait come first, so that the short ones fill the gaps. `lint` is the first to compute, because
# `tests` would have to wait for a step that has locked cargo's folder before it.
readonly DEFAULT=(
    "${CHECKS[@]}" build tests
    twins-sample chart-sample conformance-sample manual answers-sample runner suite-sample cases-sample peers faults-sample raft-scripts lint chains clippy keep
)

# The parts of --all, each a job of the workflow. Those with steps that compute come last, so that these can run beside the others.
readonly PARTS=(tests timed kubernetes conformance suites knobs compilers simulator)
readonly PART_TESTS=("${CHECKS[@]}" build tests tests-threads)
readonly PART_TIMED=(release cost robustness suite integration twins)
readonly PART_KUBERNETES=(chart kubeadm kube dist)
readonly PART_CONFORMANCE=(conformance-{members,clients,programs,monitoring} chains)
readonly PART_SUITES=(known-bugs faults faults-chart power soak cases remedies manual manual-upgrade peers runner raft-scripts)
readonly PART_KNOBS=(knobs-{answers,faults,suite})
readonly PART_COMPILERS=(lint clippy doc portable client-features api fuzz libraries)
readonly PART_SIMULATOR=(sim sim-long sim-mistakes sim-restores sim-twice sim-quiet crash sim-known-bugs keep)
# These parts take too long for --all, so only the weekly workflow has them.
readonly WEEKLY_PARTS=(soaking fuzzing optimised shipped)
readonly PART_SOAKING=(toolchain soak-long)
readonly PART_FUZZING=(toolchain power-long fuzz-long fuzz-http2)
readonly PART_OPTIMISED=(toolchain tests-optimised)
# The workflow also runs this part for each push to main, and so before any tag.
readonly PART_SHIPPED=(toolchain static static-{conformance,cases,faults})

# What some steps never read. Only the checks and the packages read the pages of BACKGROUND.
readonly BACKGROUND='ARCHITECTURE.md CONTRIBUTING.md docs/trust/performance.md'
readonly DOCUMENTS='docs *.md'
readonly CRATES_TESTS='crates/*/tests/*.rs'
readonly OUTSIDE_THE_CRATES="$DOCUMENTS $CRATES_TESTS bench charts conformance contrib dist fuzz tests"

# other_programs FOLDER...: prints the sources of the programs for tests, except for the rigs and for those in these folders. The
# manifests are not among them, because their features can change what cargo builds for the others.
other_programs() {
    local folder
    for folder in tests/*/ bench/ dist/ crates/sim/; do
        if [[ " $* tests/harness tests/testkit " == *" ${folder%/} "* ]]; then continue; fi
        printf '%s*.rs %s*.txt ' "$folder" "$folder"
    done
}

# other_tests FOLDER...: prints the same, and the integration tests of the crates.
other_tests() { echo "$CRATES_TESTS $(other_programs "$@")"; }

export CARGO_TERM_COLOR=never
export RUST_BACKTRACE=1

target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
readonly target
readonly debug=$target/debug
# All checkouts of a user share what has a fixed version: the tools, the compiled dependencies, and what is built from past releases.
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/quorate
readonly tools=$cache/tools
readonly TEST_TOTALS='test result: [a-zA-Z]+\. '

# Prints what the results depend on besides the checkout, so that another compiler or kernel repeats all steps.
describe_machine() {
    uname -srm
    echo "$(nproc) processors, user $EUID, shallow: $(git rev-parse --is-shallow-repository)"
    cat /etc/os-release "${CARGO_HOME:-$HOME/.cargo}/config.toml" || true
    go version || true
    go env -changed || true
    java -version || true
    local tool
    for tool in rustc cargo cc python3 node mvn micromamba; do "$tool" --version || true; done
}

# keep_in_cache FOLDER: makes a folder below `target` a link into the cache, unless it exists.
keep_in_cache() {
    mkdir -p "$cache/$1" "$(dirname "target/$1")"
    if [[ ! -e target/$1 ]]; then ln --symbolic --force "$cache/$1" "target/$1"; fi
}

# apt_get ARGUMENT...: runs apt-get, with new lists of packages if it fails with the present ones. Steps take turns, since apt-get
# would refuse the second.
apt_get() {
    local apt=(flock --close "$target/ci/apt.lock" apt-get)
    "${apt[@]}" "$@" || { "${apt[@]}" update --quiet && "${apt[@]}" "$@"; }
}

# from_debian PROGRAM [PACKAGE]: installs a missing program, from the package of its name or from another. Only root installs.
# Without the program, the step that needs it fails or says what it skips.
from_debian() {
    local package=${2:-$1}
    uses_program "$1" "$package"
    if command -v "$1" >/dev/null; then return; fi
    if ((EUID == 0)); then apt_get install --yes --quiet "$package" || true; fi
    command -v "$1" >/dev/null || echo "!! $1 is missing: apt-get install $package"
}

# unpack_from_debian PACKAGE...: puts the programs of packages on PATH. Installing these would start a service, or replace a package.
unpack_from_debian() {
    local prefix=$tools/$1 file
    if [[ ! -d $prefix/usr ]]; then
        mkdir -p "$prefix"
        (cd "$prefix" && apt_get download "$@") || return
        for file in "$prefix"/*.deb; do dpkg --extract "$file" "$prefix"; done
    fi
    PATH=$prefix/usr/bin:$prefix/bin:$PATH
}

# from_conda PACKAGE VERSION [SPEC...]: installs a package of conda-forge below `tools`, or the packages SPEC under its name, and puts
# the programs on PATH. Fails without micromamba.
from_conda() {
    local prefix=$tools/$1-$2 specs=("${@:3}")
    if [[ ! -d $prefix/bin ]]; then
        command -v micromamba >/dev/null || return
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "${specs[@]:-$1=$2}" || return
    fi
    PATH=$prefix/bin:$PATH
}

# Checks.

step toolchain short 'the Rust of rust-toolchain.toml is there, and so is room on the disk' --always
step_toolchain() {
    local needed_gb=15 free_gb
    # Rustup may be set to install nothing unasked.
    cargo --version || rustup toolchain install --no-self-update
    cargo fetch --locked --quiet
    bash .ci/dependencies.sh restore "$target" "$cache/dependencies"
    free_gb=$(df --output=avail --block-size=1G "$target" | tail -n 1)
    if ((free_gb < needed_gb)); then
        echo "!! The disk has $((free_gb)) GB free, and a run from a clean checkout needs about $needed_gb."
    fi
}

step keep short 'the compiled dependencies go into the cache, from which "toolchain" restores them in a new clone' --always
step_keep() { bash .ci/dependencies.sh keep "$target" "$cache/dependencies"; }

step fmt short 'rustfmt would change nothing' --ignores "$DOCUMENTS"
step_fmt() { cargo fmt --all --check -- --color never || { echo 'To format the code, run: cargo fmt --all'; false; }; }

step markdown short 'mdformat would change nothing' --ignores '*.rs'
step_markdown() { bash .ci/markdown --check || { echo 'To format the documents, run: .ci/markdown'; false; }; }

step tidy short 'the rules of this repository'
step_tidy() { cargo xtask tidy; }

step site short 'the manual builds as a site, and its links work'
step_site() {
    local version=0.5.2
    if ! from_conda mdbook "$version"; then
        cargo install --locked --debug --root "$tools" "mdbook@$version"
        PATH=$tools/bin:$PATH
    fi
    cargo xtask site
}

step runner short '.ci/run itself, with made-up steps' --totals 'runner: ' --waits --ignores "$DOCUMENTS *.rs"
step_runner() {
    from_debian pkill procps
    bash .ci/run-test.sh
}

step workflow short 'actionlint on the workflow files, and the scripts of releases' --ignores "$DOCUMENTS *.rs"
step_workflow() {
    local version=1.7.12
    if ! from_conda actionlint "$version"; then
        GOBIN=$tools/bin go install "github.com/rhysd/actionlint/cmd/actionlint@v$version"
        PATH=$tools/bin:$PATH
    fi
    actionlint .github/workflows/*.yml
    bash .ci/release-test.sh
}

step deny short 'licences, sources, bans and advisories of the dependencies' --always
step_deny() {
    local version=0.19.0 checks=(bans licenses sources)
    if ! from_conda cargo-deny "$version"; then
        cargo install --locked --debug --root "$tools" "cargo-deny@$version"
        PATH=$tools/bin:$PATH
    fi
    if GIT_TERMINAL_PROMPT=0 timeout 120 cargo-deny fetch db; then
        checks+=(advisories)
    else
        echo 'skipped: the advisories, since their database cannot be fetched. Run ".ci/run deny" on a machine with a network.'
    fi
    cargo-deny --locked --workspace check --hide-inclusion-graph "${checks[@]}"
}

step lint long 'the code in Go, Python, JavaScript and shell' --computes --ignores '*.md *.rs'
step_lint() {
    from_debian shellcheck
    bash .ci/lint
}

step clippy long 'clippy, with the features for tests' --computes --ignores "$BACKGROUND"
step_clippy() { cargo clippy --locked --workspace --all-targets --all-features -- -D warnings; }

step doc medium 'rustdoc has no warnings' --computes --ignores "$BACKGROUND $CRATES_TESTS"
step_doc() { RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --no-deps; }

step portable long 'clippy for macOS and Windows, without the features for tests' --computes --ignores "$BACKGROUND $(other_tests)"
step_portable() { cargo xtask portable; }

# Tests. One build serves them and the programs in `tests`. `cargo xtask` would compile each of these with other features again.

step build medium 'the debug build of all programs and tests' --always
step_build() { cargo build --locked --workspace --all-targets; }

install_for_tests() {
    from_debian strace
    # Makes certificates as operators do.
    from_debian openssl
    # The shells of the completion scripts.
    from_debian zsh
    from_debian fish
    # For tests with a network and name servers of their own.
    from_debian unshare util-linux
    from_debian ip iproute2
    # The reference for the check of units and environment files.
    from_debian systemd-analyze systemd
}

# without_privileges COMMAND...: runs a command as an ordinary user would. For root, a user namespace takes all capabilities away, and
# keeps its access to the checkout and to cargo's files.
without_privileges() {
    if ((EUID == 0)); then unshare --map-user=1000 --map-group=1000 "$@"; else "$@"; fi
}

# readme_tests: runs the README's test command as an ordinary user.
readme_tests() {
    install_for_tests
    if ((seed != 1)); then export PROPTEST_RNG_SEED=$seed RAFT_FIRST_SEED=$seed; fi
    without_privileges cargo test --workspace --locked --no-fail-fast
}

step tests medium "the README's test command, without privileges" --needs build --totals "$TEST_TOTALS" --busy --ignores "$BACKGROUND"
step_tests() {
    ETCD_FRONT_DOOR_THREADS=1 readme_tests
    # Only root can run this one.
    cargo test --workspace --locked --test etcdutl a_defragmentation_keeps_the_owner
}

# Optimised code stands for a much faster machine, on which a test that relies on slow work fails.
step tests-optimised long "the README's test command with opt-level 3" --totals "$TEST_TOTALS" --busy --ignores "$BACKGROUND"
step_tests_optimised() { CARGO_TARGET_DIR=$target/optimised CARGO_PROFILE_DEV_OPT_LEVEL=3 readme_tests; }

step tests-threads short 'whole members with 32 front-door threads' --needs build --totals "$TEST_TOTALS" \
    --busy --ignores "$DOCUMENTS $(other_programs)"
step_tests_threads() {
    install_for_tests
    ETCD_FRONT_DOOR_THREADS=32 cargo test --workspace --locked --no-fail-fast --test member --test client
}

step client-features long 'the client without TLS, without the resolver, and without both' --needs build --totals "$TEST_TOTALS" \
    --computes --ignores "$BACKGROUND $(other_programs tests/plain-client)"
step_client_features() {
    local feature
    for feature in tls resolver; do
        cargo clippy --locked --package client --no-default-features --features "$feature" -- -D warnings
    done
    cargo clippy --locked --package plain-client --all-targets --features alone -- -D warnings
    cargo test --locked --package plain-client --features alone
}

step quick-tests medium 'the tests of the crates that start no etcd process' --totals "$TEST_TOTALS"
step_quick_tests() {
    cargo test --workspace --locked --no-fail-fast --exclude={etcd,client,proxy,raftexample,ui}
}

step chains medium 'certificate chains against Go' --needs build --totals "$TEST_TOTALS" --computes \
    --ignores "$DOCUMENTS $(other_programs)"
step_chains() { bash conformance/chains.sh -seed "$seed"; }

step raft-scripts short "etcd's scripts for the raft library" --needs build --totals '' --waits --ignores "$DOCUMENTS"
step_raft_scripts() { "$debug/raft-scripts"; }

step peers short 'members of etcd as peers of the crates transport and raft' --needs build --totals 'peers: ' \
    --waits --ignores "$DOCUMENTS $(other_tests tests/peers)"
step_peers() { "$debug/peers"; }

step manual short "the commands of the manual's pages" --needs build --totals 'manual: ' \
    --waits --ignores "$BACKGROUND $(other_tests tests/manual)"
step_manual() { run_manual; }

step manual-upgrade medium 'the production setup, upgraded from the last release' --needs build --totals 'manual: ' \
    --waits --ignores "$BACKGROUND $(other_tests tests/manual)"
step_manual_upgrade() {
    keep_in_cache conformance/bin/quorate
    run_manual --upgrade --step production
}

run_manual() {
    install_for_tests
    from_debian curl
    from_debian jq
    from_debian adduser
    "$debug/manual" --ours "$debug/etcd" "$@"
}

install_helm() { from_conda kubernetes-helm 4.2.0 || true; }

can_write_cgroups() { [[ -w /sys/fs/cgroup/memory || -w /sys/fs/cgroup/cgroup.subtree_control ]]; }

install_for_chart() {
    from_debian curl
    # Without micromamba, the test takes these programs from PATH, or says which it lacks.
    install_helm
    if ! can_write_cgroups; then return; fi
    from_debian ip iproute2
    from_debian nft nftables
    from_debian buildah
    from_conda kubernetes 1.34.3 kubernetes-{client,node,server}=1.34.3 runc=1.4.1 cni-plugins=1.3.0 coredns=1.8.4 || true
    unpack_from_debian containerd busybox-static || true
}

# Several clusters run on the node at once, and would starve a step with deadlines.
step chart long 'the Helm chart and the recipe for kubeadm, on a real Kubernetes' --needs 'build release' --totals 'chart: ' \
    --busy --ignores "$BACKGROUND $(other_tests tests/chart dist)"
step_chart() {
    install_for_chart
    "$debug/chart" --ours "$target/release/etcd"
}

step kubeadm medium 'the recipe for kubeadm on three nodes, with a join and an upgrade' --needs 'build release' --totals 'chart: ' \
    --busy --ignores "$BACKGROUND $(other_tests tests/chart dist) charts"
step_kubeadm() {
    install_for_chart
    if can_write_cgroups; then from_conda kubernetes 1.34.0 kubernetes-{client,node,server}=1.34.0 cni-plugins=1.3.0 || true; fi
    "$debug/chart" --ours "$target/release/etcd" --upgrade-to "$tools/kubernetes-1.34.3/bin"
}

# Its first run compiles the API server, which would starve a step with deadlines.
step kube long "Kubernetes' storage tests, and API servers with quotas, moves and takeovers" --needs 'build release' --totals 'kube: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/kube)"
step_kube() {
    from_debian curl
    "$debug/kube" --ours "$target/release/etcd"
}

# with_knobs COMMAND...: runs a command whose servers draw tiny values for their internal thresholds. Only the programs of the step
# `build` do so.
with_knobs() { QUORATE_KNOB_SEED=$seed "$@"; }

# Samples of the long suites. Those with an argument test the binaries in that folder.

step chart-sample short 'the values of the Helm chart, and one pod on a real Kubernetes' --needs build --totals 'chart: ' --waits
step_chart_sample() {
    install_for_chart
    "$debug/chart" --ours "$debug/etcd" --only objects
}

step conformance-sample short "etcd's tools, client library, JSON gateway and members" --needs build --totals 'conformance: ' --waits
step_conformance_sample() {
    from_debian curl
    from_debian strace
    "$debug/conformance" --ours "${1:-$debug}/etcd" cli runtime gateway auth turns handover mixed-random spellings
}

step answers-sample short "the answers to random requests, beside etcd's" --needs build --totals 'conformance: ' --waits
step_answers_sample() { with_knobs "$debug/conformance" --ours "$debug/etcd" --seed "$seed" random-answers; }

step cases-sample short "taking over etcd's directories and clusters" --needs build --totals 'cases: ' --waits
step_cases_sample() {
    from_debian curl
    "$debug/cases" --ours "${1:-$debug}/etcd" startup/openshift-pod operation/{signals,different-restores} \
        takeover/{authentication-is-on,questions-about-users,restored-and-grown,restored-cluster}
}

step suite-sample short "three of etcd's own tests" --needs build --totals 'suite: ' --waits
step_suite_sample() {
    with_knobs "$debug/suite" --ours "$debug/etcd" --etcdctl ours common TestKVPut TestTxnSucc TestLeaseGrantAndList
}

step faults-sample short 'a leader is killed under load' --needs build --totals 'faults: ' --waits
step_faults_sample() { "$debug/faults" --ours "${1:-$debug}/etcd" --story kill-leader; }

step twins-sample short 'four kinds of burst at a round trip of 200 ms, beside etcd' --needs build --totals 'twins: ' --busy
step_twins_sample() { "$debug/twins" --ours "$debug/etcd" --cell continents --burst={locks,times-to-live,watchers,many-streams}; }

# What a release ships. It differs from all other builds in its C library and its LTO.

static_binaries() { echo "$target/dist/linux-$(dpkg --print-architecture)"; }

step static long "a release's static binaries, and its archive in an empty root; needs root" --needs build --totals 'dist: ' --always --busy
step_static() {
    from_debian curl
    rustup target add "$(uname -m)-unknown-linux-musl"
    from_debian "$(uname -m)-linux-musl-gcc" musl-dev
    "$debug/dist" --check --arch "$(dpkg --print-architecture)" archive
}

step static-conformance short 'conformance-sample with the static binaries' --needs static --totals 'conformance: ' --waits
step_static_conformance() { step_conformance_sample "$(static_binaries)"; }

step static-cases short 'cases-sample with the static binaries' --needs static --totals 'cases: ' --waits
step_static_cases() { step_cases_sample "$(static_binaries)"; }

step static-faults short 'faults-sample with the static binaries' --needs static --totals 'faults: ' --waits
step_static_faults() { step_faults_sample "$(static_binaries)"; }

# The long suites.

step known-bugs medium 'clusters with etcd members find the known bugs' --needs build --totals 'known-bugs: ' \
    --waits --ignores "$BACKGROUND"
step_known_bugs() { cargo xtask known-bugs etcd twins; }

step release medium 'the release build' --always --busy
step_release() { cargo build --locked --release --workspace --bin={etcd,etcdctl,etcdutl,raftexample,cost}; }

step cost short 'instructions, allocations, wake-ups and messages per request' --needs release --totals 'cost: ' \
    --ignores "$DOCUMENTS $(other_tests tests/cost)"
step_cost() {
    from_debian valgrind
    from_debian strace
    cargo xtask cost
}

step dist short 'the archive, the crates and the Debian package' --needs 'build release' --totals 'dist: ' \
    --waits --ignores "$(other_tests dist)"
step_dist() {
    from_debian curl
    from_debian mmdebstrap
    from_debian lintian
    "$debug/dist" --check --binaries "$target/release" archive crates deb
}

# conformance_step GROUP CLASS DESCRIPTION: declares the step for a group of the parts of `conformance`.
conformance_step() {
    step "conformance-$1" "$2" "$3" --needs 'build release' --totals 'conformance: ' \
        --waits --ignores "$DOCUMENTS $(other_tests tests/conformance)"
}

run_conformance() {
    from_debian strace
    from_debian curl
    "$debug/conformance" --seed "$seed" --all "$1"
}

conformance_step clients medium 'clients in several languages, the gateway, users, TLS and HTTP/2'
step_conformance_clients() {
    from_debian /usr/lib/postgresql/15/bin/initdb postgresql-15
    from_debian nghttp nghttp2-client
    keep_in_cache conformance/rust
    run_conformance clients
}

conformance_step members medium 'clusters with members of etcd, the doctor and the migration'
step_conformance_members() { run_conformance members; }

conformance_step programs medium "etcd's tools and files, and backups"
step_conformance_programs() { run_conformance programs; }

conformance_step monitoring short 'metrics, alerts, traces and the web page'
step_conformance_monitoring() {
    from_debian chromium
    from_debian firefox-esr
    run_conformance monitoring
}

step cases medium "situations of etcd's users" --needs 'build release' --totals 'cases: ' \
    --waits --ignores "$DOCUMENTS $(other_tests tests/cases)"
step_cases() {
    install_for_tests
    from_debian curl
    keep_in_cache conformance/bin/quorate
    "$debug/cases" --except remedies
}

step remedies short 'the commands that our programs advise, pasted into a shell' --needs 'build release' --totals 'cases: ' \
    --waits --ignores "$DOCUMENTS $(other_tests tests/cases)"
step_remedies() {
    install_for_tests
    from_debian curl
    from_debian jq
    from_debian fuser psmisc
    from_debian script bsdutils
    "$debug/cases" remedies
}

step suite medium "etcd's own tests" --needs 'build release' --totals 'suite: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/suite)"
step_suite() { "$debug/suite"; }

step integration medium "etcd's integration tests, with members that are processes" --needs 'build release' --totals 'suite: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/suite)"
step_integration() { "$debug/suite" integration; }

step faults short 'kills, cut links and failing disks' --needs 'build release' --totals 'faults: ' \
    --waits --ignores "$DOCUMENTS $(other_tests tests/faults crates/sim)"
step_faults() {
    install_for_tests
    "$debug/faults" --seed "$seed"
}

step faults-chart medium "the same faults with the Helm chart's default flags" --needs 'build release' --totals 'faults: ' \
    --waits --ignores "$DOCUMENTS $(other_tests tests/faults crates/sim)"
step_faults_chart() {
    install_for_tests
    install_helm
    "$debug/faults" --chart --seed "$seed"
}

step soak short 'eight minutes of load, churn and faults, in which nothing may keep growing' --needs 'build release' --totals 'soak: ' \
    --waits --ignores "$DOCUMENTS $(other_tests tests/soak tests/workload)"
step_soak() {
    install_helm
    "$debug/soak" --for 8m --chart --seed "$seed"
}

run_power() {
    from_debian mkfs.ext4 e2fsprogs
    from_debian mkfs.xfs xfsprogs
    from_debian mkfs.btrfs btrfs-progs
    from_debian mount
    from_debian setpriv util-linux
    "$debug/power" --seed "$seed" "$@"
}

step power short 'power cuts below ext4, XFS and Btrfs; needs root' --needs 'build release' --totals 'power: ' \
    --waits --ignores "$DOCUMENTS $(other_tests tests/power)"
step_power() { run_power; }

# Up to 28 members run at once, and their times are compared.
step twins medium 'whatever etcd serves over long links and on slow disks' --needs 'build release' --totals 'twins: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/twins)"
step_twins() {
    from_debian strace
    "$debug/twins" --seed "$seed"
}

step robustness short "etcd's robustness suite" --needs 'build release' --totals 'robustness: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/robustness)"
step_robustness() { "$debug/robustness" --last-release; }

# The suites with tiny knobs. The debug build needs the processors, and each suite shares its folder with its run on the release build.

step knobs-answers medium "the answers to random requests with tiny knobs, beside etcd's" --needs build --totals 'conformance: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/conformance)"
step_knobs_answers() {
    local each
    for ((each = seed; each < seed + 10; each++)); do
        QUORATE_KNOB_SEED=$each "$debug/conformance" --ours "$debug/etcd" --seed "$each" random-answers
    done
}

step knobs-faults medium 'kills, cut links and failing disks with tiny knobs' --needs build --totals 'faults: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/faults crates/sim)"
step_knobs_faults() {
    install_for_tests
    with_knobs "$debug/faults" --ours "$debug/etcd" --seed "$seed"
}

step knobs-suite medium "etcd's common tests with tiny knobs" --needs build --totals 'suite: ' \
    --busy --ignores "$DOCUMENTS $(other_tests tests/suite)"
step_knobs_suite() { with_knobs "$debug/suite" --ours "$debug/etcd" --etcdctl official common; }

# The simulator. Each limit leaves time for its build.

step sim long 'clusters with mixed features under random faults' --totals '' --computes --ignores "$OUTSIDE_THE_CRATES"
step_sim() { cargo xtask sim --seeds 2000 --first-seed "$seed"; }

step sim-long long 'long runs with many calls' --totals '' --computes --ignores "$OUTSIDE_THE_CRATES"
step_sim_long() { cargo xtask sim --long --seeds 400 --first-seed "$seed"; }

step sim-mistakes long "an operator's mistakes" --totals '' --computes --ignores "$OUTSIDE_THE_CRATES"
step_sim_mistakes() { cargo xtask sim --mistakes --seeds 300 --first-seed "$seed"; }

step sim-restores long 'sequences of restores and forced starts' --totals '' --computes --ignores "$OUTSIDE_THE_CRATES"
step_sim_restores() { cargo xtask sim --restores --seeds 5000 --first-seed "$seed"; }

step sim-twice long 'a seed gives the same run in two processes' --totals 'twice: ' --computes --ignores "$OUTSIDE_THE_CRATES"
step_sim_twice() { cargo xtask sim --twice 100 --first-seed "$seed" && cargo xtask sim --twice 50 --long --first-seed "$seed"; }

step sim-quiet long 'an hour without faults' --computes --ignores "$OUTSIDE_THE_CRATES"
step_sim_quiet() { cargo xtask sim --quiet-hour --first-seed "$seed"; }

step crash long 'the disk states that a power failure can leave' --totals '' --computes --ignores "$OUTSIDE_THE_CRATES"
step_crash() { cargo xtask crash --images 100000 --first-seed "$seed"; }

step sim-known-bugs long 'the simulator finds the known bugs' --totals 'known-bugs: ' --computes --ignores "$OUTSIDE_THE_CRATES"
step_sim_known_bugs() { cargo xtask known-bugs sim; }

step api long "the programs in each release's manual and examples, on today's crates" --totals 'api: ' \
    --computes --ignores "$DOCUMENTS $(other_tests)"
step_api() {
    install_for_tests
    from_debian curl
    bash .ci/api.sh
}

run_fuzz() {
    from_debian c++ g++
    cargo xtask fuzz parsers --seed "$seed" "$@"
}

step fuzz long 'the fuzz targets of the parsers compile, and each runs for some seconds' --totals 'fuzz: ' \
    --computes --ignores "$BACKGROUND $(other_tests)"
step_fuzz() { run_fuzz --seconds 3; }

step libraries long 'the comparison of the libraries with their peers passes rustfmt and clippy' --computes \
    --ignores "$DOCUMENTS $(other_tests bench)"
step_libraries() {
    local manifest=bench/libraries/Cargo.toml
    # apt-get also installs the standard .proto files, which this package recommends.
    from_debian protoc protobuf-compiler
    cargo fmt --manifest-path "$manifest" --check
    cargo clippy --manifest-path "$manifest" --locked --target-dir "$target/libraries" -- -D warnings
}

# The long searches. With its builds, each part must end within the six hours that GitHub gives a job.

step soak-long long 'four hours of load, churn and faults' --needs 'build release' --totals 'soak: ' --busy
step_soak_long() {
    install_helm
    "$debug/soak" --for 4h --chart --seed "$seed"
}

step power-long long 'ten times as many power cuts' --needs 'build release' --totals 'power: ' --waits
step_power_long() { run_power --cuts 10; }

step fuzz-long long 'ten minutes for each fuzz target' --totals 'fuzz: ' --waits
step_fuzz_long() { run_fuzz --release --seconds 600; }

step fuzz-http2 medium 'http2 against the crate h2, on generated frames' --busy
step_fuzz_http2() { cargo xtask fuzz http2 --first-seed "$seed" --executions 10000000; }
