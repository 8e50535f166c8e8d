// A table that is drawn again each second, without taking away the focus or a selection.

import { arrange, exact, fill, make } from "./elements.js"
import { changed } from "./routes.js"

const ROWS_SHOWN = 250  // until somebody asks for all

/**
 * A column has a `head`, and a `cell` that gives an item's text or elements. Its `kind` is "figure" for numbers, and "wide" if
 * a phone leaves it out. With `sort`, it has that name in the URL, and `by` gives a text to sort up, or a number to sort down.
 */
export class Table {
  rows = new Map()
  body = make("tbody")
  limit = ROWS_SHOWN

  constructor(columns, { key, rowClass = () => "", empty = "", linksToSort = false }) {
    Object.assign(this, { columns, key, rowClass, linksToSort })
    this.heads = columns.map(({ head, kind = "" }) => make("th", { scope: "col", className: kind }, head))
    this.table = make("table", {}, make("thead", {}, make("tr", {}, ...this.heads)), this.body)
    this.empty = make("p", { className: "none" }, empty)
    this.rest = make("button", { type: "button", className: "rest", onclick: () => { this.limit = Infinity; this.draw(this.items) } })
    this.element = make("div", { className: "scroll" }, this.table, this.empty, this.rest)
  }

  /** Sort by the column of this name, or else by that of the `usual` one. */
  sortBy(name, usual) {
    const named = wanted => this.columns.find(({ sort }) => sort && sort === wanted)
    this.sorted = named(name) ?? named(usual)
    this.isNewOrder = true
    if (!this.linksToSort) return
    this.columns.forEach((column, at) => {
      if (!column.sort) return
      const head = this.heads[at]
      if (!head.firstElementChild) head.replaceChildren(make("a", {}, column.head))
      head.firstElementChild.href = changed({ sort: column.sort })
      head.ariaSort = column !== this.sorted ? null : at ? "descending" : "ascending"
    })
  }

  /** Rows keep their places while somebody is about to choose one. */
  #ordered(items) {
    if (!this.sorted) return items
    const isHeld = !this.isNewOrder && this.body.matches(":hover, :focus-within")
    const places = new Map(isHeld ? [...this.rows.keys()].map((key, at) => [key, at]) : [])
    const ranked = items.map(item => ({ item, place: places.get(this.key(item)) ?? places.size, value: this.sorted.by(item) }))
    this.isNewOrder = false
    return ranked.sort((a, b) => a.place - b.place || (typeof a.value === "string" ? a.value.localeCompare(b.value) : b.value - a.value)).map(({ item }) => item)
  }

  draw(items) {
    this.items = items
    this.rows = new Map(this.#ordered(items).slice(0, this.limit).map(item => {
      const key = this.key(item), row = this.rows.get(key) ?? make("tr", {}, ...this.columns.map(({ kind = "" }) => make("td", { className: kind })))
      row.className = this.rowClass(item)
      this.columns.forEach(({ cell }, at) => fill(row.children[at], ...[cell(item)].flat()))
      return [key, row]
    }))
    arrange(this.body, [...this.rows.values()])
    this.table.hidden = !items.length
    this.empty.hidden = items.length > 0
    this.rest.hidden = items.length <= this.limit
    fill(this.rest, `Show all ${exact(items.length)}`)
  }
}

/** A bar that is filled to a share from 0 to 1. */
export function bar(share, className = "") {
  const filled = make("i")
  filled.style.width = `${share > 0 ? Math.max(2, Math.round(100 * share)) : 0}%`
  return make("span", { className: `bar ${className}` }, filled)
}

/** A field that filters a list as one types. It changes the URL, but adds nothing to the history. */
export const filterField = label => make("input", { id: "filter", type: "search", placeholder: label, ariaLabel: label, autocomplete: "off", spellcheck: false,
  oninput: event => location.replace(changed({ filter: event.target.value })) })

/** Show the URL's filter in its field, and return a test for names. */
export function takeFilter(field, filter = "") {
  if (document.activeElement !== field || !filter) field.value = filter  // the URL may be a key behind
  return name => name.toLowerCase().includes(filter.trim().toLowerCase())
}
