// The table of records. A row opens to show its whole record.

import { ask } from "./connection.js"
import { arrange, exact, make, plural, quiet } from "./elements.js"
import { url } from "./routes.js"
import { inFull, inLine, moment, ofHeader } from "./values.js"

const ZONE = new Intl.DateTimeFormat("en", { timeZoneName: "short" }).formatToParts().find(part => part.type === "timeZoneName").value
const COLUMNS = [["offset", "offset"], ["part", "partition"], ["time", `time (${ZONE})`], ["key", "key"], ["value", "value"], ["headers", "headers"]]

const isCut = ({ key, value, headers, headerCount }) => headers.length < headerCount || [key, value, ...headers.flat()].some(data => data?.isCut || data?.decoded?.isCut)

/** A null value deletes its key from a compacted topic. */
const nullValue = record => record.key ? "null (tombstone)" : "null"

class Row {
  details = null

  /** `finds` has the text to mark in each part of a record. */
  constructor({ topic, topicId }, record, finds, onToggle) {
    Object.assign(this, { topic, topicId, record, finds, onToggle })
    const { offset, partition, time, key, value, headers } = record
    this.link = url("topics", topic, { partition, offset, order: "oldest", open: 1, topicId })
    this.opener = make("button", { type: "button", ariaExpanded: "false", ariaLabel: `Offset ${offset} of partition ${partition}` }, exact(offset))
    const cells = [[this.opener], [String(partition)], [moment(time)], key ? inLine(key, finds.key) : [quiet("–")], inLine(value, finds.value, nullValue(record)),
      headers.flatMap(([name, data], at) => [at ? ", " : "", ...inLine(name, finds.headers), "=", ...inLine(data, finds.headers)])]
    this.element = make("tr", { className: "record", onclick: event => { if (event.target === this.opener || getSelection().isCollapsed) this.toggle() } },
      ...cells.map((children, at) => make("td", { className: COLUMNS[at][0] }, ...children)))
  }

  close() {
    this.details = null
    this.opener.ariaExpanded = "false"
  }

  async toggle() {
    const { topic, record: { partition, offset } } = this, cell = make("td", { colSpan: COLUMNS.length })
    this.details = this.details ? null : make("tr", { className: "details" }, cell)
    this.opener.ariaExpanded = String(Boolean(this.details))
    this.toggledMs = performance.now()
    this.onToggle()
    if (!this.details) return
    cell.append(this.#described(this.record))
    if (!isCut(this.record)) return
    const { answer, refusal } = await ask("browse", { topic, partition, offset, whole: 1, decode: 1 })
    const whole = answer?.topicId === this.topicId && answer.records.find(each => each.offset === offset)
    if (whole) cell.replaceChildren(this.#described(whole))
    else cell.prepend(make("p", { className: "warn" }, `The rest can't be shown. ${refusal ?? answer.problems[0] ?? "The record has been deleted."}`))
  }

  #described(record) {
    const { key, value, headers, headerCount } = record, { finds } = this
    const entry = (name, ...children) => [make("dt", {}, name), make("dd", {}, ...children)]
    const listed = headers.map(([name, data]) => make("div", { className: "header" },
      make("span", { className: "name" }, ...ofHeader(name, finds.headers)), make("div", {}, ...ofHeader(data, finds.headers))))
    return make("dl", {}, ...entry("key", ...ofHeader(key, finds.key)),
      ...headerCount ? entry("headers", ...listed, headerCount > headers.length ? quiet(`and ${plural(headerCount - headers.length, "more header")}`) : null) : [],
      ...entry("value", ...inFull(value, finds.value, nullValue(record))),
      ...entry("", make("a", { href: this.link }, "Link to this record, and those after it")))
  }
}

export class RecordRows {
  rows = new Map()
  body = make("tbody")
  element = make("table", {}, make("thead", {}, make("tr", {}, ...COLUMNS.map(([className, head]) => make("th", { scope: "col", className }, head)))), this.body)

  constructor(topic, onToggle) { Object.assign(this, { topic, onToggle }) }

  /** Of the open rows. */
  get lastOpened() { return [...this.rows.values()].filter(row => row.details).sort((a, b) => a.toggledMs - b.toggledMs).at(-1) }

  get hasOpenRow() { return Boolean(this.lastOpened) }

  /** This doesn't call `onToggle`. */
  closeAll() {
    for (const row of this.rows.values()) row.close()
    this.#arrange()
  }

  /** Show these records. With `isNews`, those that weren't there light up. */
  draw(records, { find = "", in: place, topicId }, isNews) {
    const finds = Object.fromEntries(["key", "value", "headers"].map(part => [part, !place || place === "all" || place === part ? find : ""]))
    this.rows = new Map(records.map(record => {
      // A record may be decoded only later, once the registry answers.
      const key = [record.partition, record.offset, record.key?.decoded?.type, record.value?.decoded?.type].join(), known = this.rows.get(key)
      const row = known ?? new Row({ topic: this.topic, topicId }, record, finds, () => { this.#arrange(); this.onToggle() })
      if (!known && isNews) row.element.classList.add("new")
      return [key, row]
    }))
    this.element.hidden = !records.length
    this.element.classList.toggle("bare", !records.some(record => record.headerCount))
    this.#arrange()
  }

  #arrange() {
    arrange(this.body, [...this.rows.values()].flatMap(row => row.details ? [row.element, row.details] : [row.element]))
  }
}
