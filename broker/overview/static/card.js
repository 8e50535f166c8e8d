// A topic's card: its numbers, a strip of segments for each partition, and the groups that read it.

import { cluster, inFlight, isQueue, totalLag } from "./cluster.js"
import { bounded, fill, make, plural, short, size, spark } from "./elements.js"
import { groupLink, topicLink } from "./routes.js"
import { Strip } from "./strip.js"

const READERS_SHOWN = 5

const number = (value, unit) => make("span", { className: "number" }, make("b", {}, value), ` ${unit}`)

const TROUBLES = [["lost", "bad", "can't be read", "unreadable"], ["lacking", "warn", "with too few copies", "few copies"]]

/** What is wrong with a topic's segments, the worst first: a class, a sentence and a label. */
export function troubles(topic) {
  if (cluster.isFailingOver && cluster.findings[0]?.verdict !== "problem") return []
  return TROUBLES.flatMap(([kind, className, words, label]) => {
    const count = topic.segmentsThatAre(kind)
    return count ? [{ className, text: `${plural(count, "segment")} ${words}`, label }] : []
  })
}

export class Card {
  strips = []
  numbers = make("div", { className: "numbers" })
  partitions = make("div", { className: "partitions" })
  readers = make("ul", { className: "readers" })
  troubles = make("div", { className: "numbers" })

  /** It shows `limit` partitions, until somebody asks for all. */
  constructor(topic, limit, heading = topicLink(topic.name)) {
    Object.assign(this, { topic, limit })
    this.rest = make("button", { type: "button", className: "rest", onclick: () => { this.limit = Infinity; this.draw() } })
    this.element = make("article", { className: "topic" }, make("div", { className: "line" }, make("h3", {}, heading), this.numbers),
      this.partitions, this.rest, make("div", { className: "foot" }, this.readers, this.troubles))
  }

  draw() {
    const { topic, strips } = this
    fill(this.numbers, spark(topic.records.series(true)), number(topic.records.hasRate ? short(topic.records.rate()) : "–", "records/s"),
      number(bounded(topic.entries, topic.lacksEnds, short), topic.entries === 1 && !topic.lacksEnds ? "offset" : "offsets"),
      number(bounded(topic.stored, topic.lacksEnds, size), "in one copy"))
    const shown = Math.min(topic.chains.length, this.limit)
    while (strips.length < shown) {
      strips.push(new Strip(topic, strips.length))
      this.partitions.append(strips.at(-1).row)
    }
    const scale = topic.greatestFullness
    for (const strip of strips) strip.draw(scale)
    this.rest.hidden = shown === topic.chains.length
    fill(this.rest, `Show all ${topic.chains.length} partitions`)
    fill(this.troubles, ...troubles(topic).map(({ className, text }) => make("span", { className: `number ${className}` }, text)))
    this.#drawReaders()
  }

  #drawReaders() {
    const { topic, readers } = this, shown = topic.readers.slice(0, READERS_SHOWN), more = topic.readers.length - shown.length
    while (readers.children.length > shown.length) readers.lastChild.remove()
    shown.forEach(([name, group], at) => {
      const item = readers.children[at] ?? readers.appendChild(make("li", {}, make("span"), " ", make("span", { className: "number" })))
      const lags = topic.lagsOf(group)
      item.className = group.tint
      fill(item.firstChild, groupLink(name))
      fill(item.lastChild, make("b", {}, bounded(totalLag(lags), lags.includes(null), short)),
        ...isQueue(group) ? [" backlog, ", make("b", {}, short(inFlight(group, topic.name))), " in flight"] : [" lag"],
        more && at === shown.length - 1 ? `, and ${plural(more, "more group")}` : "")
    })
  }
}
