"""The chart and the plain manifests on a real Kubernetes, under traffic. ``.ci/with-kubernetes`` provides one."""

import base64
import json
import os
import re
import shutil
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from benchmarks.helm_release import (
    CHART,
    HAS_KUBERNETES,
    NO_KUBERNETES,
    CommandFailed,
    Release,
    new_release,
    traffic_to,
    wait_for,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200), pytest.mark.skipif(not HAS_KUBERNETES, reason=NO_KUBERNETES)]

QUICK = {"replica.rejoin.ms": 1000, "offsets.topic.num.partitions": 3}
MACHINE_ADDRESS = "10.244.0.1"
BEFORE_THE_CHART = "f41a4735"


@pytest.fixture
def release() -> Iterator[Release]:
    """pytest shows the pods and their logs if the test fails."""
    with new_release() as release:
        yield release
        for words in (["get", "pods"], ["logs", "-l", "app.kubernetes.io/name", "--tail=40", "--prefix"]):
            subprocess.run(["kubectl", "-n", release.namespace, *words], check=False)


def install(release: Release, **values: object) -> None:
    release.apply(config=QUICK, **values)
    release.wait_until_ready()


def scale(release: Release, count: int) -> None:
    release.apply(replicaCount=count)
    assert_has_nodes(release, count)


def assert_has_nodes(release: Release, count: int) -> None:
    release.wait_until_ready()
    wait_for(lambda: [node["state"] for node in release.nodes()] == ["live"] * count)


def secret(release: Release, name: str) -> dict[str, str]:
    data = json.loads(release.kubectl("get", "secret", name, "-o", "json"))["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def credentials(release: Release) -> dict[str, str]:
    return {
        "security.protocol": "SASL_SSL",
        "ssl.ca.pem": secret(release, "walrusmq-tls")["ca.crt"],
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": "admin",
        "sasl.password": secret(release, "walrusmq-auth")["password"],
    }


def dns_is_current(release: Release, service: str) -> bool:
    """For a Service that was made again, DNS may remember its old address, or that it had none."""
    address = release.kubectl("get", "service", service, "-o", "jsonpath={.spec.clusterIP}")
    answer = subprocess.run(["getent", "hosts", f"{service}.{release.namespace}.svc"], capture_output=True, text=True)
    print(f"{service} is at {address}, and DNS says: {answer.stdout.strip()}")
    return address in answer.stdout.split()


def break_pod_0(release: Release) -> None:
    """Its container keeps failing, because this image has no broker."""
    release.kubectl("set", "image", "pod/walrusmq-0", "walrusmq=localhost/pause:1")
    release.kubectl("wait", "pod/walrusmq-0", "--for=condition=Ready=false", "--timeout=200s")


def test_a_release_with_logins_and_tls_grows_is_upgraded_and_shrinks(release: Release) -> None:
    on = {"enabled": True}
    topics = [{"name": "numbers", "partitions": 3, "config": {"retention.ms": "30d"}}]
    install(release, replicaCount=1, auth=on, tls=on, provisioning={"topics": topics})
    assert "retention.ms" in release.walrusmq("topics", "describe", "numbers")
    before = credentials(release)
    with traffic_to(release.bootstrap, before) as traffic:
        scale(release, 3)
        release.apply(config=QUICK | {"log.retention.ms": 864_000_000}, tls=on | {"extraHosts": ["kafka.example"]})
        release.wait_until_ready()
        traffic.wait_for_progress()
        assert "read it back" in release.run("helm", "test", release.name, "--logs")
        scale(release, 1)
    assert credentials(release) == before


@pytest.mark.soak
@pytest.mark.skipif("EARLIER_RELEASE" not in os.environ, reason="needs EARLIER_RELEASE: see .ci/with-kubernetes")
def test_a_secured_release_of_the_last_version_is_upgraded_and_rolled_back(release: Release, tmp_path: Path) -> None:
    def versions() -> set[str]:
        release.wait_until_ready()
        traffic.wait_for_progress()
        return {release.walrusmq("--version", pod=pod) for pod in range(3)}

    chart = subprocess.run(
        ["git", "archive", f"{os.environ['EARLIER_RELEASE']}:deploy/helm"], capture_output=True, check=True
    )
    subprocess.run(["tar", "-x", "-C", tmp_path], input=chart.stdout, check=True)
    config = QUICK | {"authorizer": "standard"}
    release.values |= {"auth": {"enabled": True}, "tls": {"enabled": True}, "config": config}
    earlier = release.values | {"image": {"repository": "localhost/walrusmq", "tag": "earlier"}}
    release.run("helm", "install", release.name, tmp_path, "-f", "-", stdin=json.dumps(earlier))
    release.wait_until_ready()
    level = json.loads(release.walrusmq("nodes", "--json"))["feature_level"]

    with traffic_to(release.bootstrap, credentials(release)) as traffic:
        before = versions()
        release.apply(config=config | {"feature.level.max": level})
        assert versions().isdisjoint(before)
        release.run("helm", "rollback", release.name)
        assert versions() == before


@pytest.mark.soak
def test_another_user_id_takes_over_the_volumes_and_logins_go_only_on_purpose(release: Release) -> None:
    def as_user(number: int) -> dict[str, int]:
        return dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), number)

    install(release, replicaCount=1, auth={"enabled": True}, podSecurityContext=as_user(12345))
    release.walrusmq("produce", "orders", "tea")

    release.apply(auth={"enabled": False}, podSecurityContext=as_user(23456))
    wait_for(
        lambda: "To go without them" in release.kubectl("get", "pod/walrusmq-0", "--ignore-not-found", "-o", "json")
    )

    release.apply(config=QUICK | {"listeners": "PLAINTEXT://0.0.0.0:9092", "gateway.security.protocol": "PLAINTEXT"})
    release.kubectl("delete", "pod/walrusmq-0")  # Kubernetes doesn't update a pod that isn't ready
    release.wait_until_ready()
    assert release.walrusmq("consume", "orders") == "tea\n"


