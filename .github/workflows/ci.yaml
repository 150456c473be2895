# Each step is a nox session or a documented command, so you can repeat it on your machine.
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
        python: ["3.11", "3.13"]
        session: [tests, lint, types]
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
  platforms:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {runner: windows-latest, source: .}
          - {runner: macos-latest, source: .}
          - {runner: ubuntu-24.04-arm, source: '".[bench]"'}  # compiles hdrhistogram
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        id: python
        with: {python-version: "3.13"}
      - run: pipx install ${{ matrix.source }}
        env:
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
      - run: quorumeter sweep --quick
      - if: ${{ !cancelled() }}
        run: pipx run nox -s platform
        env:
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: reports-${{ matrix.runner }}
          path: reports/writes
