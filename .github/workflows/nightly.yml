name: nightly
on:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  full:
    uses: ./.github/workflows/run.yml
    with: {name: full, command: tests/run full}
  soak:
    uses: ./.github/workflows/run.yml
    with: {name: soak, command: tests/run soak 60}
  advisories:
    uses: ./.github/workflows/run.yml
    with:
      name: advisories
      command: tests/run install linters && target/linters/bin/cargo-deny --locked --workspace check advisories
