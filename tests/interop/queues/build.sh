#!/bin/sh
# Build FOLDER/java and FOLDER/franz-go: build.sh FOLDER. Exits with 3 if something can't be downloaded.
set -eu
cd "$(dirname "$0")"

mvn -q -B -f ../java/pom.xml -Dkafka.version=4.4.0 -DincludeScope=runtime -DoutputDirectory="$1/libs" dependency:copy-dependencies >&2 || exit 3
javac --release 25 -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -cp "$1/libs/*" -d "$1/classes" src/*.java
printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -cp "%s/libs/*:%s/classes" Worker "$@"\n' "$1" "$1" >"$1/java"
chmod +x "$1/java"

cd ../go
go mod download >&2 || exit 3
CGO_ENABLED=0 GOGC=400 go build -buildvcs=false -trimpath -gcflags='all=-N -l -dwarf=false' -ldflags=-w -o "$1/franz-go" ./worker
