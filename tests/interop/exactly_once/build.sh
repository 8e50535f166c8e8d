#!/bin/sh
# Build java, streams, latecomer, worker and franz-go in FOLDER: build.sh FOLDER.
# Exits with 3 if something can't be downloaded.
set -eu
cd "$(dirname "$0")"

mvn -q -B -Dkafka.version=4.4.0 -DincludeScope=runtime -DoutputDirectory="$1/libs" dependency:copy-dependencies >&2 || exit 3
javac --release 25 -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -cp "$1/libs/*" -d "$1/classes" src/*.java
for program in java:Copier streams:Counter latecomer:Latecomer worker:Worker; do
    printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "%s/libs/*:%s/classes" %s "$@"\n' "$1" "$1" "${program#*:}" >"$1/${program%:*}"
    chmod +x "$1/${program%:*}"
done

cd ../go
go mod download >&2 || exit 3
CGO_ENABLED=0 GOGC=400 go build -buildvcs=false -trimpath -gcflags='all=-N -l -dwarf=false' -ldflags=-w -o "$1/franz-go" ./copier
