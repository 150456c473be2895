# Copy this file to .github/workflows/ in your repository, and set the three variables under `env`.
name: Failover drill
on: workflow_dispatch
concurrency: failover-drill  # one failover at a time
permissions: {contents: read}
env:
  SOURCE: git+https://git.example/quorumeter.git  # append @COMMIT to pin a version
  URL: postgresql://app@db.staging.example/shop
  TRIGGER: ./failover.sh
jobs:
  drill:
    runs-on: ubuntu-latest  # or another runner that has pipx and can reach the database
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        id: python
        with: {python-version: "3.15"}
      - run: pipx install "$SOURCE"
        env:
          # Otherwise pipx would use the runner's own Python, which can be too old.
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
      - run: quorumeter drill "$URL" --trigger "$TRIGGER" --expect failover --require "downtime<60s and lost=0" --yes
        env:
          QUORUMETER_PASSWORD: ${{ secrets.DATABASE_PASSWORD }}
      - if: always()
        run: cat reports/latest/summary.md >> "$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/upload-artifact@v6
        with: {name: quorumeter, path: reports}
