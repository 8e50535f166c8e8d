// The page of a node: it draws what /live sends. Names and values from the cluster are only ever set as text.

const PARTITIONS_SHOWN = 12   // of each topic, until somebody asks for all
const TOPICS_SHOWN = 30
const HISTORY_SECONDS = 300
const RATE_SECONDS = 5
const RETRY_MS = 2000
const COLOURS = 8
const LAG_COLOURS = ["#9461cf", "#d5507c", "#2f9fc2", "#a3961c", "#8a7360"]  // one for each group in the chart

const $ = id => document.getElementById(id)

/** An element with properties, and with children that are elements or text. */
function make(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties)
  element.append(...children.filter(child => child !== null))
  return element
}

const colour = nodeId => `n${(Math.max(nodeId, 1) - 1) % COLOURS + 1}`
const plural = (count, word) => `${count.toLocaleString("en")} ${word}${count === 1 ? "" : "s"}`
const sum = numbers => numbers.reduce((total, number) => total + number, 0)

/** A number that is read at a glance, with three digits at least: 1,234 or 12.3k or 1.23M. */
function short(number) {
  if (number < 9999.5) return Math.round(number).toLocaleString("en")
  let step = 0
  while (number >= 999.5 && step < 4) { number /= 1000; step++ }
  return number.toPrecision(3).replace(/e.*/, "") + " kMGT"[step]
}

/** Bytes, for example 12.3 kB. */
function size(bytes) {
  let step = 0
  while (bytes >= 999.5 && step < 5) { bytes /= 1000; step++ }
  return `${step && bytes < 99.95 ? bytes.toPrecision(3) : Math.round(bytes)} ${["B", "kB", "MB", "GB", "TB", "PB"][step]}`
}

// ---- What is known

/** What a number was at each of the last seconds. */
class History {
  constructor() { this.points = [] }

  add(time, value) {
    this.points.push([time, value])
    while (this.points[0][0] < time - HISTORY_SECONDS) this.points.shift()
  }

  /** How fast it has grown, per second. */
  rate() {
    const last = this.points.at(-1)
    const first = this.points.find(([time]) => time >= (last?.[0] ?? 0) - RATE_SECONDS)
    return first && last[0] > first[0] ? Math.max(0, last[1] - first[1]) / (last[0] - first[0]) : 0
  }

  /** The values or, of something that only grows, its growth per second, in steps of some seconds. */
  series(grows) {
    const step = RATE_SECONDS, steps = []
    for (const [time, value] of this.points) {
      if (!steps.length || time - steps.at(-1)[0] >= step) steps.push([time, value])
    }
    if (!grows) return steps.map(([, value]) => value)
    return steps.slice(1).map(([time, value], at) => Math.max(0, value - steps[at][1]) / (time - steps[at][0]))
  }
}

const cluster = { topics: new Map(), groups: new Map(), nodes: [], received: new History(), sent: new History() }

/** What has been written to a partition since it looked like `before`. */
function written(before, after) {
  const [id, , , end, bytes] = before.open
  const sealed = after.sealed.filter(segment => segment[0] >= id)
  return {
    records: Math.max(0, after.open[3] - end),
    bytes: Math.max(0, sum(sealed.map(segment => segment[4])) + after.open[4] - bytes),
  }
}

class Topic {
  constructor(name, facts) {
    Object.assign(this, { name, total: { records: 0, bytes: 0 }, records: new History(), bytes: new History() })
    this.take(facts)
  }

  take(facts) {
    facts.chains.forEach((chain, index) => this.chains?.[index] && this.#count(this.chains[index], chain))
    Object.assign(this, facts)
  }

  setChain(index, chain) {
    if (this.chains[index]) this.#count(this.chains[index], chain)
    this.chains[index] = chain
  }

  setEnd(index, id, end, bytes) {
    const chain = this.chains[index]
    if (chain?.open[0] === id) this.setChain(index, { ...chain, open: [...chain.open.slice(0, 3), end, bytes] })
  }

  #count(before, after) {
    const more = written(before, after)
    this.total.records += more.records
    this.total.bytes += more.bytes
  }

