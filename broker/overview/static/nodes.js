// The nodes: their table, and the legend of their colours.

import { cluster, holdings } from "/cluster.js"
import { colour, exact, fill, make, section, size } from "/elements.js"
import { Table } from "/table.js"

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
    { head: "leads", kind: "figure", cell: node => exact(node.led) },
    { head: "segments", kind: "figure wide", cell: node => exact(node.segments) },
    { head: "holds", kind: "figure wide", cell: node => size(node.bytes) },
    { head: "free disk", kind: "figure", cell: ({ disk }) => disk?.[1] ? `${size(disk[0])} of ${size(disk[1])}` : "–" },
    { head: "connections", kind: "figure wide", cell: node => node.connections ?? "–" },
    { head: "version", kind: "figure wide", cell: node => node.version },
  ], { key: node => node.id, rowClass: ({ state }) => state === "down" || state === "silent" ? "bad" : "" })
  element = section("nodes", "Nodes", [], this.table.element)

  draw() {
    const held = holdings()
    this.table.draw(cluster.nodes.map(node => ({ ...node, ...held.get(node.id) })))
  }
}
