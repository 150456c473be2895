# Copy this file to .github/workflows/ in your repository. Set the three variables under `env`, and
# adapt the step that installs your application.
name: Failover rehearsal
on: pull_request
permissions: {contents: read}
env:
  SOURCE: git+https://git.example/quorumeter.git  # append @COMMIT to pin a version
  APP: .venv/bin/uvicorn app:app --port 28000
  APP_URL: http://127.0.0.1:28000
jobs:
  rehearsal:
    runs-on: ubuntu-latest  # or another Linux runner that has pipx and PostgreSQL's server programs
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        id: python
        with: {python-version: "3.15"}
      - run: pipx install "$SOURCE"
        env:
          # Otherwise pipx would use the runner's own Python, which can be too old.
          PIPX_DEFAULT_PYTHON: ${{ steps.python.outputs.python-path }}
      - run: python3 -m venv .venv && .venv/bin/pip install -r requirements.txt
      - run: quorumeter rehearse --engine postgres --app "$APP" -f locustfile.py --host "$APP_URL" --require "app_downtime<30s"
      - if: always()
        run: cat reports/latest/summary.md >> "$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/upload-artifact@v6
        with: {name: quorumeter, path: reports}
