// One group: its members, its last rebalances, and the lag of each partition. For a queue, the backlog and the records in flight.

import { cluster, inFlight, isQueue, lagAt, lagOf, lagsOf } from "./cluster.js"
import { commandsAbout } from "./commands.js"
import { ask } from "./connection.js"
import { duration, exact, fill, isolated, make, plural, quiet, section } from "./elements.js"
import { headingTag, LagChart, lagText } from "./groups.js"
import { topicLink, url } from "./routes.js"
import { bar, Table } from "./table.js"

const DESCRIBE_MS = 3000  // how often the members are asked for their partitions

/** Sorted numbers, with runs as ranges: 0–3, 7. */
function ranges(numbers) {
  const runs = []
  for (const number of numbers) runs.at(-1)?.[1] === number - 1 ? runs.at(-1)[1]++ : runs.push([number, number])
  return runs.map(([first, last]) => first === last ? first : `${first}–${last}`).join(", ")
}

const orDash = number => number === undefined ? quiet("–") : exact(number)

/** The members of a queue share its partitions, so they have no lag of their own. */
const memberTable = isShared => new Table([
  { head: "client", cell: member => isolated(member.client) },
  { head: "host", kind: "wide", cell: member => member.host },
  { head: "member id", kind: "wide quiet", cell: member => isolated(member.instance ?? member.id) },
  { head: "partitions", kind: "names", cell: ({ partitions }) => Object.entries(partitions).map(([topic, indexes]) => `${topic} ${ranges(indexes)}`).join("; ") || quiet("none") },
  ...isShared ? [] : [{ head: "lag", kind: "figure", cell: member => member.rows.length ? lagText(member.rows.map(row => row.lag ?? null)) : "0" }],
], { key: member => member.id })

const partitionTable = isShared => new Table([
  { head: "topic", sort: "name", by: row => row.topic, cell: row => topicLink(row.topic) },
  { head: "partition", kind: "figure", cell: row => row.index },
  { head: "read by", kind: "wide", cell: ({ members, isDropped }) => isDropped ? quiet("not subscribed")
    : members.length > 1 ? plural(members.length, "member") : members.length ? isolated(members[0].client) : quiet("nobody") },
  { head: isShared ? "oldest not done" : "next offset", kind: isShared ? "figure wide" : "figure", cell: ({ topic, index, offset }) => offset === undefined ? quiet("–")
    : make("a", { href: url("topics", topic, { partition: index, offset, order: "oldest" }), title: "Show the records from there on" }, exact(offset)) },
  { head: "end", kind: "figure wide", cell: row => orDash(row.end) },
  ...isShared ? [{ head: "in flight", kind: "figure", cell: row => orDash(row.inFlight) }] : [],
  { head: "", kind: "figure wide", cell: row => bar(row.share, row.tint) },
  { head: isShared ? "backlog" : "lag", kind: "figure", sort: "lag", by: row => row.lag ?? -1, cell: row => orDash(row.lag) },
], { key: row => `${row.index}/${row.topic}`, empty: "It has no offsets yet.", linksToSort: true })

const rebalanceTable = () => new Table([
  { head: "when", cell: each => new Date(each.timeMs).toLocaleString() },
  { head: "client", cell: each => each.client === null ? quiet("–") : isolated(each.client) },
  { head: "host", kind: "wide", cell: each => each.host },
  { head: "what happened", kind: "names", cell: each => isolated(each.reason) },
  { head: "members", kind: "figure wide", cell: each => exact(each.members) },
], { key: each => each.at, empty: "Its coordinator remembers none." })

const summaryOf = group => [group.state, plural(group.members.length, "member"), ...isQueue(group)
  ? ["a queue", `backlog ${lagText(lagsOf(group))}`, `${exact(inFlight(group))} of them in flight`] : [`${group.protocol} protocol`, `lag ${lagText(lagsOf(group))}`,
    ...lagOf(group) && group.behindS !== null ? [`${duration(group.behindS)} behind`] : []]].join(" · ")

