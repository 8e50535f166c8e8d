"""A real Apache Kafka broker, for comparisons and for tests. Maven fetches it."""

import functools
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

POM = Path(__file__).with_name("apache-kafka") / "pom.xml"
#: What a single node needs. Everything else has Kafka's default.
PROPERTIES = """
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://{address},CONTROLLER://{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@{controller}
log.dirs={folder}/log
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
"""
#: The heap and the collector that Kafka's own start script chooses.
JAVA_OPTIONS = (
    "-Xms1G",
    "-Xmx1G",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:MaxInlineLevel=15",
)
#: Otherwise the files of deleted topics would fill the page cache for a minute.
DELETE_AT_ONCE = "log.segment.delete.delay.ms=0\n"
CLUSTER_ID = "d2FscnVzbXEtdGVzdHMtMQ"


class KafkaUnavailable(Exception):
    """This machine can't run Apache Kafka."""


def prepare_kafka(folder: Path, address: str, controller: str, java_options: Sequence[str], more: str) -> list[str]:
    """Format a data folder in ``folder``, and return the command that serves it. Raises KafkaUnavailable.

    ``more`` has further lines for server.properties, which may use the placeholders of `PROPERTIES`.
    """
    java, properties = ["java", *java_options, "-cp", class_path()], folder / "server.properties"
    properties.write_text((PROPERTIES + more).format(address=address, controller=controller, folder=folder))
    command = [*java, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(properties)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"Kafka can't format its data folder: {done.stdout}{done.stderr}")
    return [*java, "kafka.Kafka", str(properties)]


@functools.cache
def class_path(*options: str, pom: Path = POM) -> str:
    """Return the class path of Kafka's jars in Maven's local repository. Raises KafkaUnavailable."""
    if not (shutil.which("java") and shutil.which("mvn")):
        raise KafkaUnavailable("Apache Kafka needs java and mvn")
    with tempfile.TemporaryDirectory() as folder:
        listing = Path(folder, "classpath")
        command = ["mvn", "-q", "-B", "-f", str(pom), f"-Dmdep.outputFile={listing}", "dependency:build-classpath"]
        done = subprocess.run([*command, *options], capture_output=True, text=True, check=False)
        if done.returncode:
            raise KafkaUnavailable(f"Maven can't fetch Apache Kafka: {done.stdout[:300]}")
        return listing.read_text()
