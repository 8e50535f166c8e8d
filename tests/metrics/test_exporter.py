"""The exported page, read with Prometheus' own parsers."""

import os
import time
from collections.abc import Iterable
from functools import partial

import psutil
import pytest
from prometheus_client import ProcessCollector
from prometheus_client.openmetrics import parser as openmetrics_parser
from prometheus_client.parser import text_string_to_metric_families

from walrusmq.metrics import Metrics
from walrusmq.metrics.catalogue import CATALOGUE
from walrusmq.metrics.exporter import Exporter

OPENMETRICS = "application/openmetrics-text; version=1.0.0"


@pytest.fixture
def metrics() -> Metrics:
    """Metrics with a value for every name of the catalogue."""
    metrics = Metrics("1.2.3", {0: "Produce"}, {6: "NOT_LEADER_OR_FOLLOWER"})
    metrics.requests[0] += 5
    metrics.count_error(0, 6)
    metrics.count_refusal("limit")
    metrics.logins["PLAIN",] = metrics.failed_logins["PLAIN",] = 1
    metrics.forwarded["Produce",] = 1
    metrics.denials["topic", "read"] = 1
    metrics.throttled_seconds["producer_byte_rate",] = 0.5
    metrics.count_rollover("entries")
    metrics.count_phases("Produce", {"disk": 0.1})
    metrics.count_leases("granted", 1)
    for metric in metrics.missing():
        metrics.provide(metric, lambda labels=metric.labels: {labels: 3})
    return metrics


def text_samples(page: Iterable[bytes]) -> dict[tuple[str, tuple[tuple[str, str], ...]], float]:
    return {
        (sample.name, tuple(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(b"".join(page).decode())
        for sample in family.samples
    }


def test_every_metric_of_the_catalogue_is_on_the_page(metrics: Metrics) -> None:
    page, content_type = Exporter(metrics).render("")
    assert content_type.startswith("text/plain")
    names = {name.removesuffix("_bucket") for name, _ in text_samples(page)}
    assert {metric.name for metric in CATALOGUE} <= names


def test_values_and_labels_come_through(metrics: Metrics) -> None:
    samples = text_samples(Exporter(metrics).render("")[0])
    assert samples["walrus_requests_total", (("api", "Produce"),)] == 5
    assert samples["walrus_topics", ()] == 3
    assert samples["walrus_request_errors_total", (("api", "Produce"), ("error", "NOT_LEADER_OR_FOLLOWER"))] == 1


def test_the_duration_of_a_request_is_the_sum_of_its_phases(metrics: Metrics) -> None:
    metrics.count_phases("Produce", {"waiting": 0.01, "disk": 0.01})
    metrics.count_phases("Produce", {"disk": 99})
    samples = text_samples(Exporter(metrics).render("")[0])
    name = "walrus_request_duration_seconds"
    buckets = [
        samples[f"{name}_bucket", (("api", "Produce"), ("le", le))] for le in ("0.005", "0.01", "0.025", "10.0", "+Inf")
    ]
    assert buckets == [0, 0, 1, 2, 3]
    assert samples[f"{name}_sum", (("api", "Produce"),)] == pytest.approx(99.12)


def test_openmetrics_is_served_if_the_client_accepts_it(metrics: Metrics) -> None:
    page, content_type = Exporter(metrics).render(OPENMETRICS)
    assert content_type.startswith("application/openmetrics-text")
    families = {
        family.name: family for family in openmetrics_parser.text_string_to_metric_families(b"".join(page).decode())
    }
    for metric in CATALOGUE:
        family = families[metric.name.removesuffix("_total").removesuffix("_info")]
        assert family.type == metric.kind.value


def test_each_render_shows_the_current_values(metrics: Metrics) -> None:
    exporter = Exporter(metrics)
    text_samples(exporter.render("")[0])
    metrics.requests[0] += 1
    assert text_samples(exporter.render("")[0])["walrus_requests_total", (("api", "Produce"),)] == 6


def test_two_nodes_in_one_process_have_separate_metrics(metrics: Metrics) -> None:
    other = Metrics("1.2.3", {0: "Produce"}, {})
    pages = [Exporter(each).render("")[0] for each in (metrics, other)]
    key = ("walrus_requests_total", (("api", "Produce"),))
    assert [text_samples(page)[key] for page in pages] == [5, 0]


def test_the_process_has_metrics_without_proc(metrics, monkeypatch, tmp_path):
    monkeypatch.setattr("walrusmq.metrics.exporter.ProcessCollector", partial(ProcessCollector, proc=str(tmp_path)))
    values = {name: value for (name, _), value in text_samples(Exporter(metrics).render("")[0]).items()}
    process = psutil.Process(os.getpid())
    assert 0 < values["process_cpu_seconds_total"] <= time.process_time()
    assert process.memory_info().rss / 2 < values["process_resident_memory_bytes"] < psutil.virtual_memory().total
    assert process.create_time() - 5 < values["process_start_time_seconds"] < time.time()
    assert 3 <= values["process_open_fds"] <= values["process_max_fds"]
