#!/bin/sh
# Build FOLDER/java-4.4 and FOLDER/java-2.1: build.sh FOLDER. Exits with 3 if the clients can't be downloaded.
set -eu
cd "$(dirname "$0")"

# SERIES VERSION FOLDER: what differs between versions of the client is in src/SERIES.
build() {
    series=$1 home=$3/java-$1.d
    mvn -q -B -Dkafka.version="$2" -DincludeScope=runtime -DoutputDirectory="$home/libs" dependency:copy-dependencies >&2 || exit 3
    javac --release 25 -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -cp "$home/libs/*" -d "$home/classes" src/*.java "src/$series"/*.java
    jar cf "$home/libs/compat.jar" -C "$home/classes" .
    printf '#!/bin/sh\nexec "%s/run.sh" "%s" "$@"\n' "$PWD" "$home" >"$3/java-$series"
    chmod +x "$3/java-$series"
}

build 4.4 4.4.0 "$1"
build 2.1 2.1.1 "$1"
