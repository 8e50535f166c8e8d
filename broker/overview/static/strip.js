// One row of the segment map: a partition's segments, and the copies of each.

import { cluster, holdings, isLive, openShortage, repairsOf, shortage, STORE, sum } from "./cluster.js"
import { $, colour, fill, make, plural, short, size } from "./elements.js"

/** The share of its block that a young topic's fullest segment gets, so that its groups' positions can be told apart. */
const LEAST_FILL = .04

const listed = new Intl.ListFormat("en-GB")
const nodes = ids => `node${ids.length > 1 ? "s" : ""} ${listed.format(ids.map(String))}`

/** How to read the strips. It explains only what this cluster can show. */
const introduction = () => [
  "A block is a segment, in the colour of the node that wrote it. The last one fills up to its limit.",
  cluster.nodes.length > 1 && "The marks under a block are its copies, hollow if missing or down.",
  holdings().get(STORE).bytes && "Grey is the object store.",
  "A thin line is a group's position.",
].filter(Boolean).join(" ")

/** The line above the strips of a view. It describes the segment that is chosen. */
export const facts = () => make("p", { id: "facts" })

export function drawFacts(line) {
  if (!document.querySelector(".segment.chosen")) fill(line, introduction())
}

/** Each copy that a segment has or should have: its node if it has one, and "live", "away", "stored", "copying" or "missing". */
function copiesOf(chain, [id, , , , bytes, holders], repairs) {
  const isOpen = id === chain.open[0]
  const copies = holders.map(node => ({ node, state: node === STORE ? "stored" : (isOpen ? chain.inSync.includes(node) : isLive(node)) ? "live" : "away" }))
  for (const { segment, ...repair } of repairs) if (segment === id && !copies.some(copy => copy.node === repair.node)) copies.push({ ...repair, state: "copying" })
  copies.sort((a, b) => a.node - b.node)
  while ((isOpen || bytes) && !holders.includes(STORE) && copies.length < chain.copies) copies.push({ state: "missing" })
  return copies
}

/** One partition: its sealed segments from old to new, and the open one. */
export class Strip {
  constructor(topic, index) {
    Object.assign(this, { topic, index, blocks: new Map(), readers: new Map(), repairs: [], chosen: null })
    this.older = make("span", { className: "older" })
    this.element = make("div", { className: "strip", tabIndex: 0 }, this.older)
    this.element.setAttribute("role", "img")
    this.element.onpointerover = event => this.choose(this.#idOf(event.target.closest(".segment")))
    this.element.onpointerleave = this.element.onblur = () => this.choose(null)
    this.element.onkeydown = event => this.#step(event)
    this.row = make("div", { className: "partition" }, make("span", {}, String(index)), this.element)
    this.isNew = true
  }

  /** `scale` is the fullness of the topic's fullest segment. */
  draw(scale) {
    const chain = this.topic.chains[this.index]
    const repairs = repairsOf(this.topic.name, this.index)
    if (chain !== this.drawn || repairs.length || this.repairs.length) this.#drawChain(chain, repairs)
    this.element.style.setProperty("--shortfall", this.topic.shortfall(chain))
    const filled = scale && this.topic.fullness(chain.open) * Math.max(1, LEAST_FILL / scale)
    const bar = this.blocks.get(chain.open[0]).firstChild
    requestAnimationFrame(() => { bar.style.width = `${filled * 100}%` })
    this.#drawReaders(chain, filled)
  }

  #drawChain(chain, repairs) {
    this.repairs = repairs
    this.row.classList.toggle("copied", chain.copies > 1 || chain.sealed.some(segment => segment[5].includes(STORE)))
    const { sealed, open, older } = chain
    const present = new Set([...sealed.map(segment => segment[0]), open[0]])
    for (const [id, block] of this.blocks) if (!present.has(id)) { block.remove(); this.blocks.delete(id) }
    for (const segment of sealed) {
      const [id, holder, , , bytes, holders] = segment, block = this.#block(id, holder)
      this.#drawCopies(block, copiesOf(chain, segment, repairs), shortage(chain, holders, bytes))
      block.classList.remove("open", "unused")
      block.style.flexGrow = this.topic.fullness(segment)  // or a partition that has just rolled over would look empty
      block.classList.toggle("short", this.topic.fullness(segment) < .5)
    }
    const last = this.#block(open[0], open[1])
    this.#drawCopies(last, copiesOf(chain, open, []), openShortage(chain))
    last.classList.add("open")
    last.classList.toggle("unused", open[3] === open[2])
    const count = sum(older.map(row => row[1]))
    this.older.textContent = count ? `${short(count)} older` : ""
    this.older.hidden = !count
    const ofOlder = older.map(([holders, , bytes]) => shortage(chain, holders, bytes))
    this.older.dataset.shortage = ["lost", "lacking"].find(kind => ofOlder.includes(kind)) ?? ""
    this.element.setAttribute("aria-label", `Partition ${this.index}: ${plural(count + present.size, "segment")}. ` +
      `${chain.hasLeader ? `Node ${open[1]}` : "No node"} leads the open one, which is ${Math.round(this.topic.fullness(open) * 100)}% full. Use the arrow keys to move between segments.`)
    this.drawn = chain
    this.isNew = false
    if (this.chosen) this.choose(this.chosen)
  }

