"""How the dashboards look: four kinds of panel, and a dashboard that lays them out in rows."""

import itertools
import json
from collections.abc import Mapping, Sequence
from string import ascii_uppercase
from typing import Any

from grafana_foundation_sdk.builders import bargauge, common, dashboard, prometheus, stat, statetimeline, timeseries
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import common as styles
from grafana_foundation_sdk.models import dashboard as model

SOURCE = styles.DataSourceRef(type_val="prometheus", uid="${datasource}")
TAG = "walrusmq"
GRID_COLUMNS = 24
#: A node has the same colour as on the overview page.
NODE_COLOURS = ("#3b78d4", "#e08a2e", "#1f9d84", "#9461cf", "#d5507c", "#a3961c", "#2f9fc2", "#8a7360")
BY_NODE = "node {{node_id}}"
#: In a timeline, only these ids get a colour. A replaced node has a new id, so ids outgrow the cluster's size.
MAX_NODE_ID = 64
NODES = {
    number: (f"node {number}", NODE_COLOURS[max(number - 1, 0) % len(NODE_COLOURS)])
    for number in range(MAX_NODE_ID + 1)
}
#: The value of the row that a timeline shows while it has no other.
NOTHING = -2

Panel = Any
"""A panel's builder. The Grafana SDK has no common base class for them."""
type Queries = Mapping[str, str]
"""Maps the legend of each series to its PromQL query."""
type States = Mapping[int, tuple[str, str]]
"""Maps a metric's value to the text and the colour that show it."""


def number(
    title: str,
    meaning: str,
    query: str,
    unit: str = "short",
    *,
    bad_from: float | None = None,
    states: States | None = None,
) -> Panel:
    """A panel with the current value. If ``bad_from`` is given, lower values are green, and all others red."""
    panel = _panel(stat.Panel(), title, meaning, {title: query}, is_instant=True).height(3).unit(unit)
    panel.graph_mode(styles.BigValueGraphMode.NONE).reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"]))

    # Grafana would paint "No data" in the colour of the lowest values, which is green.
    unknown = {"type": "special", "options": {"match": "null+nan", "result": {"text": "unknown", "color": "orange"}}}
    return panel.thresholds(_thresholds("text", bad_from)).mappings([*_mappings(states), unknown])


def graph(
    title: str, meaning: str, queries: Queries, unit: str = "short", colours: Mapping[str, str] | None = None
) -> Panel:
    """A line chart over time. ``colours`` maps a series' legend to its colour."""
    panel = _panel(timeseries.Panel(), title, meaning, queries).height(7).unit(unit).min(0)
    panel.line_width(2).fill_opacity(8).show_points(styles.VisibilityMode.NEVER).legend(_legend())
    panel.tooltip(common.VizTooltipOptions().mode(styles.TooltipDisplayMode.MULTI).sort(styles.SortOrder.DESCENDING))
    first_nodes = dict(NODES[number] for number in range(1, len(NODE_COLOURS) + 1))
    for name, colour in (first_nodes if BY_NODE in queries else colours or {}).items():
        panel.override_by_name(name, [model.DynamicConfigValue("color", {"mode": "fixed", "fixedColor": colour})])
    return panel


def stack(
    title: str, meaning: str, queries: Queries, unit: str = "short", colours: Mapping[str, str] | None = None
) -> Panel:
    """A stacked chart over time, for series that add up to a total."""
    panel = graph(title, meaning, queries, unit, colours).line_width(1).fill_opacity(45)
    return panel.stacking(common.StackingConfig().mode(styles.StackingMode.NORMAL).group("A"))


def timeline(title: str, meaning: str, query: str, states: States, *, row: str, empty: tuple[str, str]) -> Panel:
    """A row of coloured states for each series, named after its label ``row``.

    Grafana shows an error for a timeline without series. ``empty`` is the text and colour of a row for that case.
    """
    placeholder = f'label_replace(vector({NOTHING}), "{row}", "{empty[0]}", "", "")'
    queries = {"{{" + row + "}}": f"({query}) or on () {placeholder}"}
    panel = _panel(statetimeline.Panel(), title, meaning, queries).height(5)
    panel.mappings(_mappings({**states, NOTHING: empty}))

    # With Grafana's default scheme, thresholds would replace the states.
    panel.color_scheme(dashboard.FieldColor().mode(model.FieldColorModeId.PALETTE_CLASSIC))
    return panel.show_value(styles.VisibilityMode.NEVER).fill_opacity(90).row_height(0.8).legend(_legend())