def test_with_a_pod_down_helm_refuses_and_a_second_pod_waits_until_the_lost_one_is_refilled(release: Release) -> None:
    release.kubectl("label", "node/node", "topology.kubernetes.io/zone=north", "--overwrite")
    install(release)
    assert [node["rack"] for node in release.nodes()] == ["north"] * 3
    with traffic_to(release.bootstrap) as traffic:
        break_pod_0(release)
        with pytest.raises(CommandFailed, match="walrusmq-0 isn't ready, and this upgrade would stop a second pod"):
            release.apply(config=QUICK | {"log.retention.hours": 100})
        uid = release.kubectl("get", "pod/walrusmq-2", "-o", "jsonpath={.metadata.uid}")
        release.kubectl("delete", "pod/walrusmq-2", "--wait=false")
        wait_for(lambda: "the cluster has no majority without it" in release.kubectl("logs", "walrusmq-2"))
        traffic.wait_for_progress()
        release.kubectl("delete", "pvc/data-walrusmq-0", "pod/walrusmq-0", "--wait=false")
        wait_for(lambda: uid not in release.kubectl("get", "pods", "-o", "jsonpath={..metadata.uid}"))
        assert_has_nodes(release, 3)


@pytest.mark.soak
def test_scaling_keeps_even_single_copies_and_reuses_the_volumes_of_removed_nodes(release: Release) -> None:
    install(release, replicaCount=1)
    with traffic_to(release.bootstrap):
        scale(release, 3)
        scale(release, 5)
        release.walrusmq("topics", "create", "single", "--partitions", 5, "--replicas", 1)
        for partition in range(5):
            release.walrusmq("produce", "single", partition, "--partition", partition)
        scale(release, 3)
        scale(release, 4)
        assert "joins as a new node" in release.kubectl("logs", "walrusmq-3")
        release.run("helm", "rollback", release.name)
        assert_has_nodes(release, 3)
    assert sorted(release.walrusmq("consume", "single").split()) == list("01234")


