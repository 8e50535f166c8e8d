// A topic's schemas: one version of each subject, with the lines that differ from the version before it.

import { ask } from "./connection.js"
import { copier, isolated, make, quiet, section } from "./elements.js"
import { FORMATS, jsonTokens, visible } from "./values.js"

const REFRESH_MS = 10_000
const LINE_TOKENS = 40             // an inner object or array of up to so many stays on one line
const MAX_INDENT = 40
const MAX_LINES = 5000
const MAX_COMPARISONS = 4_000_000  // beyond it, all between the first and the last difference counts as changed

/** A schema's lines. Registries keep JSON on one, so it is laid out with a line for each field. */
function linesOf({ text, references }) {
  const tokens = jsonTokens(text), lines = references.map(each => `// ${each.name} is version ${each.version} of ${each.subject}`)
  if (!tokens) return [...lines, ...text.trimEnd().split(/\r?\n/)]
  const step = token => token === "{" || token === "[" ? 1 : token === "}" || token === "]" ? -1 : 0
  const isShort = at => { let open = 0; return tokens.slice(at, at + LINE_TOKENS).some(token => !(open += step(token))) }
  let depth = 0, inline = 0, line = ""
  const newLine = () => { lines.push(line); line = "  ".repeat(Math.min(depth, MAX_INDENT)) }
  tokens.forEach((token, at) => {
    if (inline || (step(token) > 0 && depth > 1 && isShort(at))) { inline += step(token); line += token + (token === "," || token === ":" ? " " : "") }
    else if (step(token) < 0) { depth--; newLine(); line += token }
    else { line += token === ":" ? ": " : token; depth += step(token); if (step(token) || token === ",") newLine() }
  })
  return [...lines, line]
}

/** Pairs of an element's name and a line: `del`, `ins`, or `span` for the longest sequence that both have. */
function compared(oldLines, newLines) {
  const [old, young] = [oldLines, newLines].map(lines => lines.map(line => line.replace(/,$/, "")))  // a new last field changes no other
  let start = 0, rows = old.length, columns = young.length
  while (rows && columns && old[start] === young[start]) { start++; rows--; columns-- }
  while (rows && columns && old[start + rows - 1] === young[start + columns - 1]) { rows--; columns-- }
  const isSame = (row, column) => row < rows && column < columns && old[start + row] === young[start + column]
  const common = rows * columns > MAX_COMPARISONS ? null : Array.from({ length: rows + 1 }, () => new Uint16Array(columns + 1))
  for (let row = rows - 1; common && row >= 0; row--) {
    for (let column = columns - 1; column >= 0; column--) {
      common[row][column] = isSame(row, column) ? common[row + 1][column + 1] + 1 : Math.max(common[row + 1][column], common[row][column + 1])
    }
  }
  const pairs = newLines.slice(0, start).map(line => ["span", line])
  for (let row = 0, column = 0; row < rows || column < columns;) {
    if (isSame(row, column)) { row++; pairs.push(["span", newLines[start + column++]]) }
    else if (column === columns || (row < rows && (!common || common[row + 1][column] >= common[row][column + 1]))) pairs.push(["del", oldLines[start + row++]])
    else pairs.push(["ins", newLines[start + column++]])
  }
  return [...pairs, ...newLines.slice(start + columns).map(line => ["span", line])]
}

export class Schemas {
  place = make("div")
  element = Object.assign(section("schemas", "Schemas", [], this.place), { hidden: true })
  /** The version that the viewer chose, for `key` and `value`. */
  wanted = {}
  askedMs = -Infinity

  constructor(topic) { this.topic = topic }

  /** Called each second. */
  draw() { if (performance.now() - this.askedMs > REFRESH_MS) this.#read() }

  async #read() {
    const askedMs = this.askedMs = performance.now(), { answer } = await ask("schemas", { topic: this.topic, ...this.wanted })
    const drawn = JSON.stringify(answer)
    if (askedMs !== this.askedMs || !answer || drawn === this.drawn) return  // the records show a refusal
    this.drawn = drawn
    this.element.hidden = !answer.subjects.length && !answer.problem
    const focused = this.place.contains(document.activeElement) && document.activeElement.name
    this.place.replaceChildren(...answer.problem ? [make("p", { className: "empty warn" }, ...visible(answer.problem))] : answer.subjects.map(each => this.#subject(each)))
    if (focused) this.place.querySelector(`[name=${focused}]`)?.focus()
  }

  #subject({ part, subject, versions, shown, previous }) {
    const lines = linesOf(shown), pairs = compared(previous ? linesOf(previous) : lines, lines), count = name => pairs.filter(([each]) => each === name).length
    const block = make("pre", { tabIndex: 0 }, ...pairs.slice(0, MAX_LINES).map(([name, line]) => make(name, {}, ...visible(line), "\n")))
    const choice = make("select", { name: part, ariaLabel: `Version of ${subject}`, onchange: () => { this.wanted[part] = choice.value; this.#read() } },
      ...versions.toReversed().map(version => make("option", { value: version, selected: version === shown.version }, `version ${version}`)))
    const changes = previous ? `Lines since version ${previous.version}: ${count("ins")} added, ${count("del")} removed.` : "It is the first version."
    return make("article", { className: "topic" }, make("div", { className: "line" }, make("h3", {}, isolated(subject)),
      quiet(`${FORMATS.get(shown.type) ?? "Unknown format"}, id ${shown.id}. ${changes}${pairs.length > MAX_LINES ? " Only the beginning is shown." : ""}`),
      copier(shown.text, block), choice), block)
  }
}
