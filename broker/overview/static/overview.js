// The page of a node: it draws what /live sends. Names and values from the cluster are only ever set as text.

import { cluster, lagOf, remember, sum, takeChange, takePicture } from "/cluster.js"
import { Chart, command, drawSpark, isolated, make, plural, short, size, spark } from "/elements.js"

const PARTITIONS_SHOWN = 12   // of each topic, until somebody asks for all
const TOPICS_SHOWN = 30
const RETRY_MS = 2000
const COLOURS = 8
const SILENCE_MS = 15_000     // a node sends something each second
const GROUPS_IN_CHART = 5

const $ = id => document.getElementById(id)

const colour = nodeId => `n${(Math.max(nodeId, 1) - 1) % COLOURS + 1}`

/** How a name is typed in a shell. Invisible characters are spelled out, since a terminal would act on them. */
function quoted(name) {
  if (/^[\w.-]+$/.test(name)) return name
  const spelled = character => [...new TextEncoder().encode(character)].map(byte => `\\x${byte.toString(16).padStart(2, "0")}`).join("")
  const invisible = /[\p{C}\p{Zl}\p{Zp}]/gu
  if (name.search(invisible) < 0) return `'${name.replaceAll("'", "'\\''")}'`
  return `$'${name.replace(/['\\]/g, "\\$&").replace(invisible, spelled)}'`
}

/** A command about a topic or group. A name that looks like an option goes after all options. */
function commandLine(words, name, options = "", argument = "") {
  const named = quoted(name) + argument, rest = options + bootstrapOption()
  return name.startsWith("-") ? `walrusmq ${words}${rest} -- ${named}` : `walrusmq ${words} ${named}${rest}`
}

const bootstrapOption = () => cluster.bootstrap === "127.0.0.1:9092" ? "" : ` -b ${cluster.bootstrap}`

// ---- The segment map

const INTRODUCTION = "A block is a segment, in the colour of the node that holds it. The last one fills up, and then the next opens on " +
  "another node. A thin line marks a consumer group's position."

/** One partition: its sealed segments from old to new, and the open one. */
class Strip {
  constructor(topic, index) {
    Object.assign(this, { topic, index, blocks: new Map(), readers: new Map(), chosen: null })
    this.older = make("span", { className: "older" })
    this.element = make("div", { className: "strip", tabIndex: 0 }, this.older)
    this.element.setAttribute("role", "img")
    this.element.onpointerover = event => this.choose(this.#idOf(event.target.closest(".segment")))
    this.element.onpointerleave = this.element.onblur = () => this.choose(null)
    this.element.onkeydown = event => this.#step(event)
    this.row = make("div", { className: "partition" }, make("span", {}, String(index)), this.element)
    this.isNew = true
  }

  draw() {
    const chain = this.topic.chains[this.index]
    if (chain !== this.drawn) this.#drawChain(chain)
    this.#drawReaders(chain)
  }

  #drawChain(chain) {
    const { sealed, open, older } = chain
    const present = new Set([...sealed.map(segment => segment[0]), open[0]])
    for (const [id, block] of this.blocks) if (!present.has(id)) { block.remove(); this.blocks.delete(id) }
    for (const [id, holder, first, end, bytes] of sealed) {
      const block = this.#block(id, holder)
      block.classList.remove("open", "unused")
      block.classList.toggle("short", this.#share(end - first, bytes) < .5)
    }
    const last = this.#block(open[0], open[1])
    last.classList.add("open")
    last.classList.toggle("unused", open[3] === open[2])
    const share = this.#share(open[3] - open[2], open[4])
    requestAnimationFrame(() => {
      last.classList.remove("coming")
      last.firstChild.style.width = `${share * 100}%`
    })
    const count = sum(older.map(row => row[1]))
    this.older.textContent = count ? `${short(count)} older` : ""
    this.older.hidden = !count
    this.element.setAttribute("aria-label", `Partition ${this.index}: ${plural(count + present.size, "segment")}. ` +
      `Node ${open[1]} leads the open one, which is ${Math.round(share * 100)}% full. Use the arrow keys to move between segments.`)
    this.drawn = chain
    this.isNew = false
    if (this.chosen) this.choose(this.chosen)
  }

  /** Where groups are, as lines in the blocks. */
  #drawReaders({ sealed, open }) {
    const present = new Set()
    for (const [name, group] of cluster.groups) {
      const [indexes, offsets] = group.committed.get(this.topic.name) ?? [[]]
      const offset = offsets?.[indexes.indexOf(this.index)]
      if (offset === undefined) continue
      const [id, , first, end] = sealed.find(segment => offset < segment[3]) ?? open
      if (offset < first) continue  // in one of the older segments
      if (!this.readers.has(name)) this.readers.set(name, make("u", { title: name }))
      const line = this.readers.get(name), block = this.blocks.get(id)
      if (line.parentNode !== block) block.append(line)
      const share = Math.min(1, (offset - first) / Math.max(end - first, 1))
      line.style.left = `${100 * share * (id === open[0] ? this.#share(end - first, open[4]) : 1)}%`
      present.add(name)
    }
    for (const [name, line] of this.readers) if (!present.has(name)) { line.remove(); this.readers.delete(name) }
  }

