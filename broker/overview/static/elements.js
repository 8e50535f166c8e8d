// The page's small parts: elements, numbers, names and line charts.

const CHART = { height: 170, left: 48, top: 10, bottom: 144 }  // in pixels
const COLOURS = 8
const NAME_CHARACTERS = 300  // more than a topic's name can have
const GRAPHEMES = new Intl.Segmenter()

export const $ = id => document.getElementById(id)

/** The class that gives something a node's colour, or that of the object store. */
export const colour = nodeId => nodeId < -1 ? "store" : `n${(Math.max(nodeId, 1) - 1) % COLOURS + 1}`

/** An element with properties, and with children that are elements or text. */
export function make(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties)
  element.append(...children.filter(child => child !== null))
  return element
}

/** An SVG element with attributes and children. */
function shape(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag)
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value)
  element.append(...children)
  return element
}

/** The last place up to `at` where a text can be cut without breaking a character, such as an emoji. */
export const boundary = (text, at) => at < text.length ? GRAPHEMES.segment(text).containing(at)?.index ?? 0 : text.length

/** A name that a user chose. Whatever its length and direction, the text around it stays as it is. */
export const isolated = name => make("bdi", { title: name }, name.length > NAME_CHARACTERS ? `${name.slice(0, boundary(name, NAME_CHARACTERS))}…` : name)

/** Null stands for a number that is unknown. */
export const exact = number => number === null ? "unknown" : number.toLocaleString("en")

/** A number that may lack some parts. Then it is a lower bound, and 0 says nothing. */
export const bounded = (number, isPartial, format = exact) => !isPartial ? format(number) : number ? `${format(number)} or more` : "unknown"

export const plural = (count, word) => `${exact(count)} ${word}${count === 1 ? "" : "s"}`

/** A number that is read at a glance, with three digits at least: 1,234 or 12.3k or 1.23M. */
export function short(number) {
  if (number === null) return "unknown"
  if (number < 9999.5) return Math.round(number).toLocaleString("en")
  let step = 0
  while (number >= 999.5 && step < 4) { number /= 1000; step++ }
  return number.toPrecision(3).replace(/e.*/, "") + " kMGT"[step]
}

/** Bytes, for example 12.3 kB. */
export function size(bytes) {
  let step = 0
  while (bytes >= 999.5 && step < 5) { bytes /= 1000; step++ }
  return `${step && bytes < 99.95 ? bytes.toPrecision(3) : Math.round(bytes)} ${["B", "kB", "MB", "GB", "TB", "PB"][step]}`
}

/** A duration at a glance, for example 45 s, 12 min or 3 h. */
export function duration(seconds) {
  const [unit, length] = [["d", 86_400], ["h", 3600], ["min", 60]].find(([, each]) => seconds >= 2 * each) ?? ["s", 1]
  return `${exact(Math.floor(seconds / length))} ${unit}`
}

/** A tiny chart without axes. */
export function spark(values) {
  const top = 1.2 * Math.max(...values, 1), step = 90 / Math.max(values.length - 1, 11)
  const points = values.map((value, at) => `${(90 - (values.length - 1 - at) * step).toFixed(1)} ${(20 - 20 * value / top).toFixed(1)}`)
  const line = points.length > 2 ? `M${points.join("L")}` : ""
  return shape("svg", { class: "spark", viewBox: "0 0 90 20", "aria-hidden": true },
    shape("path", { class: "area", d: line && `${line}V20H${points[0].split(" ")[0]}Z` }), shape("path", { class: "line", d: line }))
}

const clock = time => new Date(time * 1000).toLocaleTimeString("en-GB")

/** The multiples of the first step that gives no more than `most` of them. */
function ticks(from, to, most, steps) {
  const step = steps.find(each => (to - from) / each <= most) ?? steps.at(-1), first = Math.ceil(from / step)
  return Array.from({ length: Math.floor(to / step) - first + 1 }, (_, at) => (first + at) * step)
}