@pytest.mark.soak
def test_the_advice_in_each_refusal_works(release: Release) -> None:
    install(release)
    release.walrusmq("produce", "kept", "hello")
    with pytest.raises(CommandFailed, match="--cascade=orphan"):
        release.apply(persistence={"size": "9Gi"})
    release.kubectl("delete", "statefulset", "walrusmq", "--cascade=orphan")
    release.apply(persistence={"size": "9Gi"})
    break_pod_0(release)
    with pytest.raises(CommandFailed, match="the pods that stay must be up"):
        release.apply(replicaCount=1)
    with pytest.raises(CommandFailed, match="OnDelete"):
        release.apply(tls={"enabled": True})
    release.apply(tls={"enabled": True}, updateStrategy={"type": "OnDelete"})
    release.kubectl("delete", "pods", "-l", "app.kubernetes.io/component=broker", "--wait=false")
    release.wait_until_ready()
    release.apply(updateStrategy={"type": "RollingUpdate"})
    release.run("helm", "uninstall", release.name)
    wait_for(lambda: not release.kubectl("get", "pods", "-l", "app.kubernetes.io/component=broker"))
    install(release)
    wait_for(lambda: all(dns_is_current(release, f"walrusmq-{each}-broker") for each in range(3)))
    assert release.walrusmq("consume", "kept") == "hello\n"


@pytest.mark.soak
def test_without_the_previous_one_the_cluster_secret_changes_only_for_all_pods_at_once(release: Release) -> None:
    install(release)
    release.walrusmq("produce", "kept", "hello")
    for name, value in (("same", secret(release, "walrusmq")["cluster-secret"]), ("other", "x" * 32)):
        release.kubectl("create", "secret", "generic", name, f"--from-literal=cluster-secret={value}")
    same = "--set=clusterSecret.existingSecret=same"
    release.run("helm", "upgrade", release.name, CHART, "--reuse-values", "--dry-run=server", same)
    with pytest.raises(CommandFailed, match="would change the cluster secret"):
        release.apply(clusterSecret={"existingSecret": "other"})
    release.kubectl("delete", "secret", "walrusmq")
    with pytest.raises(CommandFailed, match="would change the cluster secret"):
        release.apply()
    release.apply(clusterSecret={"existingSecret": "other"}, updateStrategy={"type": "OnDelete"})
    release.kubectl("delete", "pods", "-l", "app.kubernetes.io/component=broker", "--wait=false")
    assert_has_nodes(release, 3)
    release.apply(updateStrategy={"type": "RollingUpdate"})
    assert release.walrusmq("consume", "kept") == "hello\n"


@pytest.mark.soak
def test_two_rolling_upgrades_change_the_cluster_secret_and_turn_on_tls_between_nodes(release: Release) -> None:
    def findings() -> str:
        return release.kubectl("exec", "walrusmq-0", "--", "sh", "-c", "walrusmq doctor --json || true")

    install(release)
    release.kubectl("create", "secret", "generic", "new", f"--from-literal=cluster-secret={'x' * 32}")
    tls, new = {"betweenNodes": True}, {"existingSecret": "new"}
    with traffic_to(release.bootstrap) as traffic:
        release.apply(tls=tls | {"allowPlaintextNodes": True}, clusterSecret=new | {"previousSecret": "walrusmq"})
        assert_has_nodes(release, 3)
        traffic.wait_for_progress()
        during = findings()

        release.apply(tls=tls, clusterSecret=new)
        assert_has_nodes(release, 3)

    assert "still accepts the previous cluster secret" in during
    assert "still accepts nodes without TLS" in during
    assert "still accepts" not in str(json.loads(findings()))
    variables = ["WALRUS_CLUSTER_SECRET", "WALRUS_SECURITY_INTER_BROKER_PROTOCOL"]
    assert release.kubectl("exec", "walrusmq-0", "--", "printenv", *variables).split() == ["x" * 32, "SSL"]