  get stored() {
    return sum(this.chains.map(({ older, sealed, open }) =>
      sum(older.map(row => row[3])) + sum(sealed.map(row => row[4])) + open[4]))
  }

  get entries() { return sum(this.chains.map(({ start, open }) => Math.max(0, open[3] - start))) }

  lagOf(group) {
    const [indexes, offsets] = group.committed[this.name] ?? [[], []]
    return sum(indexes.map((index, at) => Math.max(0, (this.chains[index]?.open[3] ?? 0) - offsets[at])))
  }
}

const lagOf = group => sum(Object.keys(group.committed).map(name => cluster.topics.get(name)?.lagOf(group) ?? 0))

function takeFacts(facts) {
  const { time, problems, warnings, nodes, groupsLeftOut } = facts
  Object.assign(cluster, { time, problems, warnings, nodes, groupsLeftOut })
  for (const [name, group] of Object.entries(facts.groups)) {
    if (group === null) cluster.groups.delete(name)
    else cluster.groups.set(name, Object.assign(cluster.groups.get(name) ?? { lag: new History() }, group))
  }
}

function remember() {
  for (const topic of cluster.topics.values()) {
    topic.records.add(cluster.time, topic.total.records)
    topic.bytes.add(cluster.time, topic.total.bytes)
  }
  for (const group of cluster.groups.values()) group.lag.add(cluster.time, lagOf(group))
  cluster.received.add(cluster.time, sum(cluster.nodes.map(node => node.received ?? 0)))
  cluster.sent.add(cluster.time, sum(cluster.nodes.map(node => node.sent ?? 0)))
}

function takePicture(picture) {
  Object.assign(cluster, { id: picture.cluster, node: picture.node, bootstrap: picture.bootstrap, topicsLeftOut: picture.topicsLeftOut })
  for (const name of cluster.topics.keys()) if (!(name in picture.topics)) cluster.topics.delete(name)
  for (const name of cluster.groups.keys()) if (!(name in picture.groups)) cluster.groups.delete(name)
  for (const [name, facts] of Object.entries(picture.topics)) {
    if (cluster.topics.has(name)) cluster.topics.get(name).take(facts)
    else cluster.topics.set(name, new Topic(name, facts))
  }
  takeFacts(picture)
}

function takeChange(change) {
  takeFacts(change)
  for (const [name, chains] of Object.entries(change.chains)) {
    for (const [index, chain] of Object.entries(chains)) cluster.topics.get(name)?.setChain(Number(index), chain)
  }
  for (const [name, numbers] of Object.entries(change.ends)) {
    for (let at = 0; at < numbers.length; at += 4) cluster.topics.get(name)?.setEnd(...numbers.slice(at, at + 4))
  }
}

// ---- Small drawings

function drawSpark(svg, values) {
  const top = 1.2 * Math.max(...values, 1), step = 90 / Math.max(values.length - 1, 11)
  const points = values.map((value, at) => `${(90 - (values.length - 1 - at) * step).toFixed(1)} ${(20 - 20 * value / top).toFixed(1)}`)
  const [area, line] = svg.children
  line.setAttribute("d", points.length > 2 ? `M${points.join("L")}` : "")
  area.setAttribute("d", points.length > 2 ? `M${points.join("L")}V20H${points[0].split(" ")[0]}Z` : "")
}

function spark() {
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg")
  svg.setAttribute("class", "spark")
  svg.setAttribute("viewBox", "0 0 90 20")
  svg.setAttribute("aria-hidden", "true")
  for (const name of ["area", "line"]) {
    svg.append(document.createElementNS("http://www.w3.org/2000/svg", "path"))
    svg.lastChild.setAttribute("class", name)
  }
  return svg
}

function command(what, text) {
  const button = make("button", { type: "button", title: "Copy" }, make("code", {}, text))
  button.onclick = async () => {
    // without https there is no clipboard, except on localhost: then the text is selected for the user to copy
    if (navigator.clipboard) await navigator.clipboard.writeText(text)
    else getSelection().selectAllChildren(button.firstChild)
    button.classList.toggle("copied", Boolean(navigator.clipboard))
  }
  return make("div", { className: "command" }, make("span", {}, what), button)
}

