// The page of a node. It shows the view that its URL names. Names and values from the cluster are only ever set as text.
//
//   state    connection (asks the node), cluster (what it has said), routes (the URL), record_page, focus
//   views    home, topics, topic with its records and schemas, groups, group, nodes; health is above all of them
//   parts    card with a strip for each partition, record_form, record_rows with their values, record_words, table, commands, elements
//
// A view has an `element` and a `title`. Its `draw` runs each second, and its `show` gets the URL's parameters.

import { cluster } from "./cluster.js"
import { watch } from "./connection.js"
import { $ } from "./elements.js"
import { keepFocus } from "./focus.js"
import { Group } from "./group.js"
import { Groups } from "./groups.js"
import { drawHealth } from "./health.js"
import { Home } from "./home.js"
import { Nodes } from "./nodes.js"
import { route } from "./routes.js"
import { Topic } from "./topic.js"
import { Topics } from "./topics.js"

const LISTS = new Map([["topics", Topics], ["groups", Groups], ["nodes", Nodes]])
const SINGLES = new Map([["topics", Topic], ["groups", Group]])

let view = null, shownPath = null

function navigate() {
  const { kind, name, parameters } = route(), path = JSON.stringify([kind, name]), isFirst = !view, isOther = path !== shownPath
  if (isOther) {
    view?.close?.()
    view = new ((name !== null && SINGLES.get(kind)) || LISTS.get(kind) || Home)(name)
    shownPath = path
    $("view").replaceChildren(view.element)
    document.body.dataset.lit = ""
    document.title = view.title ? `${view.title} · WalrusMQ` : "WalrusMQ"
    for (const tab of document.querySelectorAll("#bar a")) tab.ariaCurrent = tab.hash === `#/${LISTS.has(kind) ? kind : ""}` ? "page" : null
  }
  view.show?.(parameters)
  draw()
  if (isOther && !isFirst) {
    view.element.querySelector("h2").focus({ preventScroll: true })
    scrollTo(0, history.state?.scrolled ?? 0)
  }
}

function draw() {
  drawHealth()
  view.draw()
}

history.scrollRestoration = "manual"  // the browser would try before the view is there
addEventListener("click", event => event.target.closest("a") && history.replaceState({ ...history.state, scrolled: scrollY }, ""))
addEventListener("hashchange", () => cluster.id && navigate())
keepFocus()
watch(() => view ? draw() : navigate())
