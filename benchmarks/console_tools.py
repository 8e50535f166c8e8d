"""The time of ``kafka-topics --list``, ours and Kafka's, with the same broker: ``python -m benchmarks.console_tools``.

It exits with 1 if ours takes more than 0.3 of Kafka's time. It needs Java and Maven.
"""

import argparse
import os
import resource
import statistics
import subprocess
import sys
import time
from pathlib import Path

from benchmarks.apache_kafka import class_path
from walrusmq.blocking import Admin
from walrusmq.testing import Broker

MAX_RATIO = 0.3
TOPICS = 20
TOOLS_POM = Path(__file__).parents[1] / "tests" / "interop" / "tools" / "pom.xml"
#: What kafka-run-class.sh gives a tool, without its JMX agent.
JAVA_OPTIONS = ("-Xmx256M", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-Djava.awt.headless=true")


def measure_s(command: list[str]) -> tuple[float, float]:
    """Return the wall time and the CPU time of a run. Raises RuntimeError unless it lists all topics."""
    environment = {name: text for name, text in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    began_s = time.perf_counter()
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    wall_s = time.perf_counter() - began_s
    after = resource.getrusage(resource.RUSAGE_CHILDREN)

    if done.returncode or len(done.stdout.splitlines()) != TOPICS:
        raise RuntimeError(f"{command[0]} didn't list the topics:\n{done.stdout}{done.stderr}")
    return wall_s, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main() -> int:
    """Print the medians. The runs alternate, so that a busy machine affects both alike."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    rounds = parser.parse_args().rounds

    jars = class_path("-Dkafka.version=4.4.0", pom=TOOLS_POM)
    tools = {
        "WalrusMQ": [sys.executable, "-m", "walrusmq", "kafka-topics"],
        "Kafka": ["java", *JAVA_OPTIONS, "-cp", jars, "org.apache.kafka.tools.TopicCommand"],
    }

    runs: dict[str, list[tuple[float, float]]] = {name: [] for name in tools}
    with Broker() as broker, Admin(broker.bootstrap_servers) as admin:
        for number in range(TOPICS):
            admin.create_topic(f"topic-{number}")
        for _ in range(1 + rounds):  # the first round fills the caches
            for name, command in tools.items():
                runs[name].append(measure_s([*command, "--list", "--bootstrap-server", broker.bootstrap_servers]))

    medians = {name: [*map(statistics.median, zip(*times[1:], strict=True))] for name, times in runs.items()}
    for name, (wall_s, cpu_s) in medians.items():
        print(f"{name:<10}{wall_s:6.2f} s, {cpu_s:.2f} s of CPU")

    wall, cpu = (ours / kafkas for ours, kafkas in zip(*medians.values(), strict=True))
    print(f"{'ratio':<10}{wall:6.2f}, {cpu:.2f} of the CPU")
    return int(wall > MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())