export class Group {
  /** The last answer of /members. */
  described = null
  askedMs = -Infinity
  summary = quiet()
  trends = make("p", { className: "note" })
  chart = new LagChart()
  note = make("p", { className: "warn note" })
  missing = make("p", { className: "empty" }, "There is no such group at the moment, or you may not see it. A group is missing while it has no coordinator.")

  rebalances = rebalanceTable()
  parts = make("div")

  constructor(name) {
    this.name = this.title = name
    this.element = make("div", {}, section("group", isolated(name), [this.summary], this.missing, this.trends, this.chart.element), this.parts)
  }

  /** The columns depend on the kind of group. */
  #build(isShared) {
    Object.assign(this, { isShared, members: memberTable(isShared), partitions: partitionTable(isShared) })
    this.partitions.sortBy(this.sort, "name")
    this.parts.replaceChildren(section("partitions", "Partitions", [], this.partitions.element), section("members", "Members", [], this.note, this.members.element),
      section("rebalances", "Last rebalances", [], this.rebalances.element),
      section("commands", "In a terminal", [], make("div", { className: "empty" }, commandsAbout({ [isShared ? "queue" : "group"]: this.name }))))
  }

  show({ sort }) {
    this.sort = sort
    this.partitions?.sortBy(sort, "name")
  }

  close() { this.isClosed = true }

  draw() {
    const group = cluster.groups.get(this.name)
    this.missing.hidden = Boolean(group)
    this.parts.hidden = !group
    this.chart.draw(group ? [this.name] : [])
    fill(this.summary, group ? summaryOf(group) : "", ...headingTag(group ?? {}))
    fill(this.trends, group?.trends.join(" ") ?? "")
    this.trends.hidden = !group?.trends.length
    if (!group) return
    if (this.isShared !== isQueue(group)) this.#build(isQueue(group))
    if (performance.now() - this.askedMs > DESCRIBE_MS) this.#describe()
    const present = group.members.length ? this.described : null
    const members = (present?.members ?? []).map(member => ({ ...member, rows: [] })), leftOut = (present?.memberCount ?? 0) - members.length
    const rows = this.#partitionsOf(group, members), most = rows.reduce((lag, row) => Math.max(lag, row.lag ?? 0), 1)
    this.partitions.draw(rows.map(row => ({ ...row, share: (row.lag ?? 0) / most, tint: group.tint })))
    fill(this.members.empty, group.members.length ? "Asking…" : "Nobody is reading.")
    fill(this.note, this.refusal ?? (leftOut ? `The page has no room for ${plural(leftOut, "more member")}.` : ""))
    this.members.draw(members)
    this.rebalances.draw((this.described?.rebalances ?? []).map((each, at) => ({ ...each, at })).reverse())
  }

  async #describe() {
    this.askedMs = Infinity
    const { answer = null, refusal } = await ask("members", { group: this.name })
    Object.assign(this, { described: answer, refusal, askedMs: performance.now() })
    if (!this.isClosed) this.draw()
  }

  /** Each partition of the group's topics. */
  #partitionsOf(group, members) {
    const rows = new Map()
    const rowOf = (topic, index) => {
      const key = `${index}/${topic}`, chain = cluster.topics.get(topic)?.chains[index]
      return rows.get(key) ?? rows.set(key, { topic, index, chain, end: chain?.hasLeader ? chain.open[3] : undefined, members: [] }).get(key)
    }
    for (const [topic, columns] of group.committed) {
      const [indexes, offsets, , held] = columns
      indexes.forEach((index, at) => {
        const row = rowOf(topic, index)
        Object.assign(row, { offset: offsets[at] ?? undefined, inFlight: held?.[at], lag: lagAt(columns, at, row.chain), isDropped: group.dropped.includes(topic) })
      })
    }
    for (const member of members) {
      for (const [topic, indexes] of Object.entries(member.partitions)) member.rows.push(...indexes.map(index => rowOf(topic, index)))
      for (const row of member.rows) row.members.push(member)
    }
    return [...rows.values()].sort((a, b) => a.topic.localeCompare(b.topic) || a.index - b.index)
  }
}