@pytest.mark.soak
def test_the_other_switches_work_beside_a_second_release(release: Release) -> None:
    on, other = {"enabled": True}, Release(release.namespace, "walrusmq-0")
    install(other, replicaCount=1)
    install(
        release, auth=on, tls=on, schemaRegistry=on, metrics={"dashboards": on},
        externalAccess=on | {"host": MACHINE_ADDRESS, "service": {"type": "NodePort"}},
    )  # fmt: skip
    login = credentials(release)
    with traffic_to(f"{MACHINE_ADDRESS}:30095", login):
        release.apply(podAnnotations={"restart": "once"})
        release.wait_until_ready()
    basic = base64.b64encode(f"admin:{login['sasl.password']}".encode()).decode()
    for page, expected in (("8081/subjects", b"[]"), ("9094/metrics/kafka", b'topic="numbers"')):
        request = urllib.request.Request(f"https://walrusmq.{release.namespace}.svc:{page}")
        request.add_header("Authorization", f"Basic {basic}")
        with urllib.request.urlopen(request, context=ssl.create_default_context(cadata=login["ssl.ca.pem"])) as answer:
            assert expected in answer.read()
    assert (len(other.nodes()), len(release.nodes())) == (1, 3)


@pytest.mark.soak
def test_a_cluster_from_the_earlier_manifests_applies_the_generated_ones(release: Release, tmp_path: Path) -> None:
    def apply() -> None:
        path = tmp_path / "kustomization.yaml"
        path.write_text(path.read_text().replace("newName: walrusmq", "newName: localhost/walrusmq"))
        release.kubectl("apply", "-k", tmp_path)
        assert_has_nodes(release, 3)

    earlier = subprocess.run(["git", "archive", f"{BEFORE_THE_CHART}:deploy/kubernetes"], capture_output=True)
    if earlier.returncode:
        pytest.skip("needs the Git history")
    subprocess.run(["tar", "-x", "-C", tmp_path], input=earlier.stdout, check=True)
    release.kubectl("create", "secret", "generic", "walrusmq", f"--from-literal=cluster-secret={'x' * 32}")
    apply()
    with traffic_to(release.bootstrap):
        shutil.copytree(CHART.with_name("kubernetes"), tmp_path, dirs_exist_ok=True)
        apply()
        release.kubectl("scale", "statefulset/walrusmq", "--replicas=4")
        assert_has_nodes(release, 4)
        release.walrusmq("node", "remove", 4)
        wait_for(lambda: "lower the number of pods" in release.kubectl("logs", "walrusmq-3"))
        release.kubectl("wait", "pod/walrusmq-3", "--for=condition=Ready=false", "--timeout=200s")
        assert release.kubectl("get", "pod/walrusmq-3", "-o", "jsonpath={..restartCount}") == "0"


@pytest.mark.soak
def test_the_commands_of_the_manual_install_a_working_broker(tmp_path: Path) -> None:
    page = (CHART.parents[1] / "docs/guides/kubernetes.md").read_text()
    _, values, commands, *_ = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)
    (tmp_path / "values.yaml").write_text(values.replace("registry.example.com", "localhost").replace('"1"', "latest"))
    (tmp_path / "deploy").symlink_to(CHART.parent)
    try:
        output = subprocess.check_output(["sh", "-e", "-c", commands], cwd=tmp_path, text=True)
    finally:
        subprocess.run(["helm", "uninstall", "walrusmq"], check=False)
    assert "bootstrap.servers=walrusmq.default.svc:9092" in output
    assert output.endswith("\nhello\n")