  /** How full a segment is, from 0 to 1. */
  #share(entries, bytes) {
    return Math.min(1, Math.max(entries / this.topic.full[0], bytes / this.topic.full[1]))
  }

  #block(id, holder) {
    let block = this.blocks.get(id)
    if (!block) {
      block = make("div", {}, make("i"), make("span", {}, String(holder)))
      // one that comes later slides in, and pushes the others to the left
      block.className = this.isNew ? "segment" : "segment coming"
      const after = [...this.blocks.keys()].filter(other => other > id).sort((a, b) => a - b)[0]
      this.element.insertBefore(block, this.blocks.get(after) ?? null)
      this.blocks.set(id, block)
      if (!this.isNew) requestAnimationFrame(() => block.classList.remove("coming"))
    }
    if (block.dataset.node !== String(holder)) {
      block.classList.remove(colour(Number(block.dataset.node)))
      block.classList.add(colour(holder))
      block.dataset.node = block.children[1].textContent = holder
    }
    return block
  }

  #idOf(block) {
    return [...this.blocks].find(([, each]) => each === block)?.[0] ?? null
  }

  #step(event) {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key]
    if (!direction) return
    event.preventDefault()
    const ids = [...this.blocks.keys()].sort((a, b) => a - b)
    const at = this.chosen === null ? ids.length : ids.indexOf(this.chosen)
    this.choose(ids[Math.min(ids.length - 1, Math.max(0, at + direction))])
  }

  choose(id) {
    this.blocks.get(this.chosen)?.classList.remove("chosen")
    this.chosen = id
    this.blocks.get(id)?.classList.add("chosen")
    $("facts").textContent = id === null ? INTRODUCTION : this.#describe(id)
  }

  #describe(id) {
    const { sealed, open } = this.topic.chains[this.index]
    const [, holder, first, end, bytes] = id === open[0] ? open : sealed.find(segment => segment[0] === id) ?? open
    const offsets = end > first ? `, offsets ${first.toLocaleString("en")} to ${(end - 1).toLocaleString("en")}` : ""
    const where = id === open[0] ? `open, led by node ${holder}` : `sealed, on node ${holder}`
    return `${this.topic.name}/${this.index}, segment ${id}: ${where}. ${plural(end - first, "record")}, ${size(bytes)}${offsets}.`
  }
}

/** A topic's card. */
class Card {
  constructor(topic) {
    this.topic = topic
    this.strips = new Map()
    this.showsAll = false
    this.numbers = Object.fromEntries(["records", "bytes", "entries", "stored", "lag"].map(name => [name, make("b")]))
    const number = (name, unit) => make("span", { className: "number" }, this.numbers[name], ` ${unit}`)
    this.opener = make("button", { type: "button", onclick: () => this.toggle() }, topic.name)
    this.opener.setAttribute("aria-expanded", "false")
    this.spark = spark()
    this.lag = number("lag", "lag")
    this.partitions = make("div")
    this.rest = make("button", { type: "button", className: "rest", onclick: () => { this.showsAll = true; this.draw() } })
    this.panel = make("div", { className: "panel", hidden: true })
    this.element = make("article", { className: "topic" },
      make("div", { className: "line" }, make("h3", {}, this.opener), this.spark,
        number("records", "records/s"), number("bytes", ""), number("entries", "offsets"), number("stored", "stored"), this.lag),
      this.partitions, this.rest, this.panel)
  }