/** How a name is typed in a shell. */
const quoted = name => /^[\w.-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`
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
      block.classList.remove("open")
      block.classList.toggle("short", this.#share(end - first, bytes) < .5)
    }
    const last = this.#block(open[0], open[1])
    last.classList.add("open")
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
      const [indexes, offsets] = group.committed[this.topic.name] ?? [[]]
      const offset = offsets?.[indexes.indexOf(this.index)]
      if (offset === undefined) continue
      const [id, , first, end] = sealed.find(segment => offset < segment[3]) ?? open
      if (offset < first) continue  // in one of the older segments
      if (!this.readers.has(name)) this.readers.set(name, make("u"))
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
    this.numbers = Object.fromEntries(["records", "bytes", "stored", "lag"].map(name => [name, make("b")]))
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
        number("records", "records/s"), number("bytes", ""), number("stored", "stored"), this.lag),
      this.partitions, this.rest, this.panel)
  }

  draw() {
    const { topic, numbers } = this
    numbers.records.textContent = short(topic.records.rate())
    numbers.bytes.textContent = `${size(topic.bytes.rate())}/s`
    numbers.stored.textContent = size(topic.stored)
    const lags = [...cluster.groups.values()].filter(group => topic.name in group.committed).map(group => topic.lagOf(group))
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
    const name = quoted(this.topic.name), option = bootstrapOption()
    this.records = make("div", { className: "records" })
    this.panel.replaceChildren(
      make("h4", {}, "Last records ", make("button", { type: "button", onclick: () => this.readRecords() }, "read again")),
      this.records,
      make("h4", {}, "In a terminal"),
      command("Follow its records", `walrusmq consume ${name} --follow --last 10${option}`),
      command("Send one", `walrusmq produce ${name} hello${option}`),
      command("Show offsets and leaders", `walrusmq topics describe ${name}${option}`),
      command("Roll it over to other nodes", `walrusmq rollover ${name}${option}`))
    this.readRecords()
  }

  async readRecords() {
    const say = text => this.records.replaceChildren(make("p", { className: "quiet" }, text))
    if (!this.records.firstChild) say("Reading…")
    const answer = await fetch(`/records?topic=${encodeURIComponent(this.topic.name)}`).catch(() => null)
    if (!answer?.ok) return say(answer ? await answer.text() : "This node doesn't answer.")
    const records = await answer.json()
    if (!records.length) return say("None yet.")
    this.records.replaceChildren(make("table", {}, ...records.map(({ partition, offset, time, key, value }) => make("tr", {},
      make("td", { className: "quiet" }, `${partition}/${offset}`), make("td", { className: "quiet" }, new Date(time).toLocaleTimeString("en-GB")),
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

function drawHealth() {
  const { problems, warnings, nodes, topics } = cluster
  const live = nodes.filter(node => node.state === "live" || node.state === "draining").length
  const partitions = sum([...topics.values()].filter(topic => !topic.internal).map(topic => topic.partitions))
  const well = `${warnings.length ? "Serving clients" : "All is well"}: ${plural(live, "node")}${partitions ? `, ${plural(partitions, "partition")}` : ""}.`
  const lines = [...problems.map(text => ["bad", text]), ...warnings.map(text => ["warn", text])]
  if (!problems.length) lines.unshift(["good", well])
  const told = lines.map(([, text]) => text).join("\n")
  if ($("health").dataset.told !== told) {  // a screen reader reads it again only if it has changed
    $("health").dataset.told = told
    $("health").replaceChildren(...lines.map(([className, text]) => make("p", { className }, text)))
  }
  document.title = problems.length ? `(!) WalrusMQ` : "WalrusMQ"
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
      add(open[1], 1, open[4], 1)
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
}

function drawGroups() {
  const groups = [...cluster.groups].map(([name, group]) => ({ name, group, lag: lagOf(group) })).sort((a, b) => b.lag - a.lag || a.name.localeCompare(b.name))
  const rows = groups.map(({ name, group, lag }) => {
    group.line ??= spark()
    group.opener ??= make("button", { type: "button", onclick: () => { chosenGroup = chosenGroup === name ? null : name; drawGroups() } }, name)
    group.opener.setAttribute("aria-expanded", String(chosenGroup === name))
    drawSpark(group.line, group.lag.series(false))
    return [group.opener, Object.keys(group.committed).sort().join(", "), group.members.length ? plural(group.members.length, "member") : "no members",
      group.state, group.line, lag.toLocaleString("en")]
  })
  if (rows.length) drawTable($("groups"), ["group", "reads", "members", "state", "lag, last 5 minutes", "lag"], rows)
  else $("groups").replaceChildren(make("p", { className: "empty" }, "No consumer group has committed anything yet."))
  $("more-groups").textContent = cluster.groupsLeftOut ? `${plural(cluster.groupsLeftOut, "more group")}: \`walrusmq groups list\` shows them all.` : ""
  drawGroup()
  drawLag(groups.slice(0, LAG_COLOURS.length).map(({ name }) => name).sort())
}

