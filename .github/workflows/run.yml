# Runs one command as root on Debian 12, where the project's scripts install their own tools.
name: run
on:
  workflow_call:
    inputs:
      name: {type: string, required: true}
      command: {type: string, required: true}
permissions: {contents: read}
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: rust:1.100-bookworm
      # Tests mount loop devices and create network namespaces.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v7
        # Tests read earlier releases from the history.
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none}
      - run: |
          git config --global --add safe.directory "$PWD"
          apt-get update && apt-get install --yes python3-venv
          rustup component add clippy rustfmt
      - run: bash -ec "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ inputs.name }}
          path: target/test-logs