  draw() {
    const { topic, numbers } = this
    numbers.records.textContent = short(topic.records.rate())
    numbers.bytes.textContent = `${size(topic.bytes.rate())}/s`
    numbers.entries.textContent = short(topic.entries)
    numbers.stored.textContent = size(topic.stored)
    const lags = [...cluster.groups.values()].filter(group => group.committed.has(topic.name)).map(group => topic.lagOf(group))
    this.lag.hidden = !lags.length
    numbers.lag.textContent = short(Math.max(0, ...lags))
    drawSpark(this.spark, topic.records.series(true))
    const shown = this.showsAll ? topic.chains.length : Math.min(topic.chains.length, PARTITIONS_SHOWN)
    for (let index = 0; index < shown; index++) {
      if (!this.strips.has(index)) {
        const strip = new Strip(topic, index)
        this.strips.set(index, strip)
        this.partitions.append(strip.row)
      }
      this.strips.get(index).draw()
    }
    this.rest.hidden = shown === topic.chains.length
    this.rest.textContent = `Show all ${topic.chains.length} partitions`
  }

  toggle() {
    const opens = this.panel.hidden
    this.panel.hidden = !opens
    this.opener.setAttribute("aria-expanded", String(opens))
    if (!opens) return
    const { name } = this.topic
    this.records = make("div", { className: "records" })
    this.panel.replaceChildren(
      make("h4", {}, "Last records ", make("button", { type: "button", onclick: () => this.readRecords() }, "read again")),
      this.records,
      make("h4", {}, "In a terminal"),
      command("Follow its records", commandLine("consume", name, " --follow --last 10")),
      command("Send one", commandLine("produce", name, "", " hello")),
      command("Show offsets and leaders", commandLine("topics describe", name)),
      command("Roll it over to other nodes", commandLine("rollover", name)))
    this.readRecords()
  }

  async readRecords() {
    const say = text => this.records.replaceChildren(make("p", { className: "quiet" }, text))
    if (!this.records.firstChild) say("Reading…")
    const answer = await fetch(`/records?topic=${encodeURIComponent(this.topic.name)}`).catch(() => null)
    if (!answer?.ok) return say(answer ? await answer.text() : "This node doesn't answer.")
    const records = await answer.json()
    if (!records.length) return say("None yet.")
    const heads = ["partition/offset", "time", "key", "value"].map(head => make("th", { scope: "col" }, head))
    this.records.replaceChildren(make("table", {}, make("tr", {}, ...heads), ...records.map(({ partition, offset, time, key, value }) => make("tr", {},
      make("td", { className: "quiet" }, `${partition}/${offset}`), make("td", { className: "quiet" }, new Date(time).toLocaleString("sv")),
      make("td", {}, key ?? "–"), make("td", {}, value ?? "deleted")))))
  }
}

const cards = new Map()

function drawTopics() {
  const wanted = $("filter").value.trim().toLowerCase()
  const matching = [...cluster.topics.values()].filter(topic => topic.name.toLowerCase().includes(wanted) && (wanted || !topic.internal))
  matching.sort((a, b) => a.internal - b.internal || a.name.localeCompare(b.name))
  const shown = matching.slice(0, TOPICS_SHOWN)
  for (const [topic, card] of cards) if (!shown.includes(topic)) { card.element.remove(); cards.delete(topic) }
  shown.forEach((topic, at) => {
    if (!cards.has(topic)) cards.set(topic, new Card(topic))
    const { element } = cards.get(topic)
    if ($("topics").children[at] !== element) $("topics").insertBefore(element, $("topics").children[at] ?? null)
    cards.get(topic).draw()
  })
  const more = matching.length - shown.length + cluster.topicsLeftOut
  $("more").textContent = more ? `${plural(more, "more topic")}: filter to find them.` : ""
  drawWelcome(!matching.length, wanted)
}

/** What there is to do while there are no topics. */
function drawWelcome(isEmpty, wanted) {
  const present = document.querySelector("#topics > .empty")
  if (isEmpty && present?.dataset.wanted === wanted) return
  present?.remove()
  if (!isEmpty) return
  const card = make("div", { className: "empty" },
    make("p", {}, wanted ? "No topic has that in its name." : `No topics yet. Point a Kafka client at ${cluster.bootstrap}, or send a record from a terminal:`),
    wanted ? null : command("", `walrusmq produce greetings hello${bootstrapOption()}`))
  card.dataset.wanted = wanted
  $("topics").append(card)
}

// ---- Everything else

