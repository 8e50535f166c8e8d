// The nodes: their table, and the legend of their colours.

import { cluster, holdings } from "./cluster.js"
import { colour, exact, fill, make, section, size } from "./elements.js"
import { Table } from "./table.js"

/** While the pointer or the focus is on a node, only its segments stay lit. */
export function drawLegend(place) {
  fill(place, ...cluster.nodes.map(({ id, state }) => {
    const light = lit => () => { document.body.dataset.lit = lit ? colour(id) : "" }
    return make("li", {}, make("button", { type: "button", className: `${colour(id)} ${state}`, onpointerenter: light(true), onpointerleave: light(false),
      onfocus: light(true), onblur: light(false) }, state === "live" ? `node ${id}` : `node ${id}, ${state}`))
  }))
}

export class Nodes {
  title = "Nodes"
  table = new Table([
    { head: "node", cell: ({ id }) => make("span", { className: `dot ${colour(id)}` }, `node ${id}`) },
    { head: "state", cell: node => [node.state, node.isCatchingUp && "catching up", node.controller && "controller"].filter(Boolean).join(", ") },
    { head: "rack", kind: "wide", cell: node => node.rack ?? "–" },
    { head: "share", kind: "figure wide", cell: ({ share }) => share == null ? "–" : `${Math.round(100 * share)}%` },
    { head: "leads", kind: "figure", cell: node => exact(node.led) },
    { head: "segments", kind: "figure wide", cell: node => exact(node.segments) },
    { head: "holds", kind: "figure wide", cell: node => size(node.bytes) },
    { head: "free disk", kind: "figure", cell: ({ disk }) => disk?.[1] ? `${size(disk[0])} of ${size(disk[1])}` : "–" },
    { head: "connections", kind: "figure wide", cell: node => node.connections ?? "–" },
    { head: "version", kind: "figure wide", cell: node => node.version },
  ], { key: node => node.id, rowClass: ({ state }) => state === "down" || state === "silent" ? "bad" : "" })
  moves = make("p")
  element = section("nodes", "Nodes", [], this.table.element, this.moves)

  draw() {
    const toMove = cluster.nodes.find(node => node.controller)?.toMove
    this.moves.textContent = toMove ? `Balancing, ${toMove}.` : ""
    this.moves.hidden = !toMove
    const held = holdings()
    this.table.draw(cluster.nodes.map(node => ({ ...node, ...held.get(node.id) })))
  }
}
