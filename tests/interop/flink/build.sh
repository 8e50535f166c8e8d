#!/bin/sh
# Build FOLDER/java, which runs a class with Flink on its path: build.sh FOLDER. Exits with 3 if that can't be downloaded.
set -eu
cd "$(dirname "$0")"

mvn -q -B -DincludeScope=runtime -DoutputDirectory="$1/libs" dependency:copy-dependencies >&2 || exit 3
javac --release 25 -cp "$1/libs/*" -d "$1" Copy.java
printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx768m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "%s/libs/*:%s" "$@"\n' "$1" "$1" >"$1/java"
chmod +x "$1/java"
