# Each step is a nox session or a documented command, so you can repeat it on your machine.
# This workflow passes actionlint, but has not run on GitHub.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
permissions: {contents: read}
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
        session: [tests]
        include:
          - {python: "3.14", session: lint}
          - {python: "3.14", session: types}
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        id: python
        with:
          python-version: ${{ matrix.python }}
      - run: pipx run nox -s ${{ matrix.session }}
        env:
          # Otherwise pipx, and therefore nox, would use the runner's own Python.
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
  postgres:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      # The tests start their own servers, so they need the programs, not a service container.
      - run: sudo apt-get update && sudo apt-get install -y postgresql haproxy pgbouncer pgpool2
      - run: pipx run nox -s tests -- --suite=servers --part=fixed --fail-on-skip
  platforms:
    strategy:
      fail-fast: false
      matrix:
        runner: [windows-latest, macos-latest, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        id: python
        with: {python-version: "3.14"}
      - run: pipx install .
        env:
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
      - run: quorumeter sweep --quick
      - if: ${{ !cancelled() }}
        run: pipx run nox -s platform
        env:
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
      - if: ${{ !cancelled() }}
        run: pipx run nox -s tests
        env:
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: reports-${{ matrix.runner }}
          path: reports/writes
