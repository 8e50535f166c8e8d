"""``./run-tests`` installs pinned versions, so that no new release of a dependency can break a fresh clone."""

import tomllib

from packaging.requirements import Requirement
from support.processes.pages import ROOT

PINS = (ROOT / "tests" / "constraints.txt").read_text()


def test_each_dependency_of_the_build_and_the_tests_is_pinned_within_its_bounds():
    tables = tomllib.loads((ROOT / "pyproject.toml").read_text())
    project = tables["project"]
    needed = tables["build-system"]["requires"] + project["dependencies"] + project["optional-dependencies"]["test"]
    versions = dict(line.split()[0].split("==") for line in PINS.splitlines() if not line.startswith("#"))

    for wanted in map(Requirement, needed):
        assert versions[wanted.name] in wanted.specifier


def test_the_pins_name_no_registry():
    assert "://" not in PINS
