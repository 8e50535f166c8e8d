# Sourced by ./run and ./run-tests, which set $root to the clone. Maintains a virtual environment in its .venv.
venv=$root/.venv

fail() {
  echo "$*" >&2
  exit 1
}

is_new_enough() {
  "$1" -c 'import sys; sys.exit(sys.version_info < (3, 14))' 2>/dev/null
}

# The dependency lz4 has wheels up to Python 3.14. A newer Python needs a C compiler, so it is the last choice.
has_wheels() {
  "$1" -c 'import sys; sys.exit(sys.version_info[:2] != (3, 14))' 2>/dev/null
}

find_python() {
  for is_suitable in has_wheels is_new_enough; do
    for python in python3 python3.14 python3.15 python; do
      if "$is_suitable" "$python"; then return; fi
    done
  done
  fail "WalrusMQ needs Python 3.14 or later. This machine has $(python3 --version 2>/dev/null || echo 'no python3').
Get one with \`uv python install 3.14\`, with \`brew install python@3.14\` on a Mac, or from python.org/downloads."
}

has_pip() {
  "$venv/bin/python" -m pip --version >/dev/null 2>&1
}

create_environment() {
  if ! is_new_enough "$venv/bin/python"; then
    find_python
    [ ! -e "$venv/bin/python" ] || fail "$venv has a Python that is broken or older than 3.14. Remove that folder."
    rm -f "$venv"/bin/python* "$venv"/installed*
    # Without ensurepip, as on Debian without python3-venv, this fails but leaves an environment without pip.
    said=$("$python" -m venv "$venv" 2>&1) || [ -x "$venv/bin/python" ] || fail "Can't create $venv: $said"
  fi
  has_pip || "$venv/bin/python" -m ensurepip >/dev/null 2>&1 || {
    find_python
    "$python" -m pip --python "$venv/bin/python" install --quiet pip
  } || fail "Can't add pip to $venv. On Debian and Ubuntu, run: sudo apt install python3-venv"
}

explain_failure() {
  if has_wheels "$venv/bin/python" || "$venv/bin/python" -c 'import lz4' 2>/dev/null; then
    fail "The installation failed. pip's message above says why."
  fi
  fail "The installation failed. lz4 has no wheel for $("$venv/bin/python" --version), so pip needs a C compiler and Python's headers.
Either get Python 3.14 with \`uv python install 3.14\`, and remove $venv.
Or install a compiler: \`apt install gcc libc6-dev python3-dev\` on Debian, or \`xcode-select --install\` on a Mac."
}

# install [EXTRA PINS]   Installs the clone, unless its path, pyproject.toml and the file PINS are unchanged since the last installation.
install() {
  stamp=$venv/installed${1:+-$1}
  plain=$(echo "$root" && cat "$root/pyproject.toml")
  wanted=$(echo "$root" && cat "$root/pyproject.toml" ${2:+"$root/$2"})
  if [ -x "$venv/bin/python" ] && [ -x "$venv/bin/walrusmq" ] && [ "$(cat "$stamp" 2>/dev/null)" = "$wanted" ]; then
    return
  fi
  create_environment >&2
  echo "Installing WalrusMQ${1:+ and its extra \"$1\"} into $venv${1:+, which can take a few minutes} ..." >&2
  (
    cd "$root"
    # The pins also cover the tools that build the package. Old versions of pip pass on the first variable, and new ones the second.
    [ -z "${2:-}" ] || export PIP_CONSTRAINT="$2" PIP_BUILD_CONSTRAINT="$2"
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --editable ".${1:+[$1]}"
  ) </dev/null >&2 || explain_failure
  printf '%s\n' "$wanted" >"$stamp"
  # An installation with an extra includes the plain one.
  printf '%s\n' "$plain" >"$venv/installed"
}
