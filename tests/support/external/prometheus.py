"""A real Prometheus with the files in ``deploy/``, and the queries of the dashboards as Grafana would send them."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from string import Template
from typing import Any

import httpx
import yaml
from support.processes.broker_process import free_address
from support.waiting import eventually

DEPLOY = Path(__file__).parents[3] / "deploy"
BOARDS = {path.stem: json.loads(path.read_text()) for path in sorted((DEPLOY / "grafana/dashboards").glob("*.json"))}
FIRST_DATA_S = 60.0
SHIPPED_INTERVAL_S = 15

type Series = dict[str, Any]


class Prometheus:
    """A client of the HTTP API."""

    def __init__(self, client: httpx.Client) -> None:
        self._client = client

    def query(self, query: str, path: str = "query", **parameters: float) -> list[Series]:
        """The series that have a number. A bad query fails the test."""
        answer = self._client.get(f"/api/v1/{path}", params={"query": query, **parameters}).json()
        assert answer["status"] == "success", (query, answer)
        found = answer["data"]["result"]
        for series in found:
            points = series.get("values") or [series["value"]]
            series["values"] = [(at_s, float(value)) for at_s, value in points if value != "NaN"]
        return [series for series in found if series["values"]]

    def wait_for(self, query: str) -> None:
        """Wait until a query has data."""
        deadline = time.monotonic() + FIRST_DATA_S
        while not self.query(query):
            assert time.monotonic() < deadline, f"no data for {query}"
            time.sleep(0.25)

    def variables(self, board: Any, **chosen: str) -> dict[str, str]:
        """The values of a dashboard's variables when it opens, or once the viewer has chosen some."""
        values = {"__rate_interval": f"{4 * SHIPPED_INTERVAL_S}s", "__range": "30m", **chosen}
        for variable in board["templating"]["list"]:
            if variable["type"] == "query":
                asked = re.fullmatch(r"label_values\((.*), (\w+)\)", Template(variable["query"]).substitute(values))
                assert asked is not None
                options = self._client.get(f"/api/v1/label/{asked[2]}/values", params={"match[]": asked[1]}).json()
                values.setdefault(variable["name"], variable.get("allValue") or min(options["data"] or [""]))
        return values

    def panel(self, panel: Any, variables: dict[str, str], times: range) -> list[list[Series]]:
        """The results of a panel's queries, with the ``name`` that the legend shows."""
        answers = []
        for target in panel["targets"]:
            query = Template(target["expr"]).substitute(variables)
            if target["instant"]:
                found = self.query(query, time=times[-1])
            else:
                found = self.query(query, "query_range", start=times[0], end=times[-1], step=times.step)
            legend = target["legendFormat"].replace("{{", "{").replace("}}", "}")
            answers.append([series | {"name": legend.format_map(series["metric"])} for series in found])
        return answers

    def is_ready(self) -> bool:
        try:
            return self._client.get("/-/ready").is_success
        except httpx.ConnectError:
            return False


@contextmanager
def running_prometheus(
    folder: Path, nodes: Sequence[str], interval_s: int = SHIPPED_INTERVAL_S, more_jobs: Mapping[str, str] = {}
) -> Iterator[Prometheus]:
    """Run a Prometheus that scrapes these HTTP addresses. The first address also supplies the cluster's metrics.

    ``more_jobs`` maps the names of further jobs to an address with a path.
    """
    config = shutil.copytree(DEPLOY / "prometheus", folder, dirs_exist_ok=True) / "prometheus.yml"
    text = config.read_text().replace(f"{SHIPPED_INTERVAL_S}s", f"{interval_s}s")
    for targets in (nodes, nodes[:1]):
        text = text.replace('["127.0.0.1:9094"]', json.dumps(targets), 1)

    content = yaml.safe_load(text)
    for name, page in more_jobs.items():
        target, _, path = page.partition("/")
        job = {"job_name": name, "metrics_path": f"/{path}", "static_configs": [{"targets": [target]}]}
        content["scrape_configs"].append(job)
    config.write_text(json.dumps(content))

    with prometheus_with(config) as prometheus:
        yield prometheus


@contextmanager
def prometheus_with(config: Path) -> Iterator[Prometheus]:
    """Run a Prometheus with this configuration. Its data and its log go beside that file."""
    folder = config.parent
    address = free_address()
    with (
        (folder / "log").open("wb") as log,
        httpx.Client(base_url=f"http://{address}", timeout=FIRST_DATA_S, trust_env=False) as client,
    ):
        flags = f"--config.file={config}", f"--storage.tsdb.path={folder}/data", f"--web.listen-address={address}"
        process = subprocess.Popen(["prometheus", *flags], stdout=log, stderr=log)
        try:
            prometheus = Prometheus(client)
            eventually(prometheus.is_ready, FIRST_DATA_S)
            yield prometheus
        finally:
            process.kill()
            process.wait()