/** Lines over time. The legend has the values under the pointer, or else the latest. */
export class Chart {
  constructor(place) {
    Object.assign(this, { place, svg: shape("svg", { height: CHART.height, "aria-hidden": true }), legend: make("ul"), pointer: null })
    this.svg.onpointermove = this.svg.onpointerleave = event => {
      this.pointer = event.type === "pointermove" ? event.clientX - this.svg.getBoundingClientRect().left : null
      this.draw(this.lines)
    }
    place.append(this.svg, this.legend)
  }

  /** Each line has a name, a class for its colour, and points of time and value. */
  draw(lines) {
    this.lines = lines
    const { left, top, bottom } = CHART, right = Math.max(this.place.clientWidth - 4, left + 1)
    const all = lines.flatMap(line => line.points), last = Math.max(...all.map(([time]) => time))
    const first = Math.min(last - 60, ...all.map(([time]) => time)), high = Math.max(10, ...all.map(([, value]) => 1.1 * value))
    const x = time => left + (right - left) * (time - first) / (last - first), y = value => bottom - (bottom - top) * value / high
    const wanted = this.pointer === null ? last : first + (last - first) * (this.pointer - left) / (right - left)
    const nearest = points => points.reduce((best, point) => Math.abs(point[0] - wanted) < Math.abs(best[0] - wanted) ? point : best)
    const power = 10 ** Math.floor(Math.log10(high) - 1), [moment] = nearest(all)
    this.svg.replaceChildren(
      ...ticks(0, high, 4, [1, 2, 5, 10, 20, 50].map(each => each * power)).flatMap(value => [
        shape("path", { class: "grid", d: `M${left} ${y(value)}H${right}` }),
        shape("text", { x: left - 8, y: y(value) + 4, "text-anchor": "end" }, short(value))]),
      ...ticks(first, last, (right - left) / 100, [5, 10, 15, 30, 60, 120, 300]).flatMap(time => [
        shape("path", { class: "grid", d: `M${x(time)} ${top}V${bottom}` }),
        shape("text", { x: x(time), y: bottom + 18, "text-anchor": "middle" }, x(time) < right - 28 ? clock(time) : "")]),
      shape("path", { class: "cursor", d: this.pointer === null ? "" : `M${x(moment)} ${top}V${bottom}` }),
      ...lines.flatMap(({ points, tint }) => [
        shape("path", { class: `series ${tint}`, d: `M${points.map(([time, value]) => `${x(time).toFixed(1)} ${y(value).toFixed(1)}`).join("L")}` }),
        shape("circle", { class: tint, r: 3, cx: x(nearest(points)[0]), cy: y(nearest(points)[1]) })]))
    this.legend.replaceChildren(make("li", {}, clock(moment)), ...lines.map(({ name, points, tint }) =>
      make("li", { className: `dot ${tint}` }, isolated(name), " ", make("b", {}, short(nearest(points)[1])))))
  }
}

/** Give a place these children, unless it has equal ones: what is focused or selected then stays. */
export function fill(place, ...children) {
  const nodes = children.filter(child => child !== null && child !== "").map(child => child instanceof Node ? child : new Text(child))
  if (nodes.length !== place.childNodes.length || nodes.some((node, at) => !node.isEqualNode(place.childNodes[at]))) place.replaceChildren(...nodes)
}

/** Make these elements the children of a place, and move as few as possible. */
export function arrange(place, elements) {
  const wanted = new Set(elements)
  for (const child of [...place.children]) if (!wanted.has(child)) child.remove()
  let next = place.firstElementChild
  for (const element of elements) {
    if (element === next) next = next.nextElementSibling
    else place.insertBefore(element, next)
  }
}

export const quiet = (...children) => make("span", { className: "quiet" }, ...children)

/** A part of a view, with its heading and what stands beside that. */
export const section = (id, heading, beside, ...children) =>
  make("section", { id }, make("div", { className: "title" }, make("h2", { tabIndex: -1 }, heading), ...beside), ...children)

/** A button that copies a text. Without https there is no clipboard, except on localhost: then it selects `shown` instead. */
export function copier(text, shown, ...children) {
  const button = make("button", { type: "button", className: "copy" }, ...children)
  button.onclick = async () => {
    const isCopied = await navigator.clipboard?.writeText(text).then(() => true, () => false)
    if (!isCopied) getSelection().selectAllChildren(shown)
    button.classList.toggle("copied", Boolean(isCopied))
  }
  return button
}
