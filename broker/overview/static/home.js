// The first view: the segments of the busiest topics, a line for the next ones, and the groups and nodes.

import { Card } from "./card.js"
import { cluster } from "./cluster.js"
import { command } from "./commands.js"
import { arrange, exact, fill, make, section } from "./elements.js"
import { GroupsInBrief } from "./groups.js"
import { drawLegend, Nodes } from "./nodes.js"
import { url } from "./routes.js"
import { drawFacts, facts } from "./strip.js"
import { allTopics, noTopics, topicTable } from "./topics.js"

const FEW_TOPICS = 6        // these all get a card
const MOST_CARDS = 4        // among more topics, for the busiest
const QUIET_CARDS = 2       // for the largest, while none is busy
const LINES = 6
const PARTITIONS_SHOWN = 8
const BUSY_SECONDS = 60
const LEAD = 2              // how much busier a topic must be to take another's card

export class Home {
  cards = new Map()
  legend = make("ul", { id: "legend" })
  facts = facts()
  grid = make("div", { id: "cards" })
  invitation = make("p")
  welcome = make("div", { className: "empty" })
  all = make("a", { className: "onward", href: url("topics") })
  table = topicTable()
  others = section("topics", "Other topics", [this.all], this.table.element)
  parts = [new GroupsInBrief(), new Nodes()]
  element = make("div", {}, section("segments", "Segments", [this.legend], this.facts, this.grid, this.welcome), this.others, ...this.parts.map(part => part.element))

  draw() {
    const topics = allTopics().filter(topic => !topic.internal)
    const ranked = topics.map(topic => ({ topic, busy: topic.records.rate(BUSY_SECONDS) * (this.cards.has(topic) ? LEAD : 1), stored: topic.stored }))
      .sort((a, b) => b.busy - a.busy || b.stored - a.stored).map(({ topic }) => topic)
    const busy = ranked.filter(topic => topic.records.rate(BUSY_SECONDS)).length
    const chosen = new Set(topics.length <= FEW_TOPICS ? topics : ranked.slice(0, Math.min(MOST_CARDS, busy || QUIET_CARDS)))
    this.cards = new Map(topics.filter(topic => chosen.has(topic)).map(topic => [topic, this.cards.get(topic) ?? new Card(topic, PARTITIONS_SHOWN)]))
    arrange(this.grid, [...this.cards.values()].map(card => card.element))
    for (const card of this.cards.values()) card.draw()
    drawLegend(this.legend)
    drawFacts(this.facts)

    this.others.hidden = topics.length <= FEW_TOPICS
    fill(this.all, `All ${exact(topics.length + cluster.topicsLeftOut)} topics`)
    this.table.draw(ranked.filter(topic => !chosen.has(topic)).slice(0, LINES))

    this.facts.hidden = !topics.length
    this.welcome.hidden = topics.length > 0
    if (!topics.length) {
      this.greeting ??= command("", cluster.commands.greet)
      fill(this.invitation, `${noTopics()} Point a Kafka client at ${cluster.bootstrap}, or send a record from a terminal:`)
      arrange(this.welcome, [this.invitation, this.greeting])
    }
    for (const part of this.parts) part.draw()
  }
}
