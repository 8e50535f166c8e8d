"""The manifests in deploy/kubernetes: they match Kubernetes' schemas, and their pods work when Docker runs them."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import docker
import pytest
import yaml
from docker.models.containers import Container
from support.external.containers import get, has_all_replicas, run
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network

from benchmarks.containers import until

FOLDER = Path(__file__).parents[2] / "deploy" / "kubernetes"
NAMESPACE = "shop"
SECRETS = {("walrusmq", "cluster-secret"): "as in docs/guides/kubernetes.md"}

type Manifests = dict[tuple[str, str], Any]
"""By kind and name."""


@pytest.fixture(scope="module")
def manifests() -> Manifests:
    if shutil.which("kubectl") is None:
        pytest.skip("needs kubectl")
    built = yaml.safe_load_all(subprocess.check_output(["kubectl", "kustomize", FOLDER]))
    return {(each["kind"], each["metadata"]["name"]): each for each in built}


@pytest.mark.parametrize("version", ["1.28", "1.35"])
def test_the_manifests_match_the_schemas_of_kubernetes(manifests: Manifests, version: str) -> None:
    schemas = pytest.importorskip("kubernetes_validate")
    for manifest in manifests.values():
        schemas.validate(manifest, version, strict=True)
    misspelled = json.loads(json.dumps(manifests["StatefulSet", "walrusmq"]).replace("livenessProbe", "livenessprobe"))
    with pytest.raises(schemas.ValidationError):
        schemas.validate(misspelled, version, strict=True)


def test_services_and_the_budget_select_the_pods_and_their_ports(manifests: Manifests) -> None:
    stateful_set = manifests["StatefulSet", "walrusmq"]["spec"]
    labels = stateful_set["template"]["metadata"]["labels"]
    (container,) = stateful_set["template"]["spec"]["containers"]
    assert manifests["PodDisruptionBudget", "walrusmq"]["spec"]["selector"] == {"matchLabels": labels}
    for name in ("walrusmq", stateful_set["serviceName"]):
        service = manifests["Service", name]["spec"]
        assert service["selector"] == labels
        for port in service["ports"]:
            assert {"name": port["targetPort"], "containerPort": port["port"]} in container["ports"]


class Kubelet:
    """Runs the StatefulSet's pods in Docker, with their command, environment, DNS names, limits and probes."""

    def __init__(self, manifests: Manifests, image: str, engine: docker.DockerClient, cleanup: ExitStack) -> None:
        self._manifests = manifests
        self._set = manifests["StatefulSet", "walrusmq"]["spec"]
        self._pod = self._set["template"]["spec"]
        (self._container,) = self._pod["containers"]
        self._ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        self._image = image
        self._engine = engine
        self._cleanup = cleanup
        self.network = cleanup.enter_context(Network())
        self.volumes: dict[int, str] = {}
        self.pods: dict[int, Container] = {}

    def start(self, number: int) -> None:
        name = f"walrusmq-{number}"
        if number not in self.volumes:
            volume = self._engine.volumes.create()
            self._cleanup.callback(volume.remove)
            self.volumes[number] = volume.name
        environment, security = self._environment(name), self._container["securityContext"]
        pod = DockerContainer(
            self._image,
            entrypoint=[_expand(word, environment) for word in self._container["command"]],
            env=environment,
            hostname=name,
            network=self.network,
            network_aliases=["walrusmq", f"{name}-broker.{NAMESPACE}.svc"],
            ports=list(self._ports.values()),
            volumes=[(self.volumes[number], self._container["volumeMounts"][0]["mountPath"], "rw")],
            user="{runAsUser}:{runAsGroup}".format(**self._pod["securityContext"]),
            read_only=security["readOnlyRootFilesystem"],
            cap_drop=security["capabilities"]["drop"],
            mem_limit=self._container["resources"]["limits"]["memory"].removesuffix("i"),
        )
        self.pods[number] = self._cleanup.enter_context(pod).get_wrapped_container()

    def wait_until_ready(self) -> None:
        probes = [self._container[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")]
        asked = [(pod, probe["path"], self._ports[probe["port"]]) for pod in self.pods.values() for probe in probes]
        until(lambda: all(get(*each)[0] == 200 for each in asked))

    def stop_all(self) -> None:
        with ThreadPoolExecutor() as threads:
            list(threads.map(self.stop, list(self.pods)))

    def stop(self, number: int) -> bytes:
        """Returns the pod's log."""
        pod = self.pods.pop(number)
        pod.stop(timeout=self._pod["terminationGracePeriodSeconds"])
        assert b"message=stopping" in pod.logs(), "the signal must reach the broker"
        return pod.logs()

    def _environment(self, pod_name: str) -> dict[str, str]:
        environment = {}
        for source in self._container["envFrom"]:
            environment |= self._manifests["ConfigMap", source["configMapRef"]["name"]]["data"]
        for variable in self._container["env"]:
            match variable.get("valueFrom"):
                case {"fieldRef": {"fieldPath": path}}:
                    value = {"metadata.name": pod_name, "metadata.namespace": NAMESPACE}.get(path, "")
                case {"secretKeyRef": {"name": name, "key": key}}:
                    value = SECRETS[name, key]
                case _:
                    value = _expand(variable["value"], environment)
            environment[variable["name"]] = value
        return environment


def _expand(text: str, environment: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], text)


@pytest.fixture(scope="module")
def kubelet(manifests: Manifests, image: str, engine: docker.DockerClient) -> Iterator[Kubelet]:
    """Three pods. Pod 0 starts last, so at first the others can't even resolve its name."""
    with ExitStack() as cleanup:
        kubelet = Kubelet(manifests, image, engine, cleanup)
        kubelet.start(2)
        kubelet.start(1)
        until(lambda: b"can't join the cluster yet" in kubelet.pods[2].logs())
        kubelet.start(0)
        kubelet.wait_until_ready()
        until(lambda: b"(voters: 3)" in kubelet.pods[0].logs())
        yield kubelet


@pytest.mark.soak
def test_a_rolling_update_drains_each_pod_and_loses_nothing(kubelet: Kubelet, image: str) -> None:
    numbers = "n=0; until [ -e /tmp/enough ]; do n=$((n+1)); echo $n; sleep 0.05; done; echo $n >/tmp/last"
    client = DockerContainer(image, entrypoint="sleep infinity", network=kubelet.network)
    with ThreadPoolExecutor() as threads, client.with_env("WALRUS_BOOTSTRAP", "walrusmq:9092"):
        shell = partial(run, client.get_wrapped_container(), "sh", "-c")
        shell("walrusmq topics create orders --partitions 6")
        producing = threads.submit(shell, f"({numbers}) | walrusmq produce orders")
        for number in (2, 1, 0):
            (node_id,) = re.findall(r"ready on .* node (\d+),", kubelet.pods[number].logs().decode())
            log = kubelet.stop(number)
            assert b"drained: " in log
            assert b"no other node has taken over" not in log
            kubelet.start(number)
            kubelet.wait_until_ready()
            assert has_all_replicas(kubelet.pods[number], "orders", int(node_id)), "the next pod would stop too early"
        shell("touch /tmp/enough")
        producing.result()
        assert shell("walrusmq consume orders | sort -n") == shell("seq $(cat /tmp/last)")


@pytest.mark.soak
def test_after_a_full_stop_two_pods_with_new_addresses_are_enough(kubelet: Kubelet, base_image: str) -> None:
    run(kubelet.pods[0], "walrusmq", "produce", "greetings", "hello", "--bootstrap", "127.0.0.1:9095")
    kubelet.stop_all()
    with ExitStack() as squatters:
        for _ in range(4):  # they take all the addresses that the pods may have had
            squatters.enter_context(DockerContainer(base_image, command="sleep infinity", network=kubelet.network))
        kubelet.start(1)
        kubelet.start(2)
        kubelet.wait_until_ready()
        kubelet.start(0)
        kubelet.wait_until_ready()
    assert run(kubelet.pods[1], "walrusmq", "consume", "greetings") == "hello\n"


@pytest.mark.soak
def test_pod_0_with_an_empty_volume_replaces_its_node_even_if_it_starts_first(kubelet: Kubelet) -> None:
    def identity() -> dict[str, Any]:
        return json.loads(run(kubelet.pods[0], "cat", "/data/node.json"))

    run(kubelet.pods[0], "sh", "-c", "seq 100 | walrusmq produce numbers")
    before = identity()
    kubelet.stop_all()
    del kubelet.volumes[0]
    kubelet.start(0)
    until(lambda: b"can't join the cluster yet" in kubelet.pods[0].logs())
    kubelet.start(1)
    kubelet.start(2)
    kubelet.wait_until_ready()
    assert (identity()["cluster_id"], identity()["node_id"]) == (before["cluster_id"], 4)
    until(lambda: has_all_replicas(kubelet.pods[0], "numbers", 4))
    until(lambda: len(json.loads(run(kubelet.pods[0], "walrusmq", "nodes", "--json"))["nodes"]) == 3)
    assert sorted(map(int, run(kubelet.pods[0], "walrusmq", "consume", "numbers").split())) == list(range(1, 101))
