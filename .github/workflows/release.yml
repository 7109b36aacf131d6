name: release
on:
  push: {tags: ["v*"]}
permissions: {contents: read}
jobs:
  test:
    # CONTRIBUTING.md says what this machine needs.
    runs-on: [self-hosted, debian-12]
    timeout-minutes: 480
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0, persist-credentials: false}
      - name: The tag names the version of Cargo.toml
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: tests/run release
      - uses: actions/upload-artifact@v4
        with: {name: packages, path: target/packages, if-no-files-found: error}
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: logs, path: target/test-logs}
  draft:
    needs: test
    runs-on: ubuntu-24.04
    permissions: {contents: write}
    steps:
      - uses: actions/download-artifact@v4
        with: {name: packages}
      - run: |
          sha256sum --check SHA256SUMS
          cut -d' ' -f3 SHA256SUMS | xargs gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." SHA256SUMS
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
