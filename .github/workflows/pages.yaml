# Publishes the manual. Choose "GitHub Actions" as the source under Settings > Pages, and then start
# this workflow from the Actions tab.
name: Pages
on: workflow_dispatch
permissions: {contents: read}
concurrency: pages
jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: pipx run nox -s docs
      - uses: actions/upload-pages-artifact@v4
        with: {path: build/site}
  deploy:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions: {pages: write, id-token: write}
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v4
        id: deployment
