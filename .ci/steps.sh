# Sourced by .ci/run and .ci/soak, in the clone's top folder: their scratch folder, their way to run steps, and what both install.
export PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_ROOT_USER_ACTION=ignore
unset PYTHONDONTWRITEBYTECODE

# The command in the README's first screen.
test_command=$(grep -m 1 -x './run-tests' README.md) || { echo "README.md has no test command" >&2; exit 1; }

# The tests run on the Python that ./run-tests would choose.
root=$PWD
. scripts/environment.sh
find_python

# The tools, and the files of most tests, are kept in memory if there is room. Syncing and deleting so many files can stall a shared
# disk for minutes. The nodes in containers, on Kubernetes and on imitated systems use the real disk.
if findmnt -t tmpfs -O +noexec /dev/shm >/dev/null 2>&1 || ! [ "$(df -BG --output=avail /dev/shm | tr -dc 0-9)" -ge 12 ]; then
  scratch=$(mktemp -d)
else
  scratch=$(mktemp -d -p /dev/shm)
fi
tools=$scratch/tools
mkdir "$tools"
export WALRUSMQ_WINE=$tools/wine NODE_PATH=$tools/grafana/node_modules PATH=$tools/kubernetes/bin:$tools/python/bin:$PATH:$tools/seaweedfs/bin:$tools/actionlint/bin
# After a failure, the background steps run to their end, so that each removes what it has started.
trap 'wait; .ci/docker stop >/dev/null 2>&1 || true; rm -rf "$scratch"' EXIT

# step COMMAND...   Runs the command, and prints how long it took.
step() {
  local began=$SECONDS
  echo "== $*"
  "$@"
  echo "== $* took $((SECONDS - began)) s ($SECONDS s since the start)"
}

# start FUNCTION    Runs a step in the background.
# finish FUNCTION   Waits for that step, prints its output as it comes, and fails if the step failed.
declare -A pids
start() {
  touch "$tools/$1.log"
  step "$1" >"$tools/$1.log" 2>&1 &
  pids[$1]=$!
}
finish() {
  # Once a step has ended, its process id may belong to another process.
  if grep -qx "${pids[$1]}" <<<"$(jobs -pr)"; then
    tail -n +1 --follow --sleep-interval 0.2 --pid "${pids[$1]}" "$tools/$1.log"
  else
    cat "$tools/$1.log"
  fi
  wait "${pids[$1]}"
}

# from_conda FOLDER PACKAGES...   If the packages can't be installed, it says why and fails.
from_conda() {
  timeout 300 micromamba create -y -q -c conda-forge -p "$@" >"$tools/conda.log" 2>&1 && return
  echo "Continuing without ${*:2} from conda-forge:"
  tail -n 5 "$tools/conda.log"
  return 1
}

# from_npm FOLDER PACKAGE
from_npm() {
  timeout 300 npm install --silent --ignore-scripts --no-audit --no-fund --prefix "$1" "$2" || echo "Continuing without $2 from npm"
}

from_debian() {
  [ $# -gt 0 ] && [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null || return 0
  export DEBIAN_FRONTEND=noninteractive
  apt-get update -q || { echo "Continuing without $* from Debian"; return 0; }
  apt-get install -y -q --no-install-recommends "$@"
}

# preinstall ENVIRONMENT OPTIONS...   Installs dependencies with uv, which is several times faster than pip. uv doesn't read pip's
# settings, such as a mirror's address, so it may fail. pip runs afterwards in any case, and installs whatever is missing.
preinstall() {
  timeout 200 .venv/bin/uv pip install -q --cache-dir "$tools/uv" --python "$1/bin/python" -r pyproject.toml "${@:2}" ||
    echo "Continuing with pip alone"
}

install_programs_and_docker() {
  local missing=() program
  for program in kcat prometheus strace chromium zsh; do command -v "$program" >/dev/null || missing+=("$program"); done
  command -v nginx >/dev/null || missing+=(nginx-light)
  command -v kubectl >/dev/null || missing+=(kubernetes-client)
  command -v systemd-analyze >/dev/null || missing+=(systemd)
  command -v systemd-nspawn >/dev/null || missing+=(systemd-container)
  command -v mkfs.ext4 >/dev/null || missing+=(e2fsprogs)
  command -v gcc >/dev/null || missing+=(gcc libc6-dev)
  command -v podman >/dev/null || missing+=(podman runc)
  command -v slirp4netns >/dev/null || missing+=(slirp4netns)
  command -v newuidmap >/dev/null || missing+=(uidmap)
  command -v ip >/dev/null || missing+=(iproute2)
  [ -d /usr/lib/cni ] || missing+=(containernetworking-plugins)
  # The test that needs PostgreSQL starts a server of its own (tests/support/processes/postgresql.py).
  compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || command -v initdb >/dev/null || missing+=(postgresql)
  from_debian "${missing[@]}"
  if timeout 400 .ci/docker start >"$tools/docker.log" 2>&1; then
    docker build -q -t walrusmq . # fills Docker's cache for the tests
  else
    echo "There is no Docker, so tests/containers/ will be skipped:"
    tail -n 5 "$tools/docker.log"
  fi
}

install_test_environment() {
  # An existing .venv is kept.
  if [ ! -e .venv ]; then
    "$python" -m venv .venv
    .venv/bin/python -m pip install -q uv
    preinstall .venv --extra test -c tests/constraints.txt
  fi
  ./run-tests --version
}

# install_python VERSION   Puts that Python on the PATH, unless it is there already or can't be had.
install_python() {
  "python$1" -V >/dev/null 2>&1 && return
  from_conda "$tools/python/$1" "python=$1" || return 0
  mkdir -p "$tools/python/bin"
  ln -s "$tools/python/$1/bin/python$1" "$tools/python/bin/"
}

# A test skips itself if its program is missing.
install_conda_programs() {
  install_python 3.11 # for old clients
  install_python 3.15
  command -v weed >/dev/null || from_conda "$tools/seaweedfs" seaweedfs || true
  command -v actionlint >/dev/null || from_conda "$tools/actionlint" actionlint || true
  from_conda "$tools/kubernetes" kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 etcd coredns || true
}

# test_on_kubernetes [ARGUMENTS]   If no cluster can start on this machine, it returns $no_kubernetes_status, by default 0.
test_on_kubernetes() {
  local status=0
  .ci/with-kubernetes "$PWD/.venv/bin/python" -m pytest -ra -n 0 --basetemp "$tools/pytest-kubernetes" "$@" \
    tests/kubernetes/test_live_releases.py || status=$?
  [ "$status" -ne 77 ] || status=${no_kubernetes_status:-0}
  return "$status"
}

"$python" -c 'import ensurepip' 2>/dev/null || from_debian python3-venv python3-pip
