// The top of every view: the cluster's health, and its totals.

import { cluster, sum } from "./cluster.js"
import { $, arrange, bounded, fill, make, plural, short, size } from "./elements.js"
import { route } from "./routes.js"

const CLASSES = { problem: "bad", warning: "warn" }

/** Advice in which commands stand between backticks. */
const withCode = text => text.split(/`(walrusmq [^`]+)`/).map((part, at) => at % 2 ? make("code", {}, part) : part)

const IS_PHONE = matchMedia("(max-width: 700px)").matches
let wantsFolded = null

/** Warnings would fill a phone's screen, or push a topic's records off it. The top line and problems are never folded. */
function drawFold() {
  const { kind, name } = route(), isFolded = wantsFolded ?? (IS_PHONE || (kind === "topics" && name !== null))
  const count = $("health").querySelectorAll("p + :is(.warn, .remark)").length
  $("health").classList.toggle("folded", isFolded)

  const button = $("fold")
  button.hidden = !count
  button.setAttribute("aria-expanded", String(!isFolded))
  button.onclick = () => { wantsFolded = !isFolded; drawFold() }
  fill(button, `${isFolded ? "Show" : "Hide"} ${plural(count, "finding")}`)
}

const others = make("p")

/** Show lines at the top, and these elements below them. Each line has a class, a text, and perhaps advice. */
function showHealth(lines, ...below) {
  document.title = (lines[0][0] === "bad" ? "(!) " : "") + document.title.replace(/^\(!\) /, "")

  // Only what has changed is replaced, so that a selected command stays selected, and a screen reader doesn't repeat itself.
  const shown = $("health").children
  const paragraphs = lines.map(([className, text, advice = ""], at) => {
    const line = shown[at]?.advice === advice ? shown[at] : make("p", { advice }, make("span"), " ", make("span", { className: "advice" }, ...withCode(advice)))
    line.className = className
    fill(line.firstChild, text)
    return line
  })
  arrange($("health"), [...paragraphs, ...below])
  drawFold()
}

/** Say why the page isn't live, and link to the same view on the other nodes. */
export function showLoss(why) {
  const links = cluster.nodes.filter(node => node.page && node.id !== cluster.node)
    .map(node => make("a", { href: `${location.protocol}//${node.page}/${location.hash}` }, `node ${node.id} at ${node.page}`))
  fill(others, "Try ", ...links.flatMap((link, at) => [at ? " or " : "", link]), ".")
  showHealth([["bad", why]], ...links.length ? [others] : [])
}

/** The top line of a cluster without problems. */
function summary() {
  const { nodes, partitions } = cluster
  const findings = cluster.findings.filter(finding => !finding.isRemark)
  if (cluster.isFailingOver) return [findings.length ? "warn" : "", "Waiting for a failover…"]

  const live = nodes.filter(node => node.state === "live" || node.state === "draining").length
  const extent = plural(live, "node") + (partitions ? `, ${plural(partitions, "partition")}` : "")
  if (!findings.length) return ["good", `All is well: ${extent}.`]
  return ["warn", `Serving clients (${extent}), with ${plural(findings.length, "warning")}.`]
}

export function drawHealth() {
  const { findings } = cluster, topics = [...cluster.topics.values()].filter(topic => !topic.internal)
  const lines = findings.map(({ verdict, what, advice, isRemark }) => [isRemark ? "remark" : CLASSES[verdict], what, advice])
  if (findings[0]?.verdict !== "problem") lines.unshift(summary())
  showHealth(lines)

  fill($("where"), `node ${cluster.node} of cluster ${cluster.id}`)
  const records = sum(topics.map(topic => topic.records.rate()))
  const known = text => cluster.received.hasRate ? text : "–"
  const totals = { "records/s": known(short(records)), received: known(`${size(cluster.received.rate())}/s`), sent: known(`${size(cluster.sent.rate())}/s`),
    "stored, one copy": bounded(sum(topics.map(topic => topic.stored)), topics.some(topic => topic.lacksEnds), size) }
  const inStore = sum(topics.map(topic => topic.inStore))
  if (inStore) totals["in the object store"] = size(inStore)
  if (cluster.unstored) totals["oldest unstored record"] = cluster.unstored
  if (cluster.repairs.size) totals.repair = `${size(cluster.repaired.rate())}/s`
  $("totals").replaceChildren(...Object.entries(totals).map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value))))
}
