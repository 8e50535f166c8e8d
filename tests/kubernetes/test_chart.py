"""What ``helm template`` makes of the chart. These tests need no cluster."""

import json
import re
import runpy
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from benchmarks.helm_release import CHART, CommandFailed
from walrusmq.broker.settings import Settings

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("helm") is None, reason="needs helm")]

ON = {"enabled": True}
IMAGE = {"image": {"repository": "localhost:5000/walrusmq"}}
EVERYTHING = IMAGE | {
    "auth": ON,
    "tls": ON,
    "schemaRegistry": ON,
    "objectStore": ON | {"url": "s3://records/shop", "endpoint": "http://127.0.0.1:8333", "existingSecret": "store"},
    "externalAccess": ON | {"host": "kafka.example"},
    "ingress": ON | {"host": "ops.example", "path": "/kafka/", "className": "nginx", "tlsSecret": "ops"},
    "metrics": {"serviceMonitor": ON | {"labels": {"release": "prometheus"}}, "prometheusRule": ON, "dashboards": ON},
    "provisioning": {"topics": [{"name": "orders"}]},
    "config": {"log.retention.ms": 604_800_000, "auto.create.topics.enable": False, "authorizer": "standard"},
    "extraEnvVars": [{"name": "TZ", "value": "UTC"}],
    "extraVolumes": [{"name": "scratch", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "scratch", "mountPath": "/tmp"}],
    "tolerations": [{"operator": "Exists"}],
    "persistence": {"storageClass": "fast"},
}


def render(
    values: dict[str, Any],
    name: str = "walrusmq",
    chart: Path = CHART,
    flags: tuple[str, ...] = ("--kube-version", "1.34.0"),
) -> dict[tuple[str, str], Any]:
    """The objects by kind and name."""
    command = ["helm", "template", name, chart, "-n", "shop", *flags, "-f", "-"]
    done = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)
    if done.returncode:
        raise CommandFailed(done.stderr)
    objects = list(filter(None, yaml.safe_load_all(done.stdout)))
    by_name = {(each["kind"], each["metadata"]["name"]): each for each in objects}
    assert len(by_name) == len(objects), "two objects have the same name"
    return by_name


@pytest.fixture(scope="module")
def everything() -> dict[tuple[str, str], Any]:
    return render(EVERYTHING)


def test_the_generated_files_are_up_to_date() -> None:
    generator = runpy.run_path(str(CHART.with_name("generate.py")))
    for path, content in (generator["chart_files"]() | generator["manifests"]()).items():
        assert path.read_text() == content, "run scripts/generate.py"


def test_all_objects_match_the_schemas_of_the_oldest_supported_kubernetes(everything) -> None:
    schemas = pytest.importorskip("kubernetes_validate")
    for each in everything.values():
        if "coreos" not in each["apiVersion"]:
            schemas.validate(each, "1.28", strict=True)


def test_the_broker_understands_the_settings(everything) -> None:
    settings = Settings.load(environ=everything["ConfigMap", "walrusmq"]["data"] | {"WALRUS_FIRST_PASSWORD": "made up"})
    assert (settings.log_retention_ms, settings.auto_create_topics_enable) == (604_800_000, False)
    assert (settings.gateway_protocol, settings.text("super.users")) == ("SASL_SSL", "User:admin")
    assert (settings.remote_storage_url, settings.schema_registry) == ("s3://records/shop", True)
    assert settings.text("gateway.advertised.listener") == "kafka.example:9095"


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
def test_the_rules_are_valid_and_see_only_their_release(everything, tmp_path: Path) -> None:
    rules = everything["PrometheusRule", "walrusmq"]["spec"]
    queries = " ".join(rule["expr"] for group in rules["groups"] for rule in group["rules"])
    assert not re.findall(r'\b(?:(?:walrus|kafka|process)_\w+|ALERTS|up)\b(?!\{job=~?"shop/walrusmq)', queries)
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(rules))
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules.yml"], check=True)


def test_a_setting_restarts_the_pods_and_scaling_doesnt() -> None:
    changes = ({}, {"replicaCount": 1}, {"config": {"num.partitions": 1}})
    usual, scaled, changed = (render(IMAGE | each)["StatefulSet", "walrusmq"]["spec"]["template"] for each in changes)
    assert scaled == usual != changed


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({"authorizer": "standard", "super.users": "User:ops"}, "User:ops;User:admin"),
        ({"authorizer": "standard", "super.users": "User:admin;User:ops"}, "User:admin;User:ops"),
        ({"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}, "User:admin"),
    ],
)
def test_acls_never_lock_out_the_user_of_the_hooks(config: dict[str, str], expected: str) -> None:
    objects = render(IMAGE | {"auth": ON, "config": config})
    assert objects["ConfigMap", "walrusmq"]["data"]["WALRUS_SUPER_USERS"] == expected


