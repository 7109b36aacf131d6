name: release
on:
  push: {tags: ["v*"]}
permissions: {contents: read}
jobs:
  ci:
    uses: ./.github/workflows/run.yml
    with: {name: ci, command: .ci/run}
  build:
    strategy:
      matrix: {runner: [ubuntu-24.04, ubuntu-24.04-arm]}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - name: The tag names the version of Cargo.toml and of the chart
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "version: ${GITHUB_REF_NAME#v}" docker/helm/holdfast/Chart.yaml
          grep -Fx "appVersion: ${GITHUB_REF_NAME#v}" docker/helm/holdfast/Chart.yaml
      - name: Compile on Debian 12, whose C library is older than the runner's
        run: |
          docker build --target build --tag compiled --file docker/Dockerfile .
          docker cp "$(docker create compiled):/holdfast/target/dist/holdfast" "$RUNNER_TEMP/"
      # The list of licences comes from the toolchain.
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: packaging/build all database --binary "$RUNNER_TEMP/holdfast"
      - uses: actions/upload-artifact@v7
        with: {name: "packages-${{ runner.arch }}", path: target/packages, if-no-files-found: error}
  labs:
    # CONTRIBUTING.md says what this machine needs.
    if: vars.RELEASE_LABS == 'true'
    needs: build
    runs-on: [self-hosted, debian-12]
    timeout-minutes: 480
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/download-artifact@v8
        with: {name: packages-X64, path: target/packages}
      - run: tests/run release --packages target/packages
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: logs-labs, path: target/test-logs}
  publish:
    needs: [ci, build, labs]
    if: >-
      !cancelled() && needs.ci.result == 'success' && needs.build.result == 'success'
      && (needs.labs.result == 'success' || needs.labs.result == 'skipped')
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions: {contents: write, packages: write, id-token: write, attestations: write}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v8
        with: {pattern: "packages-*", path: built}
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: packaging/publish "ghcr.io/$GITHUB_REPOSITORY" files built/* >notes.md
      - uses: actions/attest-build-provenance@v4
        if: ${{ !github.event.repository.private || vars.RELEASE_ATTESTATIONS == 'true' }}
        with: {subject-checksums: files/SHA256SUMS}
      - uses: actions/attest-build-provenance@v4
        if: ${{ !github.event.repository.private || vars.RELEASE_ATTESTATIONS == 'true' }}
        with: {subject-checksums: files/DIGESTS}
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md files/*
        env:
          GH_TOKEN: ${{ github.token }}
