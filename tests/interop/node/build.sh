#!/bin/sh
# Build FOLDER/kafkajs and FOLDER/pipe: build.sh FOLDER. Exits with 3 if its packages can't be downloaded.
set -eu
cd "$(dirname "$0")"
mkdir -p "$1/node"
cp ./*.js package.json package-lock.json "$1/node"
npm ci --silent --no-audit --no-fund --ignore-scripts --prefix "$1/node" >&2 || exit 3
printf '#!/bin/sh\nexec node "%s/node/compat.js" "$@"\n' "$1" >"$1/kafkajs"
printf '#!/bin/sh\nexec node "%s/node/pipe.js" "$@"\n' "$1" >"$1/pipe"
chmod +x "$1/kafkajs" "$1/pipe"
