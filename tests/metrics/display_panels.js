// Reads panels with their series as JSON, and prints what Grafana's own library makes of each: names, texts and colours.
// It fails if Grafana doesn't know a unit, a reducer, a matcher or a colour, or if a timeline has a value without a state.
const assert = require("node:assert")
const fs = require("node:fs")
const grafana = require("@grafana/data")


const theme = grafana.createTheme()
const UNITS = grafana.getValueFormatterIndex()
const COLOURS = ["green", "yellow", "orange", "red", "blue", "purple", "text", "transparent"]

function checkOptions({ fieldConfig, options }) {
  const { unit, color } = fieldConfig.defaults
  assert(unit === undefined || unit in UNITS, `unknown unit ${unit}`)
  if (color) grafana.fieldColorModeRegistry.get(color.mode)
  for (const calc of options.reduceOptions?.calcs ?? []) grafana.fieldReducers.get(calc)
  for (const { matcher } of fieldConfig.overrides) grafana.getFieldMatcher(matcher)

  // Grafana passes a name that it doesn't know on to the browser.
  for (const [, name] of JSON.stringify(fieldConfig).matchAll(/"(?:color|fixedColor)":"([^#"][^"]*)"/g)) {
    assert.notEqual(theme.visualization.getColorByName(name), name, `unknown colour ${name}`)
  }
}

/** A series as the Prometheus data source delivers it, with the panel's defaults applied. */
function toFrame({ name, metric, values }, defaults) {
  const config = { ...defaults, displayNameFromDS: name }
  if (config.displayName) config.displayName = config.displayName.replace(/\$\{__field\.labels\.(\w+)\}/g, (_, label) => metric[label])
  return grafana.createDataFrame({
    fields: [
      { name: "Time", type: "time", values: values.map(([at]) => at * 1000) },
      { name: "Value", type: "number", values: values.map(([, value]) => value), labels: metric, config },
    ],
  })
}

function describe(title, display) {
  const colour = COLOURS.find(name => theme.visualization.getColorByName(name) === display.color)
  return [title, grafana.formattedValueToString(display), colour ?? display.color]
}

function display(panel) {
  const { type, fieldConfig, options } = panel
  const data = panel.series.map(series => toFrame(series, fieldConfig.defaults))
  checkOptions(panel)

  if (options.reduceOptions) {
    const shown = grafana.getFieldDisplayValues({ ...options, data, fieldConfig, theme, replaceVariables: text => text })
    return shown.map(each => describe(each.display.title, each.display))
  }

  return data.map(frame => {
    const field = frame.fields[1]
    const shown = field.values.map(grafana.getDisplayProcessor({ field, theme }))
    if (type === "state-timeline") shown.forEach(({ text }) => assert(isNaN(text), `${text} has no state`))
    return describe(grafana.getFieldDisplayName(field, frame, data), shown.at(-1))
  })
}

const shown = JSON.parse(fs.readFileSync(0, "utf8")).map(panel => {
  try {
    return display(panel)
  } catch (cause) {
    throw new Error(panel.title, { cause })
  }
})
console.log(JSON.stringify(shown))
