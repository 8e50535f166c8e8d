// One topic: its segments, its settings, its records, its schemas, its producers, and commands for it.

import { Card } from "./card.js"
import { cluster } from "./cluster.js"
import { commandsAbout } from "./commands.js"
import { fill, make, plural, quiet, section } from "./elements.js"
import { drawLegend } from "./nodes.js"
import { Producers } from "./producers.js"
import { Records } from "./records.js"
import { Schemas } from "./schemas.js"
import { Settings } from "./settings.js"
import { drawFacts, facts } from "./strip.js"

const PARTITIONS_SHOWN = 8

function whyMissing() {
  if (cluster.topicsLeftOut) return "The page has no segments of this topic."
  if (!cluster.hasController) return "Whether this topic exists can't be known now, since this node reaches no controller."
  return "There is no such topic, or you may not see it."
}

export class Topic {
  legend = make("ul", { id: "legend" })
  place = make("div", { className: "halves" })
  facts = facts()

  constructor(name) {
    this.name = this.title = name
    this.producers = new Producers(name)
    this.schemas = new Schemas(name)
    this.settings = new Settings(name)
    this.records = new Records(name, this.settings.isShown)
    this.element = make("div", {}, section("segments", make("bdi", {}, name), [this.legend], this.place, this.facts),
      this.settings.element, this.records.element, this.schemas.element, this.producers.element,
      section("commands", "In a terminal", [], make("div", { className: "empty" }, commandsAbout({ topic: name }))))
  }

  show(parameters) { this.records.show(parameters) }

  close() { this.records.close() }

  draw() {
    const topic = cluster.topics.get(this.name)
    if (topic && this.card?.topic !== topic) {
      this.count = quiet()
      this.card = new Card(topic, PARTITIONS_SHOWN, this.count)
      this.place.replaceChildren(this.card.element)
    }
    this.facts.hidden = !topic
    if (topic) {
      fill(this.count, plural(topic.partitions, "partition"))
      this.card.draw()
    } else {
      fill(this.place, make("p", { className: "empty" }, whyMissing()))
    }
    drawLegend(this.legend)
    drawFacts(this.facts)
    this.records.draw()
    this.producers.element.hidden = !topic && !cluster.topicsLeftOut
    this.settings.element.hidden = this.producers.element.hidden
    if (topic || cluster.topicsLeftOut) for (const part of [this.schemas, this.producers, this.settings]) part.draw()
  }
}
