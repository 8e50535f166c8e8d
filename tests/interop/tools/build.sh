#!/bin/sh
# Build FOLDER/kafka-tools, which runs Kafka's own command line tools: build.sh FOLDER. Exits with 3 if they can't be
# downloaded.
set -eu
cd "$(dirname "$0")"
home=$1/kafka-tools.d
mvn -q -B -Dkafka.version=4.4.0 -DincludeScope=runtime -DoutputDirectory="$home/libs" dependency:copy-dependencies >&2 || exit 3
javac --release 25 -cp "$home/libs/*" -d "$home/classes" Tools.java
printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "%s/classes:%s/libs/*" Tools "$@"\n' "$home" "$home" >"$1/kafka-tools"
chmod +x "$1/kafka-tools"
