name: ci
on:
  pull_request:
  push: {branches: [main]}
permissions: {contents: read}
jobs:
  ci:
    uses: ./.github/workflows/run.yml
    with: {name: ci, command: .ci/run}