  #drawCopies(block, copies, lack) {
    const drawn = JSON.stringify([copies, lack])
    if (block.drawnCopies === drawn) return
    block.drawnCopies = drawn
    block.dataset.shortage = lack
    block.dataset.on = copies.filter(copy => copy.node !== undefined).map(copy => colour(copy.node)).join(" ")
    block.children[2].replaceChildren(...copies.map(({ node, state, share }) => {
      const mark = make("s", { className: node === undefined ? state : `${state} ${colour(node)}` })
      if (share !== undefined) mark.style.setProperty("--done", `${100 * share}%`)
      return mark
    }))
  }

  /** Where groups are, as lines in the blocks. */
  #drawReaders({ sealed, open }, filled) {
    const present = new Set()
    for (const [name, group] of this.topic.readers) {
      const [indexes, offsets] = group.committed.get(this.topic.name)
      const offset = offsets[indexes.indexOf(this.index)]
      if (offset === undefined || offset === null) continue
      const [id, , first, end] = sealed.find(segment => offset < segment[3]) ?? open
      if (offset < first) continue  // in one of the older segments
      if (!this.readers.has(name)) this.readers.set(name, make("u", { title: name, className: group.tint }))
      const line = this.readers.get(name), block = this.blocks.get(id)
      if (line.parentNode !== block) block.append(line)
      const share = Math.min(1, (offset - first) / Math.max(end - first, 1))
      line.style.left = `min(${100 * share * (id === open[0] ? filled : 1)}%, 100% - 2px)`
      present.add(name)
    }
    for (const [name, line] of this.readers) if (!present.has(name)) { line.remove(); this.readers.delete(name) }
  }

  #block(id, holder) {
    let block = this.blocks.get(id)
    if (!block) {
      block = make("div", {}, make("i"), make("span", {}, String(holder)), make("b", { className: "copies" }))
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
    if (!$("facts")) return  // its view has just been left
    $("facts").style.minHeight = id === null ? "" : `${$("facts").offsetHeight}px`  // or the strip would move away under the pointer
    $("facts").textContent = id === null ? introduction() : this.#describe(id)
  }

  #describe(id) {
    const chain = this.topic.chains[this.index], segment = chain.sealed.find(each => each[0] === id) ?? chain.open
    const [, holder, first, end, bytes] = segment, copies = copiesOf(chain, segment, this.repairs)
    const those = state => copies.filter(copy => copy.state === state), on = state => those(state).map(copy => copy.node)
    const offsets = end > first ? `, from ${first.toLocaleString("en")} to ${(end - 1).toLocaleString("en")}` : ""
    const kind = segment !== chain.open ? "sealed" : chain.hasLeader ? `open, led by node ${holder}` : "open, without a leader"
    const missing = those("missing").length
    const places = [...on("live").length ? [`on ${nodes(on("live"))}`] : [], ...on("stored").map(() => "in the object store")]
    return [
      `${this.topic.name}/${this.index}, segment ${id}: ${kind}, ${places.join(", and ") || "on no live node"}.`,
      `${plural(end - first, "offset")}, ${size(bytes)}${offsets}.`,
      ...on("away").map(node => `Node ${node} ${isLive(node) ? "is no longer in sync" : "has a copy, but is down"}.`),
      ...those("copying").map(({ node, source, share }) => `Node ${node} has copied ${Math.floor(100 * share)}%${source === STORE ? " from the object store" : source < 0 ? "" : ` from node ${source}`}.`),
      ...missing ? [missing > 1 ? `${missing} copies are missing.` : "1 copy is missing."] : [],
    ].join(" ")
  }
}
