#!/bin/sh
# Build FOLDER/echo: build.sh FOLDER. Exits with 3 if Avro's library can't be downloaded.
set -eu
cd "$(dirname "$0")"

mvn -q -B -DincludeScope=runtime -DoutputDirectory="$1/libs" dependency:copy-dependencies >&2 || exit 3
javac --release 25 -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -cp "$1/libs/*" -d "$1/classes" Echo.java
printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -cp "%s/libs/*:%s/classes" Echo "$@"\n' "$1" "$1" >"$1/echo"
chmod +x "$1/echo"
