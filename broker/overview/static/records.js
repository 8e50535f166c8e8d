// A topic's records: page by page, searched, or followed. The node reads for a second at most, and says where to go on.

import { cluster } from "./cluster.js"
import { ask } from "./connection.js"
import { exact, fill, make, plural, section } from "./elements.js"
import { NOWHERE, RecordForm } from "./record_form.js"
import { RecordRows } from "./record_rows.js"
import { changed } from "./routes.js"
import { bar } from "./table.js"
import { moment } from "./values.js"

const PAGE_RECORDS = 50
const SEARCH_MS = 10_000  // then the viewer decides whether to go on

const pick = (parameters, ...names) => Object.fromEntries(names.filter(name => parameters[name]).map(name => [name, parameters[name]]))

export class Records {
  /** What is shown: the answers of /browse, joined. Its records run from old to new. */
  page = null
  /** What stands for the reading in progress, or null. An answer to an earlier one is dropped. */
  reading = null
  form = new RecordForm(() => this.show(this.parameters))
  follow = make("a", { className: "action follow" })
  status = make("span", { role: "status" })
  progress = make("span")
  button = make("button", { type: "button", className: "action", onclick: () => this.reading ? this.#stop() : this.#read() })
  notes = make("div", { className: "notes" })
  pagers = [0, 1].map(() => make("nav", { className: "pager", ariaLabel: "Pages" }, ...[0, 1, 2, 3].map(() => make("a"))))

  constructor(topic) {
    this.topic = topic
    this.rows = new RecordRows(topic, () => this.#drawStatus())
    this.pagers[1].onclick = event => event.target.href && this.element.scrollIntoView()
    this.element = section("records", "Records", [this.follow], make("div", { className: "scroll" }, this.form.element,
      make("div", { className: "status" }, this.progress, this.status, this.button, this.pagers[0]), this.notes, this.rows.element, this.pagers[1]))
  }

  /** Read what the URL names. */
  async show(parameters) {
    const start = parameters.follow ? {} : pick(parameters, "before", "after", "offset", "time", "from")
    const isKept = this.keepsPage && !parameters.follow
    Object.assign(this, { parameters, start, keepsPage: false, query: { topic: this.topic, decode: 1, ...pick(parameters, "partition", "find", "in") } })
    this.form.show(parameters)
    this.follow.href = changed(parameters.follow ? { ...NOWHERE, before: this.page?.after } : { ...NOWHERE, order: "", follow: 1 })
    this.follow.classList.toggle("on", Boolean(parameters.follow))
    this.follow.onclick = () => { this.keepsPage = Boolean(parameters.follow && this.page) }
    fill(this.follow, parameters.follow ? "Stop following" : "Follow live")
    if (isKept) return this.#stop()
    this.isBackward = !(start.after || start.offset || start.time || start.from === "oldest")
    this.page = this.seenEnds = null
    this.element.style.minHeight = `${this.element.offsetHeight}px`  // or the window would jump while the table is empty
    this.rows.draw([], parameters)
    if (!await this.#read()) return
    this.element.style.minHeight = ""
    const [first] = this.rows.rows.values()
    if (parameters.open && String(first?.record.offset) === parameters.offset) first.toggle()
  }

  close() { this.reading = null }

  /** Called each second. */
  draw() {
    const topic = cluster.topics.get(this.topic), ends = topic?.chains.map(chain => chain.open[3]).join()
    this.form.offerPartitions(topic?.partitions ?? 0)
    const mayHaveNews = !topic || ends !== this.seenEnds || this.page?.newer || this.page?.problems.length || this.refusal
    if (this.parameters.follow && mayHaveNews && !this.reading && !this.rows.hasOpenRow) {
      this.seenEnds = ends
      this.#readNews()
    }
    this.#drawStatus()
  }

  #stop() {
    this.reading = null
    this.#drawStatus()
  }

  get #left() { return this.isBackward ? this.page.older : this.page.newer }

  get #canGoOn() { return !this.page || (this.page.records.length < PAGE_RECORDS && this.#left > 0) }

  /** Ask until the page is full, or the topic or the time is at its end. False if something else was asked for meanwhile. */
  async #read() {
    const reading = this.reading = {}, until = performance.now() + SEARCH_MS
    this.refusal = null
    do {
      this.#drawStatus()
      const { page, isBackward } = this, start = !page ? this.start : pick(page, isBackward ? "before" : "after")
      const { answer, refusal } = await ask("browse", { ...this.query, ...start, limit: PAGE_RECORDS - (page?.records.length ?? 0) })
      if (reading !== this.reading) return false
      this.refusal = refusal
      if (!answer) break
      this.#take(answer, isBackward)
      if (!answer.searched) break
    } while (this.#canGoOn && performance.now() < until)
    this.#stop()
    return true
  }

  /** A search goes through all new records. Without one, the newest page is all that could be shown. */
  async #readNews() {
    const reading = this.reading = { isQuiet: true }, goesOn = this.query.find && this.page
    const { answer, refusal } = await ask("browse", { ...this.query, ...goesOn ? pick(this.page, "after") : {} })
    if (reading !== this.reading) return
    this.refusal = refusal
    if (this.rows.hasOpenRow) this.seenEnds = null
    else if (answer) {
      if (!goesOn) this.page = null
      this.#take(answer, false, true)
    }
    this.#stop()
  }

  /** Join an answer to one end of the page. */
  #take(answer, isOlder, isNews = false) {
    const { page } = this, [old, young] = isOlder ? [answer, page] : [page, answer]
    this.page = !page ? answer : { records: [...old.records, ...young.records], ...pick(old, "before"), ...pick(young, "after"), older: old.older, newer: young.newer,
      searched: page.searched + answer.searched, reached: answer.reached ?? page.reached, problems: [...new Set([...isNews ? [] : page.problems, ...answer.problems])] }
    const { records } = this.page, places = this.page.before.split("."), first = parseInt(this.query.partition ?? 0)
    for (const { partition, offset } of records.splice(0, Math.max(0, records.length - PAGE_RECORDS))) {
      places[partition - first] = offset + 1
      this.page.older++
    }
    this.page.before = places.join(".")
    if (this.parameters.follow) this.follow.href = changed({ ...NOWHERE, before: this.page.after })
    this.rows.draw(this.parameters.order === "oldest" ? records : records.toReversed(), this.parameters, isNews)
  }

  #summary() {
    const { page, parameters: { find, follow, order } } = this
    if (!page) return this.reading ? find ? "Searching…" : "Reading…" : ""
    const count = page.records.length, all = page.searched + this.#left
    if (follow && this.rows.hasOpenRow) return "Following waits while a record is open."
    if (follow && !find) return count ? "Following: new records appear at the top." : "Following: no records yet."
    if (!find) return count ? `${plural(count, "record")}, the ${order === "oldest" ? "oldest" : "newest"} first.` : page.older || page.newer ? "No records from here on." : "No records."
    const found = `${count ? exact(count) : "No"} ${count === 1 ? "match" : "matches"}`
    if (follow) return `Following: ${count < PAGE_RECORDS ? found.toLowerCase() : `the last ${found}`} in ${plural(page.searched, "offset")}.${page.newer ? ` ${exact(page.newer)} new ones are still to be searched.` : ""}`
    if (!this.#left) return `${found} in ${plural(all, "offset")}. The search has reached the ${this.isBackward ? "oldest" : "newest"} record.`
    return `${found} in ${exact(page.searched)} of ${plural(all, "offset")}${page.reached === null ? "" : `, ${this.isBackward ? "back" : "up"} to ${moment(page.reached).slice(0, -4)}`}.`
  }

  #drawStatus() {
    const { page, parameters: { find, follow, order } } = this, isBusy = Boolean(this.reading && !this.reading.isQuiet)
    this.status.ariaLive = isBusy || follow ? "off" : "polite"
    fill(this.status, this.#summary())
    fill(this.progress, find && page && !follow ? bar(page.searched / (page.searched + this.#left || 1)) : "")
    this.button.hidden = isBusy ? !find : Boolean(follow) || !this.#canGoOn
    fill(this.button, isBusy ? "Stop" : !page ? "Try again" : find ? "Search further" : "Read further")
    const isHeld = cluster.transactions.some(each => each.heldBack && each.topics.includes(this.topic))
    fill(this.notes, ...this.refusal ? [make("p", { className: "bad", role: "alert" }, this.refusal)] : [],
      ...(page?.problems ?? []).map(text => make("p", { className: "warn" }, text)),
      isHeld ? make("p", { className: "quiet" }, "A transaction is open. Records from its start on appear once it has ended.") : null)

    const steps = [["Newest", {}], ["Newer", page && { after: page.after }], ["Older", page?.older && { before: page.before }], ["Oldest", { from: "oldest" }]]
    if (page && !page.newer && !this.#hasGrown(page)) steps[1][1] = null
    if (order === "oldest") steps.reverse()
    for (const pager of this.pagers) {
      steps.forEach(([text, start], at) => {
        const link = pager.children[at]
        fill(link, ["", "‹ ", "", ""][at] + text + ["", "", " ›", ""][at])
        if (start) link.href = changed({ ...NOWHERE, ...start, ...text.endsWith("est") ? { order: start.from } : {} })
        else link.removeAttribute("href")
        link.onclick = () => { if (link.hash === location.hash) this.show(this.parameters) }
      })
    }
    this.pagers[1].hidden = (page?.records.length ?? 0) < PAGE_RECORDS / 2
  }

  /** Whether a partition has offsets after the page by now. */
  #hasGrown(page) {
    const chains = cluster.topics.get(this.topic)?.chains ?? [], first = parseInt(this.query.partition ?? 0)
    return page.after.split(".").some((place, at) => chains[first + at]?.open[3] > Number(place))
  }
}
