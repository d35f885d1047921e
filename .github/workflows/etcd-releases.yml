# Fails when etcd has a release that the code does not know. "Follow a release of etcd" in CONTRIBUTING.md says what to do then.
name: Releases of etcd

on:
  schedule:
    - cron: "0 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  compare:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: bash .ci/etcd-releases.sh
