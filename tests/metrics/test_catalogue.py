"""The catalogue follows Prometheus' naming rules."""

import re

import pytest

from walrusmq.metrics.catalogue import CATALOGUE, Kind, Metric

SUFFIX_BY_KIND = {Kind.COUNTER: "_total", Kind.INFO: "_info"}


@pytest.mark.parametrize("metric", CATALOGUE, ids=lambda metric: metric.name)
def test_a_name_has_the_prefix_and_the_suffix_of_its_kind(metric: Metric) -> None:
    assert re.fullmatch(r"walrus(_[a-z]+)+", metric.name)
    for kind, suffix in SUFFIX_BY_KIND.items():
        assert metric.name.endswith(suffix) == (metric.kind is kind)


@pytest.mark.parametrize("metric", CATALOGUE, ids=lambda metric: metric.name)
def test_a_help_text_is_a_sentence(metric: Metric) -> None:
    assert metric.help[0].isupper()
    assert metric.help.endswith(".")


def test_family_names_are_unique_without_their_suffixes() -> None:
    families = [metric.name.removesuffix("_total").removesuffix("_info") for metric in CATALOGUE]
    assert len(set(families)) == len(families)