def test_the_pods_know_the_name_and_the_path_of_the_ingress(everything) -> None:
    ingress = everything["Ingress", "walrusmq"]
    (rule,) = ingress["spec"]["rules"]
    assert (rule["host"], rule["http"]["paths"][0]["path"]) == ("ops.example", "/kafka")
    assert list(ingress["metadata"]["annotations"].values()) == ["HTTPS"]
    assert everything["ConfigMap", "walrusmq"]["data"]["WALRUS_HTTP_PUBLIC_NAMES"] == "ops.example/kafka"

    without_tls = ON | {"host": "a.example", "allowPlaintext": True}
    plain = render(IMAGE | {"auth": ON, "ingress": without_tls, "config": {"http.public.names": "b"}})
    assert plain["Ingress", "walrusmq"]["spec"]["rules"][0]["http"]["paths"][0]["path"] == "/"
    assert not plain["Ingress", "walrusmq"]["metadata"]["annotations"]
    assert plain["ConfigMap", "walrusmq"]["data"]["WALRUS_HTTP_PUBLIC_NAMES"] == "b,a.example"


@pytest.mark.parametrize("values", [{}, {"ingress": None}], ids=["default", "values of an older release"])
def test_there_is_no_ingress_unless_it_is_asked_for(values: dict[str, Any]) -> None:
    assert ("Ingress", "walrusmq") not in render(IMAGE | values)


def test_an_optional_section_may_be_left_empty() -> None:
    objects = render(IMAGE | {"auth": ON} | dict.fromkeys(("config", "provisioning", "podLabels", "podAnnotations")))
    assert "checksum/settings" in objects["StatefulSet", "walrusmq"]["spec"]["template"]["metadata"]["annotations"]


def test_with_existing_secrets_nothing_is_generated() -> None:
    own = {"existingSecret": "own"}
    assert "Secret" not in {
        kind for kind, _ in render(IMAGE | {"clusterSecret": own, "auth": ON | own, "tls": ON | own})
    }


def test_a_name_that_yaml_reads_as_a_boolean_stays_text() -> None:
    own = ON | {"existingSecret": "own"}
    values = EVERYTHING | {"auth": own, "tls": own, "clusterSecret": {"existingSecret": "own"}}
    odd, plain = (render(values | {"fullnameOverride": name, "nameOverride": name}) for name in ("on", "plain"))
    assert repr(odd).count("True") == repr(plain).count("True")


def test_a_release_may_have_the_name_of_an_object_of_another_release(everything) -> None:
    for name in {name for _, name in everything} - {"walrusmq"}:
        assert not render(IMAGE, name).keys() & everything.keys()


@pytest.mark.parametrize("name", ["shop", "1.0", "x" * 53, "events-auditlog"])
def test_two_subcharts_get_valid_names_and_select_only_their_own_pods(name: str, tmp_path: Path) -> None:
    aliases = ("events", "auditLog")
    needs = [{"name": "walrusmq", "version": "*", "alias": each, "condition": f"{each}.enabled"} for each in aliases]
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": needs}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    shutil.copytree(CHART, tmp_path / "charts/walrusmq")
    objects = render({"global": {"team": "shop"}} | dict.fromkeys(aliases, IMAGE | ON), name, tmp_path)
    pods = [each["spec"]["template"] for (kind, _), each in objects.items() if kind in ("StatefulSet", "Job")]
    assert len(pods) == 4
    for (kind, own_name), each in objects.items():
        if kind in ("Service", "Job"):
            assert re.fullmatch("[a-z][a-z0-9-]{,62}", own_name)
        if kind == "PodDisruptionBudget":
            selector = each["spec"]["selector"]["matchLabels"].items()
            assert sum(selector <= pod["metadata"]["labels"].items() for pod in pods) == 1


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": {}}, "Set image.repository"),
        ({"image": {"repository": "walrusmq:1"}}, "Move that to image.tag"),
        ({"replicaCount": 2}, "replicaCount"),
        ({"replicaCount": 0}, "replicaCount"),
        ({"replicas": 3}, "replicas"),
        ({"persistence": {"size": "10GB"}}, "persistence.size"),
        ({"tls": {"enabled": "yes"}}, "tls.enabled"),
        ({"config": {"log.retension.ms": 1}}, "log.retension.ms, which isn't a setting"),
        ({"config": {"node.id": 1}}, "manages itself"),
        ({"config": {"num-partitions": 6}}, "Use only the name with dots"),
        ({"config": {"log.retention.ms": 2**63 - 1}}, "log.retention.ms is so large"),
        ({"provisioning": {"topics": [{"name": "t", "config": {"retention.ms": 2**63 - 1}}]}}, "in quotes"),
        ({"replicaCount": None}, "replicaCount"),
        ({"terminationGracePeriodSeconds": None}, "terminationGracePeriodSeconds"),
        ({"image": {"repository": "walrusmq", "tag": None}}, "tag"),
        ({"image": {"repository": "walrusmq", "tag": 1.0}}, "Put the tag in quotes"),
        ({"ingress": ON | {"host": "ops.example"}}, "ingress.enabled needs auth.enabled"),
        ({"ingress": ON, "auth": ON}, "needs ingress.host"),
        ({"ingress": ON | {"host": "a.example"}, "auth": ON}, "needs ingress.tlsSecret.*ingress.allowPlaintext"),
        ({"externalAccess": ON}, "needs auth.enabled.*loadBalancerSourceRanges"),
        ({"externalAccess": ON, "tls": ON}, "needs auth.enabled"),
        ({"externalAccess": ON | {"service": {"type": "NodePort"}}}, "gateway.security.protocol: PLAINTEXT"),
        ({"ingress": {"path": "/kafka(/.*)"}}, "ingress.path"),
        ({"objectStore": ON}, "needs objectStore.url"),
        ({"objectStore": ON | {"url": "s3://records", "account": "shopdata"}}, "only for az://"),
        ({"provisioning": {"topics": [{"name": "t", "replicationFactor": 4}]}}, "above replicaCount"),
    ],
)
def test_a_wrong_value_is_refused_by_name(values: dict[str, Any], message: str) -> None:
    with pytest.raises(CommandFailed, match=message):
        render(IMAGE | values)