let lagChart = null

/** The lag of these groups over the last minutes. */
function drawLag(names) {
  $("lag").hidden = !names.length
  if (!names.length) return
  const place = $("lag-chart"), shape = JSON.stringify([names, place.clientWidth])
  const data = uPlot.join(names.map(name => [0, 1].map(column => cluster.groups.get(name).lag.points.map(point => point[column]))))
  if (place.dataset.shape === shape) return lagChart.setData(data)
  place.dataset.shape = shape
  lagChart?.destroy()
  const themed = name => () => getComputedStyle(place).getPropertyValue(name)
  const axis = { stroke: themed("--quiet"), grid: { stroke: themed("--line"), width: 1 }, ticks: { show: false } }
  const clock = time => new Date(time * 1000).toLocaleTimeString("en-GB")
  // The legend has the values under the pointer, or else the latest.
  const value = format => (chart, _, series, at) => format(chart.data[series]?.at(at ?? -1) ?? 0)
  lagChart = new uPlot({
    width: place.clientWidth,
    height: 170,
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: (_, first) => [Math.min(first, cluster.time - 60), cluster.time] },
      y: { range: (_, low, high) => [0, Math.max(10, 1.1 * high)] },
    },
    axes: [{ ...axis, size: 28, space: 100, values: (_, ticks) => ticks.map(clock) }, { ...axis, values: (_, ticks) => ticks.map(short) }],
    series: [{ value: value(clock) }, ...names.map((label, at) => ({ label, stroke: LAG_COLOURS[at], width: 2, points: { show: false }, value: value(short) }))],
  }, data, place)
}

let chosenGroup = null

/** What can be said of the group that was clicked. */
function drawGroup() {
  const place = $("group"), group = cluster.groups.get(chosenGroup)
  place.hidden = !group
  if (!group) return
  const name = quoted(chosenGroup), option = bootstrapOption()
  if (place.dataset.name !== chosenGroup) {
    place.dataset.name = chosenGroup
    place.replaceChildren(make("p", { className: "quiet" }),
      command("Show the lag of each partition", `walrusmq groups describe ${name}${option}`),
      command("Start over (stop its members first)", `walrusmq groups reset ${name} --to earliest${option}`))
  }
  const hosts = group.members.map(([client, host]) => `${client} at ${host.replace("/", "")}`).join(", ")
  const text = `${chosenGroup}: ${hosts || "nobody is reading"}.`
  if (place.firstChild.textContent !== text) place.firstChild.textContent = text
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

let source = null

function connect() {
  source?.close()
  source = new EventSource("/live")
  const taking = take => event => {
    take(JSON.parse(event.data))
    remember()
    document.body.classList.remove("lost")
    draw()
  }
  source.addEventListener("picture", taking(takePicture))
  source.addEventListener("change", taking(takeChange))
  source.onerror = () => {
    source.close()
    document.body.classList.add("lost")
    $("health").dataset.told = ""
    $("health").replaceChildren(make("p", { className: "bad" }, "This node doesn't answer. Trying again…"))
    setTimeout(() => document.hidden || connect(), RETRY_MS)
  }
}

document.addEventListener("visibilitychange", () => document.hidden ? source?.close() : connect())
$("filter").oninput = drawTopics
$("facts").textContent = INTRODUCTION
connect()
