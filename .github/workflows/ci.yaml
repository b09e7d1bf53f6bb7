# Runs the linters, the first two tiers of tests and the race detector on Linux, and the first tier on macOS.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: debian:12
      # The tests mount file systems on loop devices, kill processes whose children need reaping, and write to a real disk.
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      # The builds of actions/setup-python need Ubuntu's newer glibc. uv reads .python-version.
      - uses: astral-sh/setup-uv@v7
      - run: uv python install && dirname "$(uv python find --managed-python)" >>"$GITHUB_PATH"
      - run: .ci/run
      - run: make test-race

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
      # This is Apple's make, which is GNU make 3.81.
      - run: /usr/bin/make build test TESTFLAGS=-count=1
