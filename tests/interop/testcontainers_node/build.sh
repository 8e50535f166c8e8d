#!/bin/sh
# Build FOLDER/round-trip: build.sh FOLDER. Exits with 3 if its packages can't be downloaded.
set -eu
cd "$(dirname "$0")"
cp round_trip.js package.json package-lock.json "$1"
npm ci --silent --no-audit --no-fund --ignore-scripts --prefix "$1" >&2 || exit 3
printf '#!/bin/sh\nexec node "%s/round_trip.js" "$@"\n' "$1" >"$1/round-trip"
chmod +x "$1/round-trip"
