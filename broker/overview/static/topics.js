// All topics, with one line for each.

import { troubles } from "./card.js"
import { cluster } from "./cluster.js"
import { bounded, exact, fill, make, plural, quiet, section, short, size, spark } from "./elements.js"
import { topicLink } from "./routes.js"
import { filterField, Table, takeFilter } from "./table.js"

const orDash = (value, format) => value > 0 ? format(value) : quiet("–")

const amount = (topic, value, format) => topic.lacksEnds ? bounded(value, true, format) : orDash(value, format)

const slowestLag = topic => topic.lag < 0 ? quiet("–") : bounded(topic.lag, topic.readers.some(([, group]) => topic.lagsOf(group).includes(null)), short)

export const noTopics = () => cluster.hasController ? "No topics yet." : "Whether there are topics can't be known now, since this node reaches no controller."

const worstTrouble = topic => troubles(topic).slice(0, 1).flatMap(({ className, text, label }) => [" ", make("span", { className: `tag ${className}`, title: text }, label)])

function mirrorTag({ name }) {
  if (!cluster.mirrors.has(name)) return []
  const [className, label] = cluster.mirrors.get(name) ? ["tag", "mirror"] : ["tag warn", "mirror, not fed"]
  return [" ", make("span", { className, title: "Only walrusmq copy writes to this topic." }, label)]
}

/** Equal rows stay in this order: by name, and the cluster's own topics last. */
export const allTopics = () => [...cluster.topics.values()].sort((a, b) => a.internal - b.internal || a.name.localeCompare(b.name))

export const topicTable = options => new Table([
  { head: "topic", sort: "name", by: topic => topic.name, cell: topic => [topicLink(topic.name), ...mirrorTag(topic), ...worstTrouble(topic)] },
  { head: "", kind: "figure wide", cell: topic => topic.total.records ? spark(topic.records.series(true)) : "" },
  { head: "records/s", kind: "figure", sort: "traffic", by: topic => topic.records.rate(), cell: topic => orDash(topic.records.rate(), rate => rate < 1 ? "<1" : short(rate)) },
  { head: "bytes/s", kind: "figure wide", cell: topic => orDash(topic.bytes.rate(), size) },
  { head: "partitions", kind: "figure wide", sort: "partitions", by: topic => topic.partitions, cell: topic => exact(topic.partitions) },
  { head: "offsets", kind: "figure wide", sort: "offsets", by: topic => topic.entries, cell: topic => amount(topic, topic.entries, short) },
  { head: "stored, one copy", kind: "figure", sort: "size", by: topic => topic.stored, cell: topic => amount(topic, topic.stored, size) },
  { head: "lag", kind: "figure", sort: "lag", by: topic => topic.lag, cell: slowestLag },
], { key: topic => topic.name, ...options })

export class Topics {
  title = "Topics"
  filter = filterField("Filter topics")
  count = quiet()
  table = topicTable({ linksToSort: true })
  more = make("p", { className: "quiet note" })
  element = section("topics", "Topics", [this.count, this.filter], this.table.element, this.more)

  show({ sort, filter }) {
    this.isWanted = takeFilter(this.filter, filter)
    this.isFiltered = Boolean(filter?.trim())
    this.table.sortBy(sort, "name")
  }

  draw() {
    const all = allTopics().filter(topic => this.isFiltered || !topic.internal), shown = all.filter(topic => this.isWanted(topic.name))
    fill(this.count, exact(shown.length))
    fill(this.table.empty, this.isFiltered ? "No topic has that in its name." : noTopics())
    fill(this.more, cluster.topicsLeftOut ? `The page has no room for ${plural(cluster.topicsLeftOut, "more topic")}. "${cluster.commands.topics}" shows them all.` : "")
    this.table.draw(shown)
  }
}