/** Show lines of class and text at the top. */
function showHealth(lines) {
  document.title = lines[0][0] === "bad" ? "(!) WalrusMQ" : "WalrusMQ"
  const told = lines.map(([, text]) => text).join("\n")
  if ($("health").dataset.told === told) return  // a screen reader reads it again only if it has changed
  $("health").dataset.told = told
  $("health").replaceChildren(...lines.map(([className, text]) => {
    const [, group, rest] = text.match(/^Group (.*)( is [\w ]+ behind in .*)$/s) ?? []
    return make("p", { className }, ...rest ? ["Group ", isolated(group), rest] : [text])
  }))
}

function drawHealth() {
  const { problems, warnings, nodes, topics } = cluster
  const live = nodes.filter(node => node.state === "live" || node.state === "draining").length
  const partitions = sum([...topics.values()].filter(topic => !topic.internal).map(topic => topic.partitions))
  const well = `${warnings.length ? "Serving clients" : "All is well"}: ${plural(live, "node")}${partitions ? `, ${plural(partitions, "partition")}` : ""}.`
  const lines = [...problems.map(text => ["bad", text]), ...warnings.map(text => ["warn", text])]
  if (!problems.length) lines.unshift(["good", well])
  showHealth(lines)
  $("where").textContent = `node ${cluster.node} of cluster ${cluster.id}`
  const records = sum([...topics.values()].map(topic => topic.records.rate()))
  const totals = { "records/s": short(records), received: `${size(cluster.received.rate())}/s`, sent: `${size(cluster.sent.rate())}/s`,
    stored: size(sum([...topics.values()].map(topic => topic.stored))) }
  $("totals").replaceChildren(...Object.entries(totals).map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value))))
}

/** Who holds how much: segments, open ones and bytes by node id. */
function holdings() {
  const held = new Map(cluster.nodes.map(node => [node.id, { led: 0, segments: 0, bytes: 0 }]))
  const add = (id, segments, bytes, led = 0) => {
    const node = held.get(id)
    if (node) { node.segments += segments; node.bytes += bytes; node.led += led }
  }
  for (const topic of cluster.topics.values()) {
    for (const { older, sealed, open } of topic.chains) {
      for (const [id, segments, , bytes] of older) add(id, segments, bytes)
      for (const [, id, , , bytes] of sealed) add(id, 1, bytes)
      add(open[1], 1, open[4], topic.internal ? 0 : 1)
    }
  }
  return held
}

const nodeNames = new Map()

function drawNodes() {
  const held = holdings()
  const legend = cluster.nodes.map(({ id, state }) => `${id} ${state}`).join()
  if ($("legend").dataset.told !== legend) {
    $("legend").dataset.told = legend
    $("legend").replaceChildren(...cluster.nodes.map(({ id, state }) => {
      const light = lit => () => { document.body.dataset.lit = lit ? colour(id) : "" }
      return make("li", {}, make("button", { type: "button", className: `${colour(id)} ${state}`, onpointerenter: light(true), onpointerleave: light(false),
        onfocus: light(true), onblur: light(false) }, state === "live" ? `node ${id}` : `node ${id}, ${state}`))
    }))
    document.body.dataset.down = cluster.nodes.filter(node => node.state === "down").map(node => colour(node.id)).join(" ")
  }
  const rows = cluster.nodes.map(node => {
    const { led, segments, bytes } = held.get(node.id)
    const [free, total] = node.disk ?? [0, 0]
    if (!nodeNames.has(node.id)) nodeNames.set(node.id, make("span", { className: `dot ${colour(node.id)}` }, `node ${node.id}`))
    return [nodeNames.get(node.id), node.controller ? `${node.state}, controller` : node.state,
      led, segments, size(bytes), total ? `${size(free)} of ${size(total)}` : "–", node.connections ?? "–", node.version]
  })
  drawTable($("nodes"), ["node", "state", "leads", "segments", "holds", "free disk", "connections", "version"], rows)
  cluster.nodes.forEach(({ id, state }) => nodeNames.get(id).closest("tr").classList.toggle("bad", state === "down" || state === "silent"))
}

