"""How long librdkafka and Java wait during ``helm upgrade`` of three pods, with DNS cached for 30 s.

    mvn -q -f tests/interop/tools/pom.xml -Dkafka.version=4.4.0 dependency:build-classpath
    .ci/with-kubernetes .venv/bin/python -m benchmarks.helm_upgrade

The cluster has no route out, so Maven fetches Kafka's jars first.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.apache_kafka import class_path
from benchmarks.helm_release import HAS_KUBERNETES, NO_KUBERNETES, RECORDS_PER_S, new_release, traffic_to, wait_for

TOOLS = Path(__file__).parents[1] / "tests/interop/tools/pom.xml"
TOOLS_VERSION = "-Dkafka.version=4.4.0"
TARGET_S = 3.0
SETTLING_S = 25
"""Partitions return to the last pod 10 to 20 seconds after its start. That is part of the upgrade."""


@contextmanager
def java_producer(bootstrap: str) -> Iterator[Callable[[], list[float]]]:
    """Run Kafka's producer test. Yields a function that lists the longest wait, in seconds, per 5 s interval."""
    command = ["java", "-Xmx200m", "-XX:TieredStopAtLevel=1", "-cp", class_path("--offline", TOOLS_VERSION, pom=TOOLS)]
    command += ["org.apache.kafka.tools.ProducerPerformance", "--topic", "java", "--num-records", "1000000"]
    command += ["--record-size", "100", "--throughput", str(RECORDS_PER_S)]
    command += ["--producer-props", f"bootstrap.servers={bootstrap}", "batch.size=100"]  # to reach every partition
    with tempfile.NamedTemporaryFile() as output, subprocess.Popen(command, stdout=output) as java:
        try:
            yield lambda: [float(ms) / 1000 for ms in re.findall(r"([\d.]+) ms max", Path(output.name).read_text())]
        finally:
            java.kill()


def main() -> int:
    """Print the waits of each upgrade, and return 1 if any is above the target."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--upgrades", type=int, default=3)
    upgrades, longest_s = parser.parse_args().upgrades, 0.0
    if not HAS_KUBERNETES:
        parser.error(NO_KUBERNETES)
    with new_release() as release:
        release.apply()
        release.wait_until_ready()
        with traffic_to(release.bootstrap) as traffic, java_producer(release.bootstrap) as java_waits:
            wait_for(lambda: len(java_waits()) >= 3)  # the first waits are those of the JVM's own start
            for upgrade in range(upgrades):
                first, windows, began_s = len(traffic.sent_s), len(java_waits()), time.monotonic()
                release.apply(podAnnotations={"upgrade": str(upgrade)})
                release.wait_until_ready()
                took_s = time.monotonic() - began_s
                time.sleep(SETTLING_S)
                sent = list(enumerate(traffic.sent_s))[first:]
                traffic.wait_for_progress()
                waits = {
                    "librdkafka producer": max(traffic.acknowledged_s[number] - at_s for number, at_s in sent),
                    "librdkafka consumer": max(traffic.consumed_s[number] - at_s for number, at_s in sent),
                    "Java producer": max(java_waits()[windows:]),
                }
                shown = ", ".join(f"{client} {wait_s:.1f} s" for client, wait_s in waits.items())
                print(f"took {took_s:.0f} s at load {os.getloadavg()[0]:.1f}; longest waits: {shown}", flush=True)
                longest_s = max(longest_s, *waits.values())
    return int(longest_s > TARGET_S)


if __name__ == "__main__":
    sys.exit(main())
