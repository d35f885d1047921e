# Calls .ci/run, which has all the logic. Changes get the default run, and a push to main also tests the static binaries of a release.
# The long suites run each week and on request, with a job for each name that `.ci/run --parts` prints. Each job of a part draws a
# fresh seed, and prints the command that repeats it.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "0 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  # Selects the lines of .ci/skips.
  CI_MACHINE: github

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  plan:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.parts.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: parts
        run: |
          case $GITHUB_EVENT_NAME in
            schedule | workflow_dispatch) parts=$(bash .ci/run --parts | jq --raw-input . | jq --slurp --compact-output .) ;;
            push) parts='["default", "shipped"]' ;;
            *) parts='["default"]' ;;
          esac
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  # We ship a build for arm64, whose atomics, page sizes and checksum instructions differ.
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    env:
      CI_MACHINE: github-arm64
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init --ulimit memlock=8388608 --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - name: Free disk space, since GitHub promises only 14 GB
        run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
      - name: Run
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          bash .ci/allow-tests.sh
          bash .ci/run tests

  ci:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.plan.outputs.parts) }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    # The steps install packages of Debian 12 as root, and tests make their own network and mount namespaces.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init --ulimit memlock=8388608 --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - name: Free disk space, since GitHub promises only 14 GB
        run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v5
        with:
          # The steps `api` and `cases` read the commits of our releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: conformance/*/go.sum
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v3
      # setup-python has no builds for Debian. Debian's Maven is too old, and only downloads the newer one.
      - name: Install Python and Maven
        run: |
          micromamba create --yes --quiet --prefix /opt/python --channel conda-forge "python=$(cat .python-version)" pip
          ln --symbolic /opt/python/bin/python3 /usr/local/bin/
          apt-get update --quiet
          apt-get install --yes --quiet maven
          maven=3.10.3
          mvn --batch-mode --quiet dependency:copy -Dartifact="org.apache.maven:apache-maven:$maven:tar.gz:bin" -DoutputDirectory=/opt
          tar --extract --file "/opt/apache-maven-$maven-bin.tar.gz" --directory /opt
          echo "/opt/apache-maven-$maven/bin" >>"$GITHUB_PATH"
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Keeps the compiled dependencies, but none of our own crates. Each part has a cache of its own, since it builds other profiles.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - name: Run
        env:
          PART: ${{ matrix.part }}
        run: |
          bash .ci/allow-tests.sh
          if [ "$PART" = default ]; then bash .ci/run; else bash .ci/run --seed fresh --part "$PART"; fi
      - name: Keep the logs, the soak's chart, and what repeats a failure
        if: always() && matrix.part != 'default'
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.part }}-${{ github.run_attempt }}
          path: |
            target/ci/*.log
            target/soak/*/chart.svg
            target/soak/*/samples.csv
            target/soak/*/*.log
            target/libfuzzer/*.input
            target/power/**/*.img
            target/power/**/*.log
