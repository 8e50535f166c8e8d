# This workflow has never run.
name: Soak
on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      # Root installs programs and creates network namespaces. Kubernetes is skipped, because these runners lack cgroup v1.
      - run: sudo -E env "PATH=$PATH" .ci/soak --allow-skips
