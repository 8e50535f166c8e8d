# This workflow has never run. It was only checked with actionlint.
name: CI
on: [push, pull_request]
permissions:
  contents: read
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - system: ubuntu-latest
            command: sudo -E env "PATH=$PATH" .ci/run
          - { system: macos-latest, command: "./run-tests -m 'not slow and not soak and not containers'" }
          - system: windows-latest
            command: >-
              python -m pip install -r .ci/windows-packages.txt &&
              python -m pip wheel --no-deps -w dist . &&
              .ci/windows dist/*.whl
    runs-on: ${{ matrix.system }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
        if: runner.os == 'Linux'
      - run: ${{ matrix.command }}
        shell: bash
