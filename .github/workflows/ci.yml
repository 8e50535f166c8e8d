# This workflow has never run. It was only checked with actionlint.
name: CI
on: [push, pull_request]
permissions:
  contents: read
jobs:
  linux:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        # The part `kubernetes` skips itself here, because these runners lack cgroup v1.
        part: [lint, packages, kubernetes, containers, laptops, slow, simulation, newest]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo -E env "PATH=$PATH" .ci/run ${{ matrix.part }}

  readme:
    runs-on: ubuntu-24.04
    container:
      image: debian:12
      options: --init
    timeout-minutes: 60
    steps:
      - run: apt-get update && apt-get install -y ca-certificates git pipx
      - run: PIPX_BIN_DIR=/usr/local/bin pipx install uv && UV_PYTHON_BIN_DIR=/usr/local/bin uv python install 3.14
      - uses: actions/checkout@v6
      - run: .ci/run readme

  other-systems:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { system: macos-15, command: "./run-tests -m 'not slow and not soak and not containers'" }
          - system: windows-2025
            command: >-
              python -m pip install -r .ci/windows-packages.txt &&
              python -m pip wheel --no-deps -w dist . &&
              .ci/windows dist/*.whl
    runs-on: ${{ matrix.system }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: ${{ matrix.command }}
        shell: bash
