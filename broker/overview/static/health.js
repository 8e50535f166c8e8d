// The top of every view: the cluster's health, and its totals.

import { cluster, holdings, STORE, sum } from "/cluster.js"
import { $, fill, isolated, make, plural, short, size } from "/elements.js"

/** Text in which commands stand between backticks. */
const withCode = text => text.split(/`(walrusmq [\w -]+)`/).map((part, at) => at % 2 ? make("code", {}, part) : part)

/** Show lines of class and text at the top. */
export function showHealth(lines) {
  document.title = (lines[0][0] === "bad" ? "(!) " : "") + document.title.replace(/^\(!\) /, "")
  const told = lines.map(([, text]) => text).join("\n")
  if ($("health").dataset.told === told) return  // a screen reader reads it again only if it has changed
  $("health").dataset.told = told
  $("health").replaceChildren(...lines.map(([className, text]) => {
    const [, kind, name, rest] = text.match(/^(Group )(.*)( is [\w ]+ behind in .*)$/s) ?? text.match(/^(Transaction )(.*)( has been open for .*)$/s) ?? []
    return make("p", { className }, ...rest ? [kind, isolated(name), rest] : withCode(text))
  }))
}

export function drawHealth() {
  const { problems, warnings, nodes, topics, partitions } = cluster
  const live = nodes.filter(node => node.state === "live" || node.state === "draining").length
  const well = `${warnings.length ? "Serving clients" : "All is well"}: ${plural(live, "node")}${partitions ? `, ${plural(partitions, "partition")}` : ""}.`
  const lines = [...problems.map(text => ["bad", text]), ...warnings.map(text => ["warn", text])]
  if (!problems.length) lines.unshift(cluster.isFailingOver ? ["", "Waiting for a failover…"] : ["good", well])
  showHealth(lines)
  fill($("where"), `node ${cluster.node} of cluster ${cluster.id}`)
  const records = sum([...topics.values()].map(topic => topic.records.rate()))
  const known = text => cluster.received.hasRate ? text : "–"
  const totals = { "records/s": known(short(records)), received: known(`${size(cluster.received.rate())}/s`), sent: known(`${size(cluster.sent.rate())}/s`),
    stored: size(sum([...topics.values()].map(topic => topic.stored))) }
  const inStore = holdings().get(STORE)
  if (inStore.bytes) totals["in the object store"] = size(inStore.bytes)
  if (cluster.unstored) totals["oldest unstored record"] = cluster.unstored
  if (cluster.repairs.size) totals.repair = `${size(cluster.repaired.rate())}/s`
  $("totals").replaceChildren(...Object.entries(totals).map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value))))
}