def bars(title: str, meaning: str, queries: Queries, unit: str = "short") -> Panel:
    """A bar with the current value of each series."""
    panel = _panel(bargauge.Panel(), title, meaning, queries, is_instant=True).height(7).unit(unit).min(0)
    panel.orientation(styles.VizOrientation.HORIZONTAL).display_mode(styles.BarGaugeDisplayMode.BASIC)

    # Grafana hides the name of a single bar, unless the panel sets the names itself.
    (legend,) = queries
    panel.display_name(legend.replace("{{", "${__field.labels.").replace("}}", "}"))
    return panel.reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"])).thresholds(_thresholds("blue", None))


def one_of(name: str, title: str, series: str, label: str) -> dashboard.QueryVariable:
    """A dashboard variable that lets the viewer select one value of a label.

    If Grafana reloads the values and misses the selected one, it selects another. A dashboard would then leave
    a dead cluster for a healthy one. So the values are loaded only when the dashboard opens.
    """
    variable = dashboard.QueryVariable(name).label(title).datasource(SOURCE).query(f"label_values({series}, {label})")
    return variable.refresh(model.VariableRefresh.ON_DASHBOARD_LOAD).sort(model.VariableSort.ALPHABETICAL_ASC)


def derived(name: str, title: str, series: str, label: str) -> dashboard.QueryVariable:
    """A dashboard variable whose value follows from the variables in ``series``."""
    return one_of(name, title, series, label).refresh(model.VariableRefresh.ON_TIME_RANGE_CHANGED)


def hidden(variable: dashboard.QueryVariable) -> dashboard.QueryVariable:
    return variable.hide(model.VariableHide.HIDE_VARIABLE)


def some_of(name: str, title: str, series: str, label: str) -> dashboard.QueryVariable:
    """A dashboard variable that lets the viewer select several values of a label. The default is all values."""
    everything = model.VariableOption(selected=True, text="All", value="$__all")
    return one_of(name, title, series, label).multi(True).include_all(True).all_value(".*").current(everything)


def board(name: str, title: str, variables: Sequence[dashboard.QueryVariable], *rows: Sequence[Panel]) -> str:
    """A dashboard's JSON. The panels of a row share its width."""
    built = dashboard.Dashboard(f"WalrusMQ: {title}").uid(f"{TAG}-{name}").tags([TAG])
    built.time("now-30m", "now").refresh("10s").tooltip(model.DashboardCursorSync.CROSSHAIR)

    links = dashboard.DashboardLink("WalrusMQ").type(model.DashboardLinkType.DASHBOARDS).tags([TAG])
    built.link(links.keep_time(True).include_vars(True))

    source = dashboard.DatasourceVariable("datasource").label("Data source").type("prometheus")
    source.current(model.VariableOption(text="default", value="default"))  # or Grafana takes the first by name
    built.variables([source, *variables])

    ids = itertools.count(1)
    for row in rows:
        assert GRID_COLUMNS % len(row) == 0, f"a row's number of panels must divide {GRID_COLUMNS}"
        for panel in row:
            built.with_panel(panel.id(next(ids)).span(GRID_COLUMNS // len(row)))
    content = json.loads(JSONEncoder().encode(built.build()))
    del content["links"][0]["placement"]  # the SDK's default hides the links to the other dashboards in a menu
    # One line per panel keeps the files short, and a diff shows which panels changed.
    panels = ",\n    ".join(json.dumps(panel) for panel in content.pop("panels"))
    return json.dumps(content, indent=2).removesuffix("\n}") + f',\n  "panels": [\n    {panels}\n  ]\n}}\n'


def _panel(panel: Panel, title: str, meaning: str, queries: Queries, *, is_instant: bool = False) -> Panel:
    for letter, (legend, query) in zip(ascii_uppercase, queries.items(), strict=False):
        target = prometheus.Dataquery().ref_id(letter).expr(query).legend_format(legend)
        panel.with_target(target.instant() if is_instant else target.range())
    return panel.title(title).description(meaning).datasource(SOURCE)


def _legend() -> common.VizLegendOptions:
    legend = common.VizLegendOptions().show_legend(True)
    return legend.display_mode(styles.LegendDisplayMode.LIST).placement(styles.LegendPlacement.BOTTOM)


def _thresholds(plain: str, bad_from: float | None) -> dashboard.ThresholdsConfig:
    steps = [(None, plain)] if bad_from is None else [(None, "green"), (bad_from, "red")]
    return (
        dashboard.ThresholdsConfig()
        .mode(model.ThresholdsMode.ABSOLUTE)
        .steps([model.Threshold(*step) for step in steps])
    )


def _mappings(states: States | None) -> list[model.ValueMap]:
    results = {str(value): model.ValueMappingResult(text, colour) for value, (text, colour) in (states or {}).items()}
    return [model.ValueMap(options=results)] if results else []
