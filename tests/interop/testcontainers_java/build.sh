#!/bin/sh
# Build FOLDER/round-trip: build.sh FOLDER. Exits with 3 if the libraries can't be downloaded.
set -eu
cd "$(dirname "$0")"
mvn -q -B -DincludeScope=runtime -DoutputDirectory="$1/libs" dependency:copy-dependencies >&2 || exit 3
javac --release 25 -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -cp "$1/libs/*" -d "$1/classes" RoundTrip.java
printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "%s/libs/*:%s/classes" RoundTrip "$@"\n' "$1" "$1" >"$1/round-trip"
chmod +x "$1/round-trip"
