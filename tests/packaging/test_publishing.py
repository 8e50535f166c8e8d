"""The workflows run all of CI, and a published description needs no files around it."""

import re
import shutil
import subprocess
import sys
import tomllib

import yaml
from support.processes.pages import ROOT

from walrusmq import __version__

REPOSITORY = "https://github.com/example/walrusmq"


def test_the_workflow_runs_each_part_of_ci_once():
    refusal = subprocess.run(["bash", ROOT / ".ci" / "run", "nothing"], capture_output=True, text=True, check=False)
    parts = refusal.stderr.partition("The parts are:")[2].split()
    jobs = yaml.safe_load((ROOT / ".github" / "workflows" / "ci.yml").read_text())["jobs"]

    assert refusal.returncode == 2
    assert jobs["readme"]["steps"][-1] == {"run": ".ci/run readme"}
    assert sorted([*jobs["linux"]["strategy"]["matrix"]["part"], "readme"]) == sorted(parts)

    used = re.findall(r"for_parts ([a-z]+) ", (ROOT / ".ci" / "run").read_text())
    assert set(used) == set(parts)


def test_each_job_names_the_version_of_its_runner():
    for workflow in (ROOT / ".github" / "workflows").iterdir():
        assert "-latest" not in workflow.read_text(), workflow.name


def test_the_image_is_published_for_arm_too():
    steps = yaml.safe_load((ROOT / ".github" / "workflows" / "release.yml").read_text())["jobs"]["image"]["steps"]
    options = {step["uses"].partition("@")[0]: step.get("with") for step in steps}

    assert options["docker/build-push-action"]["platforms"].split(",") == ["linux/amd64", "linux/arm64"]
    assert "docker/setup-qemu-action" in options


def test_each_link_and_picture_of_the_description_leads_to_a_file_of_the_tag(tmp_path):
    (tmp_path / "walrusmq").mkdir()
    for name in ("README.md", "pyproject.toml", "walrusmq/__init__.py"):
        shutil.copy(ROOT / name, tmp_path / name)

    subprocess.run([sys.executable, ROOT / "scripts" / "link_description.py", tmp_path, REPOSITORY], check=True)

    description = (tmp_path / "README.md").read_text("utf-8")
    urls = tomllib.loads((tmp_path / "pyproject.toml").read_text())["project"]["urls"]
    targets = re.findall(r'(?:\]\(|src="|srcset=")([^)"#]+)', description)
    assert len(targets) > 20

    for target in [*targets, urls["Documentation"], urls["Changelog"]]:
        view = "raw" if target.endswith((".png", ".svg")) else "blob"
        before, _, path = target.partition(f"/{view}/v{__version__}/")
        assert before == REPOSITORY
        assert (ROOT / path).is_file()

    prefix = rf"{REPOSITORY}/(?:raw|blob)/v{__version__}/"
    assert re.sub(prefix, "", description) == (ROOT / "README.md").read_text("utf-8")
