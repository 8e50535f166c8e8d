#!/bin/sh
# Build FOLDER/connect, which runs a distributed worker: build.sh FOLDER. Exits with 3 if Connect can't be downloaded.
set -eu
cd "$(dirname "$0")"

# The newest version whose file connector is in Maven's central repository.
mvn -q -B -Dkafka.version=4.4.0 -DincludeScope=runtime -DoutputDirectory="$1/libs" dependency:copy-dependencies >&2 || exit 3
printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "%s/libs/*" org.apache.kafka.connect.cli.ConnectDistributed "$@"\n' "$1" >"$1/connect"
chmod +x "$1/connect"
