# Calls .ci/run, which has all the logic. Changes get the default run; the long suites run each week and on request.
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

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    # The steps install packages of Debian 12 as root, and tests make their own network and mount namespaces.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The step `semver` compares with the released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: conformance/go/go.mod
          cache-dependency-path: conformance/*/go.sum
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Python and Java
        run: |
          apt-get update --quiet
          apt-get install --yes --quiet python3-pip default-jdk-headless maven
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Run
        run: bash .ci/run ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '--all' || '' }}
