# Publishes the manual's site on GitHub Pages. In the repository's settings, the source of Pages must be "GitHub Actions".
# It runs on request, and after each push to main if the repository's variable PUBLISH_MANUAL is "true".
name: Manual

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: manual

jobs:
  build:
    if: ${{ github.event_name == 'workflow_dispatch' || vars.PUBLISH_MANUAL == 'true' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Build the site and check its links
        run: |
          docs/site/build build/manual
          docs/tools/check_links.py --site build/manual
      - uses: actions/upload-pages-artifact@v3
        with:
          path: build/manual

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4
