// The connections that have written to a topic.

import { cluster } from "./cluster.js"
import { ask } from "./connection.js"
import { duration, exact, fill, isolated, make, plural, quiet, section } from "./elements.js"
import { Table } from "./table.js"

const REFRESH_MS = 10_000

export class Producers {
  table = new Table([
    { head: "client", cell: each => isolated(each.client) },
    { head: "host", cell: each => each.host },
    { head: "user", kind: "wide", cell: each => isolated(each.user) },
    { head: "library", kind: "wide", cell: each => each.library || quiet("unknown") },
    { head: "acks", kind: "figure", cell: each => each.acks < 0 ? "all" : each.acks },
    { head: "idempotent", kind: "wide", cell: each => each.isTransactional ? "transactional" : each.isIdempotent ? "yes" : "no" },
    { head: "connections", kind: "figure wide", cell: each => exact(each.connections) },
    { head: "idle for", kind: "figure wide", cell: each => duration(each.idleMs / 1000) },
  ], { key: each => JSON.stringify([each.client, each.host, each.user, each.library, each.acks, each.isIdempotent, each.isTransactional]), empty: "Asking…" })
  note = make("p", { className: "quiet note" })
  element = section("producers", "Producers", [], this.table.element, this.note)
  askedMs = -Infinity

  constructor(topic) { this.topic = topic }

  /** Called each second. */
  draw() { if (performance.now() - this.askedMs > REFRESH_MS) this.#read() }

  async #read() {
    this.askedMs = Infinity
    const { answer, refusal } = await ask("producers", { topic: this.topic })
    const producers = answer?.producers ?? [], leftOut = (answer?.producerCount ?? 0) - producers.length
    this.askedMs = performance.now()
    fill(this.table.empty, refusal ?? answer.problem ?? `No producer is connected${cluster.away.size ? " to the nodes that answer" : ""}.`)
    fill(this.note, leftOut ? `The page has no room for ${plural(leftOut, "more producer")}, which have been idle the longest.` : "")
    this.table.draw(producers)
  }
}
