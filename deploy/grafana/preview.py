"""Pictures of the dashboards without Grafana: ``PYTHONPATH=tests python deploy/grafana/preview.py``.

This runs a busy cluster for six minutes, in which a consumer group and then a node stop and come back. Then Chromium
draws each dashboard from its JSON and Prometheus' answers, into ``docs/pictures/``.
It needs npm, to install uPlot.
"""

import subprocess
import tempfile
import time
from pathlib import Path

from support.clients.shop import SETTINGS, open_shop
from support.external.browser import browser_page
from support.external.prometheus import BOARDS, DEPLOY, Prometheus, running_prometheus
from support.processes.clusters import cluster

PICTURES = DEPLOY.parent / "docs" / "pictures"
UPLOT = "uplot@1.6.32"
INTERVAL_S = 5
WARM_UP_S = 70
#: The members of the group "billing", whether node 3 is up, and for how many seconds.
STORY = ((1, True, 70), (0, True, 60), (2, True, 40), (2, False, 50), (2, True, 80))


def install_uplot(folder: Path) -> Path:
    """Install the chart library that Grafana uses, and return the folder with its files."""
    subprocess.run(["npm", "install", "--ignore-scripts", "--no-audit", "--prefix", folder, UPLOT], check=True)
    return folder / "node_modules" / "uplot" / "dist"


def draw(prometheus: Prometheus, times: range, uplot: Path) -> None:
    with browser_page(1500, 600) as page:
        for name, board in BOARDS.items():
            variables = prometheus.variables(board)
            answers = [prometheus.panel(panel, variables, times) for panel in board["panels"]]
            page.goto(Path(__file__).absolute().with_suffix(".html").as_uri())
            page.add_style_tag(path=uplot / "uPlot.min.css")
            page.add_script_tag(path=uplot / "uPlot.iife.min.js")
            page.evaluate("all => draw(...all)", [board, variables, list(times), answers])
            page.screenshot(path=PICTURES / f"board-{name}.png", full_page=True)


def main(folder: Path) -> None:
    uplot = install_uplot(folder / "npm")
    with (
        cluster(folder, 3, settings=SETTINGS) as nodes,
        running_prometheus(folder / "prometheus", [node.http for node in nodes.nodes.values()], INTERVAL_S) as scraper,
        open_shop(nodes.bootstrap, segment_entries=1500) as shop,
    ):
        time.sleep(WARM_UP_S)
        began = int(time.time())
        for members, is_up, seconds in STORY:
            shop.members["billing"] = members
            if is_up != nodes.nodes[3].is_up:
                (nodes.nodes[3].start if is_up else nodes.nodes[3].kill)()
            time.sleep(seconds)
        draw(scraper, range(began, int(time.time()), INTERVAL_S), uplot)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
