// All groups with their lag, and the transactions that hold readers back.

import { cluster, inFlight, isQueue, lagOf, lagsOf, TINTS, topicsOf, totalLag } from "./cluster.js"
import { commandsAbout } from "./commands.js"
import { bounded, Chart, duration, exact, fill, isolated, make, plural, quiet, section, spark } from "./elements.js"
import { groupLink, topicLink, url } from "./routes.js"
import { filterField, Table, takeFilter } from "./table.js"

const GROUPS_IN_BRIEF = 8
const TOPICS_NAMED = 3

const allGroups = () => [...cluster.groups].map(([name, group]) => ({ name, group, lag: lagOf(group) })).sort((a, b) => a.name.localeCompare(b.name))

/** The sum of some partitions' lags. Without any, nothing says which topics the group reads. */
export const lagText = lags => bounded(totalLag(lags), !lags.length || lags.includes(null))

function whyNoGroups() {
  if (cluster.mayLackGroups || !cluster.hasController) return "Which groups there are can't be known now, since some nodes don't answer."
  return cluster.groups.size ? "No group has that in its name." : "No consumer group has committed anything yet."
}

function topicLinks(names) {
  const more = names.length - TOPICS_NAMED
  return [...names.toSorted().slice(0, TOPICS_NAMED).flatMap((name, at) => [at ? ", " : "", topicLink(name)]), more > 0 ? quiet(` and ${more} more`) : ""]
}

const HEADINGS = { catching_up: ["catching up", ""], steady: ["keeping pace", ""], falling_behind: ["falling behind", "warn"], stuck: ["stuck", "bad"] }

/** Where the lag of a group that is behind is heading. */
export function headingTag({ heading, trends }) {
  if (!heading) return []
  const [label, className] = HEADINGS[heading]
  return [" ", make("span", { className: `tag ${className}`, title: trends.join(" ") }, label)]
}

const groupTable = options => new Table([
  { head: "group", sort: "name", by: ({ name }) => name, cell: ({ name, group }) => [groupLink(name), ...headingTag(group)] },
  { head: "reads", kind: "names wide", cell: ({ group }) => topicLinks(topicsOf(group)) },
  { head: "state", kind: "wide", cell: ({ group }) => group.state },
  { head: "protocol", kind: "wide", cell: ({ group }) => isQueue(group) ? "share (a queue)" : group.protocol },
  { head: "members", kind: "figure", sort: "members", by: ({ group }) => group.members.length, cell: ({ group }) => group.members.length || quiet("none") },
  { head: "last 5 minutes", kind: "figure wide", cell: ({ group }) => spark(group.lag.series(false)) },
  { head: "behind", kind: "figure wide", sort: "behind", by: ({ group }) => group.behindS ?? -1, cell: ({ group, lag }) => lag && group.behindS !== null ? duration(group.behindS) : quiet("–") },
  { head: "lag", kind: "figure", sort: "lag", by: ({ lag }) => lag ?? -1, cell: ({ group }) => [isQueue(group) ? make("span", { className: "flight quiet" }, `${exact(inFlight(group))} in flight`) : "", lagText(lagsOf(group))] },
], { key: ({ name }) => name, ...options })

/** The lag of some groups over the last minutes. */
export class LagChart {
  place = make("div", { id: "lag-chart" })
  chart = new Chart(this.place)
  caption = make("figcaption")
  element = make("figure", { id: "lag", className: "topic" }, this.caption, this.place)

  /** Among many groups, some share a colour. Then the chart chooses its own. A lag that is unknown now has no line. */
  draw(wanted) {
    const names = wanted.filter(name => lagOf(cluster.groups.get(name)) !== null && cluster.groups.get(name).lag.points.length)
    const groups = names.map(name => cluster.groups.get(name)), areDistinct = new Set(groups.map(group => group.tint)).size === groups.length
    this.element.hidden = !names.length
    fill(this.caption, groups.some(isQueue) ? "Records that aren't done" : "Unread records")
    if (names.length) this.chart.draw(groups.map((group, at) => ({ name: names[at], points: group.lag.points, tint: areDistinct ? group.tint : `g${at}` })))
  }
}

const furthestBehind = (groups, count) => groups.toSorted((a, b) => b.lag - a.lag).slice(0, count)

const seconds = ms => `${exact(Math.round(ms / 1000))} s`

/** The transactions that have been open for a while, and commands for the oldest. */
class Transactions {
  table = new Table([
    { head: "transactional id", cell: each => isolated(each.id) },
    { head: "writes to", kind: "names", cell: each => topicLinks(each.topics) },
    { head: "open for", kind: "figure", cell: each => seconds(each.openMs) },
    { head: "times out in", kind: "figure wide", cell: each => each.state === "Ongoing" ? seconds(Math.max(0, each.timeoutMs - each.openMs)) : "ending" },
    { head: "records held back", kind: "figure", cell: each => exact(each.heldBack) },
  ], { key: each => each.id })
  commands = make("div", { className: "empty" })
  element = section("transactions", "Open transactions", [], this.table.element, this.commands)

  draw() {
    const { transactions } = cluster, id = transactions[0]?.id
    this.element.hidden = !transactions.length
    this.table.draw(transactions)
    if (id === undefined || id === this.oldest) return
    this.oldest = id
    this.commands.replaceChildren(make("p", {}, "Committed readers stop where an open transaction begins."), commandsAbout({ transaction: id }))
  }
}

/** The groups on the first view. */
export class GroupsInBrief {
  all = make("a", { className: "onward", href: url("groups") })
  table = groupTable()
  transactions = new Transactions()
  element = make("div", {}, section("groups", "Groups", [this.all], this.table.element), this.transactions.element)

  constructor() { this.table.sortBy("name") }

  draw() {
    const groups = allGroups()
    fill(this.all, groups.length > GROUPS_IN_BRIEF ? `All ${exact(groups.length + cluster.groupsLeftOut)} groups` : "Lag over time")
    if (cluster.mayLackGroups) fill(this.all, "Some may be missing")
    this.all.hidden = !groups.length && !cluster.mayLackGroups
    fill(this.table.empty, whyNoGroups())
    this.table.draw(furthestBehind(groups, GROUPS_IN_BRIEF))
    this.transactions.draw()
  }
}

export class Groups {
  title = "Groups"
  filter = filterField("Filter groups")
  count = quiet()
  chart = new LagChart()
  table = groupTable({ linksToSort: true })
  more = make("p", { className: "quiet note" })
  transactions = new Transactions()
  element = make("div", {}, section("groups", "Groups", [this.count, this.filter], this.chart.element, this.table.element, this.more), this.transactions.element)

  show({ sort, filter }) {
    this.isWanted = takeFilter(this.filter, filter)
    this.table.sortBy(sort, "lag")
  }

  draw() {
    const groups = allGroups().filter(({ name }) => this.isWanted(name))
    fill(this.count, exact(groups.length))
    fill(this.table.empty, whyNoGroups())
    const gap = cluster.mayLackGroups ? "Some groups or transactions may be missing, because their coordinator doesn't answer. " : ""
    fill(this.more, gap + (cluster.groupsLeftOut ? `The page has no room for ${plural(cluster.groupsLeftOut, "more group")}. "${cluster.commands.groups}" shows them all.` : ""))
    this.chart.draw(furthestBehind(groups, TINTS).map(({ name }) => name).sort())
    this.table.draw(groups)
    this.transactions.draw()
  }
}
