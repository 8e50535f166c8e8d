#!/bin/sh
# Build FOLDER/tides: build.sh FOLDER. Exits with 3 if its packages can't be downloaded.
set -eu
cd "$(dirname "$0")"
cp tides.js package.json package-lock.json "$1"
npm ci --silent --no-audit --no-fund --ignore-scripts --prefix "$1" >&2 || exit 3
printf '#!/bin/sh\nexec node "%s/tides.js" "$@"\n' "$1" >"$1/tides"
chmod +x "$1/tides"
