# Runs each long check of .ci/choose_checks.py in a job of its own. To repeat one, run `.ci/run CHECK`.
# This workflow passes actionlint, but has not run on GitHub.
name: Weekly
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
permissions: {contents: read}
concurrency: weekly
jobs:
  list:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      checks: ${{ steps.list.outputs.checks }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - id: list
        shell: bash
        run: |
          checks=$(python3 .ci/choose_checks.py all | jq -Rc 'split(" ") - ["containers"]')
          echo "checks=$checks" >> "$GITHUB_OUTPUT"
  check:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        check: ${{ fromJSON(needs.list.outputs.checks) }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # .ci/run needs root on Debian, and micromamba. Some checks need FUSE or network namespaces.
    container:
      image: mambaorg/micromamba:debian12
      options: --user root --privileged --init
    steps:
      - run: apt-get update && apt-get install -y ca-certificates curl git procps python3
      - run: git clone --depth 1 https://github.com/pyenv/pyenv /opt/pyenv && ln -s /opt/pyenv/bin/pyenv /usr/local/bin
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: git config --system --add safe.directory '*'
      - run: .ci/run "$CHECK"
        env:
          CHECK: ${{ matrix.check }}
  # The runner has a Docker engine, so this check needs none of the preparation in .ci/run.
  containers:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: pipx run nox -s compose -- --fail-on-skip
