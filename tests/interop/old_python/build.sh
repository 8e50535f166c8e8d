#!/bin/sh
# Build FOLDER/pipe with old releases of two clients: build.sh FOLDER. They need Python 3.11. Exits with 3 if that or they can't be had.
set -eu
cd "$(dirname "$0")"
old=$(python3.11 -c 'import sys; print(sys.executable)') || exit 3
"$PYTHON" -m uv pip install --quiet --python "$old" --only-binary=:all: --target "$1/clients" \
    kafka-python==2.0.2 confluent-kafka==2.3.0 >&2 || exit 3
PYTHONPATH="$1/clients" "$old" -c 'import kafka' >&2 || exit 3
printf '#!/bin/sh\nPYTHONPATH="%s/clients" exec "%s" "%s/../compat/pipe.py" "$@"\n' "$1" "$old" "$PWD" >"$1/pipe"
chmod +x "$1/pipe"
