// A topic's settings: those that were set for it, those that decide how long it keeps records, and on request the rest.

import { ask } from "./connection.js"
import { duration, fill, isolated, make, quiet, section, size } from "./elements.js"
import { Table } from "./table.js"

const REFRESH_MS = 10_000
const ALWAYS_SHOWN = new Set(["cleanup.policy", "retention.ms", "retention.bytes", "min.insync.replicas", "max.message.bytes"])

/** A duration or a size at a glance, or "". */
function inWords({ name, value }) {
  const number = Number(value)
  if (name === "walrus.mirror" && value) return "only walrusmq copy writes to this topic"
  if (name === "walrus.mirror.fed.ms") return number ? `last fed ${duration(Math.max(0, Date.now() - number) / 1000)} ago` : ""
  if (name.startsWith("retention.") && number === -1) return "no limit"
  if (!Number.isSafeInteger(number) || number < 1000) return ""
  if (name.endsWith(".ms")) return duration(number / 1000)
  return name.endsWith(".bytes") ? size(number) : ""
}

export class Settings {
  settings = []
  showsAll = false
  askedMs = -Infinity
  /** Fulfilled once the first answer is shown. */
  isShown = new Promise(resolve => { this.onShown = resolve })
  table = new Table([
    { head: "setting", cell: setting => setting.name },
    { head: "value", cell: setting => [isolated(setting.value ?? "–"), " ", quiet(inWords(setting))] },
    { head: "from", kind: "wide", cell: setting => setting.isDefault ? quiet("default") : "this topic" },
  ], { key: setting => setting.name, empty: "Asking…" })
  toggle = make("button", { type: "button", className: "onward", onclick: () => this.#toggle() }, "Show all")
  element = section("settings", "Settings", [this.toggle], this.table.element)

  constructor(topic) { this.topic = topic }

  /** Called each second. */
  draw() { if (performance.now() - this.askedMs > REFRESH_MS) this.#read() }

  async #read() {
    this.askedMs = Infinity
    const { answer, refusal } = await ask("settings", { topic: this.topic })
    this.askedMs = performance.now()

    this.settings = answer?.settings ?? []
    fill(this.table.empty, refusal ?? answer.problem ?? "")
    this.#show()
    this.onShown()
  }

  #toggle() {
    this.showsAll = !this.showsAll
    fill(this.toggle, this.showsAll ? "Show fewer" : "Show all")
    this.#show()
  }

  #show() {
    this.toggle.hidden = !this.settings.length
    this.table.draw(this.settings.filter(setting => this.showsAll || !setting.isDefault || ALWAYS_SHOWN.has(setting.name)))
  }
}