def test_only_the_first_pods_must_be_in_different_zones() -> None:
    """A hard rule that counts two pods of a zone keeps one of them out while another zone is down."""

    def rules_by_zone(**values: int) -> list[dict[str, Any]]:
        pod = render(IMAGE | values)["StatefulSet", "walrusmq"]["spec"]["template"]["spec"]
        return [rule for rule in pod["topologySpreadConstraints"] if rule["topologyKey"].endswith("/zone")]

    hard, soft = rules_by_zone(minZones=3, replicaCount=5)
    first_pods = ["walrusmq-0", "walrusmq-1", "walrusmq-2"]
    counted = {"key": "statefulset.kubernetes.io/pod-name", "operator": "In", "values": first_pods}

    assert (hard["whenUnsatisfiable"], hard["maxSkew"], hard["minDomains"]) == ("DoNotSchedule", 1, 3)
    assert hard["labelSelector"] == {"matchExpressions": [counted]}
    assert soft["whenUnsatisfiable"] == "ScheduleAnyway"
    assert rules_by_zone() == [soft]
    assert rules_by_zone(minZones=3) == [hard, soft]


@pytest.mark.parametrize(
    ("flags", "looks_up"),
    [
        ((), True),
        (("--kube-version", "1.34.0", "--api-versions", "apps/v1/StatefulSet"), True),
        (("--kube-version", "1.35.0", "--api-versions", "apps/v1/StatefulSet"), False),
    ],
)
def test_pods_look_up_their_zone_unless_kubernetes_is_known_to_pass_it(flags: tuple[str, ...], looks_up: bool) -> None:
    objects = render(IMAGE, flags=flags)
    assert (("ClusterRole", "walrusmq.shop.zones") in objects) == looks_up
    assert ("POD_MACHINE" in repr(objects["StatefulSet", "walrusmq"])) == looks_up


def test_a_pod_identity_on_azure_needs_no_secret() -> None:
    objects = render(IMAGE | {"objectStore": ON | {"url": "az://records/shop", "account": "shopdata"}})
    settings = Settings.load(environ=objects["ConfigMap", "walrusmq"]["data"])
    assert (settings.remote_storage_access_key.text, settings.remote_storage_secret_key) == ("shopdata", None)
    assert "REMOTE_STORAGE" not in repr(objects["StatefulSet", "walrusmq"])


@pytest.mark.parametrize(
    ("service", "more"),
    [
        ({}, {"auth": ON}),
        ({"loadBalancerSourceRanges": ["10.0.0.0/8"]}, {}),
        ({"type": "ClusterIP"}, {}),
        ({"type": "NodePort"}, {"config": {"gateway.security.protocol": "PLAINTEXT"}}),
    ],
)
def test_outside_clients_get_a_service_if_the_values_say_who_may_come_in(service, more) -> None:
    spec = render(IMAGE | more | {"externalAccess": ON | {"service": service}})["Service", "walrusmq-external"]["spec"]
    assert spec.items() >= ({"type": "LoadBalancer"} | service).items()


def test_the_secret_and_tls_between_nodes_can_change_without_touching_the_clients() -> None:
    tls = {"betweenNodes": True, "allowPlaintextNodes": True}
    objects = render(IMAGE | {"tls": tls, "clusterSecret": {"existingSecret": "new", "previousSecret": "old"}})
    settings = Settings.load(environ=objects["ConfigMap", "walrusmq"]["data"])
    assert (settings.security_inter_broker_protocol, settings.allow_plaintext_nodes) == ("SSL", True)
    assert (settings.gateway_protocol, settings.uses_https(settings.http_listen._replace(host="0.0.0.0"))) == (
        "PLAINTEXT",
        False,
    )

    pods = objects["StatefulSet", "walrusmq"]
    (container,) = pods["spec"]["template"]["spec"]["containers"]
    sources = {each["name"]: each.get("valueFrom") for each in container["env"]}
    assert sources["WALRUS_PREVIOUS_CLUSTER_SECRET"]["secretKeyRef"]["name"] == "old"
    assert {"name": "tls", "mountPath": "/tls"} in container["volumeMounts"]
    assert ("Secret", "walrusmq-tls") in objects
    assert pods["metadata"]["annotations"]["walrusmq/tls"] == "optional"