function drawGroups() {
  const groups = [...cluster.groups].map(([name, group]) => ({ name, group, lag: lagOf(group) })).sort((a, b) => b.lag - a.lag || a.name.localeCompare(b.name))
  const rows = groups.map(({ name, group, lag }) => {
    group.line ??= spark()
    group.opener ??= make("button", { type: "button", onclick: () => { chosenGroup = chosenGroup === name ? null : name; drawGroups() } }, isolated(name))
    group.opener.setAttribute("aria-expanded", String(chosenGroup === name))
    drawSpark(group.line, group.lag.series(false))
    return [group.opener, [...group.committed.keys()].sort().join(", "), group.members.length ? plural(group.members.length, "member") : "no members",
      group.state, group.line, lag.toLocaleString("en")]
  })
  if (rows.length) drawTable($("groups"), ["group", "reads", "members", "state", "lag, last 5 minutes", "lag"], rows)
  else $("groups").replaceChildren(make("p", { className: "empty" }, "No consumer group has committed anything yet."))
  $("more-groups").textContent = cluster.groupsLeftOut ? `${plural(cluster.groupsLeftOut, "more group")}: \`walrusmq groups list\` shows them all.` : ""
  drawGroup()
  drawLag(groups.slice(0, GROUPS_IN_CHART).map(({ name }) => name).sort())
}

const lagChart = new Chart($("lag-chart"))

/** The lag of these groups over the last minutes. */
function drawLag(names) {
  $("lag").hidden = !names.length
  if (names.length) lagChart.draw(names.map(name => ({ name, points: cluster.groups.get(name).lag.points })))
}

let chosenGroup = null

/** What can be said of the group that was clicked. */
function drawGroup() {
  const place = $("group"), group = cluster.groups.get(chosenGroup)
  place.hidden = !group
  if (!group) return
  if (place.dataset.name !== chosenGroup) {
    place.dataset.name = chosenGroup
    place.replaceChildren(make("p", { className: "quiet" }),
      command("Show the lag of each partition", commandLine("groups describe", chosenGroup)),
      command("Start over (stop its members first)", commandLine("groups reset", chosenGroup, " --to earliest")))
  }
  const members = JSON.stringify(group.members)
  if (place.firstChild.dataset.members === members) return
  place.firstChild.dataset.members = members
  const hosts = group.members.flatMap(([client, host], at) => [at ? ", " : "", isolated(client), ` at ${host.replace("/", "")}`])
  place.firstChild.replaceChildren(isolated(chosenGroup), ": ", ...hosts, hosts.length ? "." : "nobody is reading.")
}

/** Change only the cells that differ: what has the keyboard's focus stays. */
function drawTable(place, heads, rows) {
  if (!place.querySelector("table")) {
    place.replaceChildren(make("div", { className: "scroll" }, make("table", {}, make("tr", {}, ...heads.map(head => make("th", { scope: "col" }, head))))))
  }
  const body = place.querySelector("tbody") ?? place.querySelector("table")
  while (body.children.length > rows.length + 1) body.lastChild.remove()
  rows.forEach((cells, at) => {
    const row = body.children[at + 1] ?? body.appendChild(make("tr", {}, ...cells.map(() => make("td"))))
    cells.forEach((cell, column) => {
      const place = row.children[column]
      if (cell instanceof Node ? place.firstChild !== cell : place.textContent !== String(cell)) place.replaceChildren(cell)
    })
  })
}

function draw() {
  drawHealth()
  drawTopics()
  drawNodes()
  drawGroups()
}

// ---- The connection. A page in the background has none.

let source = null, timer = null

function disconnect() {
  source?.close()
  clearTimeout(timer)
}

/** Say that what is shown can't be trusted, and start again with a whole picture. */
function giveUp(why) {
  disconnect()
  document.body.classList.add("lost")
  showHealth([["bad", `${why} Trying again…`]])
  timer = setTimeout(() => document.hidden || connect(), RETRY_MS)
}

function connect() {
  disconnect()
  source = new EventSource("/live")
  const lost = () => giveUp("This node doesn't answer.")
  const taking = take => event => {
    clearTimeout(timer)
    timer = setTimeout(lost, SILENCE_MS)
    take(JSON.parse(event.data))
    remember()
    draw()
    document.body.classList.remove("lost")
  }
  source.addEventListener("picture", taking(takePicture))
  source.addEventListener("change", taking(takeChange))
  source.onerror = lost
}

addEventListener("error", event => giveUp(`This page couldn't be drawn (${event.message}).`))
document.addEventListener("visibilitychange", () => document.hidden ? disconnect() : connect())
$("filter").oninput = drawTopics
$("facts").textContent = INTRODUCTION
connect()
