#!/bin/sh
# Build FOLDER/pipe with old releases of two clients: build.sh FOLDER. Exits with 3 if $PYTHON can't have them.
set -eu
cd "$(dirname "$0")"
"$PYTHON" -m uv pip install --quiet --python "$PYTHON" --only-binary=:all: --target "$1/clients" \
    kafka-python==2.0.2 confluent-kafka==2.3.0 >&2 || exit 3
PYTHONPATH="$1/clients" "$PYTHON" -c 'import kafka' >&2 || exit 3
printf '#!/bin/sh\nPYTHONPATH="%s/clients" exec "%s" "%s/../compat/pipe.py" "$@"\n' "$1" "$PYTHON" "$PWD" >"$1/pipe"
chmod +x "$1/pipe"
