"""Writes what the Helm chart copies from other sources, and then renders deploy/kubernetes/ from the chart.

``scripts/generate.py`` runs this. Rendering needs helm.
"""

import re
import shutil
import subprocess
from pathlib import Path

import yaml

import walrusmq
from walrusmq.broker.settings.node_settings import SETTINGS
from walrusmq.broker.settings.sources import KAFKAS_NAMES
from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT

DEPLOY = Path(__file__).parent
CHART = DEPLOY / "helm"
MANIFESTS = ("statefulset.yaml", "services.yaml", "disruption-budget.yaml")
"""kustomization.yaml supplies the settings itself."""
SELECTOR_WITHOUT_JOB = r"\b((?:walrus|kafka|process)_\w+|ALERTS|up)\b(?!\{job=)(\{)?"
ONLY_FOR_HELM = r'(?m)^(# Source: |  namespace: |  annotations: \{"walrusmq/).*\n|"checksum/settings":"\w+",'


def chart_files() -> dict[Path, str]:
    """A packaged chart can't read files outside its folder, so it has copies."""
    files = {
        CHART / "files" / f"walrusmq-{each.name}": each.read_text() for each in DEPLOY.glob("grafana/dashboards/*.json")
    }
    files[CHART / "files/rules.yaml"] = "# Generated from deploy/prometheus/ by deploy/generate.py.\n" + _rules()
    files[CHART / "files/settings.txt"] = "\n".join(sorted({*SETTINGS, *KAFKAS_NAMES, *SETTINGS_WITHOUT_EFFECT})) + "\n"
    chart = (CHART / "Chart.yaml").read_text()
    files[CHART / "Chart.yaml"] = re.sub(r"(?m)^(version|appVersion): .*", rf"\1: {walrusmq.__version__}", chart)
    return files


def _rules() -> str:
    """Each selector names the job, which the chart replaces. So two releases don't alert for each other."""
    sources = [yaml.safe_load((DEPLOY / "prometheus" / name).read_text()) for name in ("alerts.yml", "recording.yml")]
    groups = [group for source in sources for group in source["groups"]]

    def with_job(found: re.Match[str]) -> str:
        return f'{found[1]}{{job=~"walrusmq(-cluster)?"' + (", " if found[2] else "}")

    for rule in (rule for group in groups for rule in group["rules"]):
        query = re.sub(r"#.*", "", rule["expr"])
        rule["expr"] = re.sub(SELECTOR_WITHOUT_JOB, with_job, " ".join(query.split()))
    return yaml.safe_dump({"groups": groups}, sort_keys=False, width=1000)


def manifests() -> dict[Path, str]:
    """The files of deploy/kubernetes/, which fit any namespace."""
    command = ["helm", "template", "walrusmq", str(CHART), "-f", str(DEPLOY / "kubernetes.values.yaml")]
    files = {}
    for name in MANIFESTS:
        text = subprocess.check_output([*command, "--show-only", f"templates/{name}"], text=True)
        lines = filter(None, re.sub(ONLY_FOR_HELM, "", text).removeprefix("---").splitlines())
        heading = "# Generated from deploy/helm/ by deploy/generate.py."
        files[DEPLOY / "kubernetes" / name] = "\n".join((heading, *lines, ""))
    return files


if __name__ == "__main__":
    for generate in (chart_files, manifests) if shutil.which("helm") else (chart_files,):
        for path, content in generate().items():
            path.write_text(content)
