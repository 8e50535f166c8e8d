#!/bin/sh
# Build FOLDER/franz-go, FOLDER/sarama and FOLDER/pipe: build.sh FOLDER. Exits with 3 if their modules can't be downloaded.
set -eu
cd "$(dirname "$0")"
go mod download >&2 || exit 3
# Skipping optimization and debug information saves a third of the first build.
CGO_ENABLED=0 GOGC=400 go build -buildvcs=false -trimpath -gcflags='all=-N -l -dwarf=false' -ldflags=-w -o "$1/" ./franz ./sarama ./pipe
mv "$1/franz" "$1/franz-go"
