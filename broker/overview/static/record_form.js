// The form above a topic's records. It only changes the URL: that says what is read.

import { make } from "./elements.js"
import { changed } from "./routes.js"

export const MAX_PARTITIONS = 256  // that the node reads together
const MAX_SEARCH_CHARACTERS = 200

/** Parameters that end following, and leave the place to the caller. */
export const NOWHERE = { before: "", after: "", offset: "", time: "", from: "", follow: "", open: "", topicId: "" }

const options = pairs => pairs.map(([value, text]) => make("option", { value }, text))
const labelled = (text, ...fields) => make("label", {}, make("span", {}, text), ...fields)

export class RecordForm {
  partition = make("select", { name: "partition", onchange: () => this.#submit() })
  start = make("select", { name: "start", onchange: () => this.#offer() || this.#submit() },
    ...options([["newest", "the newest"], ["oldest", "the oldest"], ["offset", "an offset"], ["time", "a time"]]))
  offset = make("input", { name: "offset", inputMode: "numeric", pattern: "[0-9][0-9,]*", title: "A whole number", ariaLabel: "Offset", size: 10, required: true })
  time = make("input", { name: "time", type: "datetime-local", step: 1, min: "1970-01-02T00:00", ariaLabel: "Time", required: true })
  find = make("input", { name: "find", type: "search", placeholder: "Text to find", ariaLabel: "Text to find", maxLength: MAX_SEARCH_CHARACTERS, spellcheck: false })
  place = make("select", { name: "in" }, ...options([["", "all parts"], ["key", "keys"], ["value", "values"], ["headers", "headers"]]))
  element = make("form", { autocomplete: "off", onsubmit: event => { event.preventDefault(); this.#submit() } },
    labelled("Partition", this.partition), labelled("From", this.start), this.offset, this.time, this.find, labelled("in", this.place),
    make("button", { className: "action" }, "Show"))

  /** `again` is called if the form asks for what is already shown. */
  constructor(again) { this.again = again }

  show(parameters) {
    const { partition = "", offset, time, from, order, find = "" } = parameters
    Object.assign(this, { parameters, count: null })
    this.offerPartitions(this.partitions ?? 0, partition)
    this.start.value = offset ? "offset" : time ? "time" : from === "oldest" || order === "oldest" ? "oldest" : "newest"
    this.offset.value = offset ?? ""
    const date = new Date(time ? Number(time) : Date.now() - 3_600_000)
    this.time.value = isNaN(date) ? "" : date.toLocaleString("sv").replace(" ", "T")
    this.find.value = find
    this.place.value = parameters.in ?? ""
    this.#offer()
  }

  offerPartitions(count, chosen = this.partition.value) {
    if (count === this.count) return
    this.count = this.partitions = count
    const ranges = Array.from({ length: Math.max(1, Math.ceil(count / MAX_PARTITIONS)) }, (_, at) => [at * MAX_PARTITIONS, Math.min(count, (at + 1) * MAX_PARTITIONS) - 1])
    const pairs = [...ranges.map(([first, last]) => [first ? `${first}-${last}` : "", ranges.length > 1 ? `${first} to ${last}` : "all"]),
      ...Array.from({ length: count }, (_, index) => [String(index), String(index)])]
    this.partition.replaceChildren(...options(pairs.some(([value]) => value === chosen) ? pairs : [...pairs, [chosen, chosen]]))
    this.partition.value = chosen
  }

  /** Show the field that the chosen start needs. False if it needs none. */
  #offer() {
    for (const field of [this.offset, this.time]) field.hidden = field.disabled = field.name !== this.start.value
    return !this.offset.hidden || !this.time.hidden
  }

  #submit() {
    if (!this.element.reportValidity()) return
    const start = this.start.value, find = this.find.value.trim()
    const place = { newest: { follow: this.parameters.follow }, oldest: { from: "oldest" }, offset: { offset: this.offset.value.replaceAll(",", "") },
      time: { time: new Date(this.time.value).getTime() } }[start]
    const target = changed({ ...NOWHERE, ...place, order: start === "newest" ? "" : "oldest", partition: this.partition.value, find, in: find && this.place.value }, this.parameters)
    if (target === location.hash) this.again()
    else location.hash = target
  }
}
