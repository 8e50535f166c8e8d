#!/bin/sh
# Build FOLDER/round-trip: build.sh FOLDER. Exits with 3 if its modules can't be downloaded.
set -eu
cd "$(dirname "$0")"
go mod download >&2 || exit 3
CGO_ENABLED=0 GOGC=400 go build -buildvcs=false -trimpath -gcflags='all=-N -l -dwarf=false' -ldflags=-w -o "$1/round-trip" .
