// A topic's records: page by page, searched, or followed. The node reads for a second at most, and says where to go on.

import { cluster } from "./cluster.js"
import { ask } from "./connection.js"
import { fill, make, section } from "./elements.js"
import { MAX_PARTITIONS, NOWHERE, RecordForm } from "./record_form.js"
import { joined, PAGE_RECORDS } from "./record_page.js"
import { RecordRows } from "./record_rows.js"
import { ofFollowedSearch, ofFollowing, ofListing, ofMissingRecord, ofSearch } from "./record_words.js"
import { changed, route } from "./routes.js"
import { bar } from "./table.js"

const SEARCH_MS = 10_000  // then the viewer decides whether to go on
const RETRY_MS = 3000     // after a refusal, or a page with problems
const LASTING_REFUSALS = [400, 403]

const RECREATED = "This topic was deleted and created again. These are the records of the new one."
const NO_PARTITION = "The link names a partition that this topic doesn't have. These are the records of those that it has."

const pick = (parameters, ...names) => Object.fromEntries(names.filter(name => parameters[name]).map(name => [name, parameters[name]]))

const note = (className, ...children) => make("p", { className }, ...children)

export class Records {
  /** What is shown: see record_page.js. */
  page = null
  /** What stands for the reading in progress, or null. An answer to an earlier one is dropped. */
  reading = null
  /** The ids that the topic's name has had, the latest last. The node's picture and its answers don't change at the same time. */
  topicIds = []
  /** What marks the history's entry for the shown list, once a record is opened. Back then only closes the record. */
  listId = null
  form = new RecordForm(() => this.show(this.parameters))
  follow = make("a", { className: "action follow" })
  status = make("span", { role: "status" })
  progress = make("span")
  button = make("button", { type: "button", className: "action", onclick: () => this.#isBusy ? this.#stop() : this.#read() })
  notes = make("div", { className: "notes" })
  pagers = [0, 1].map(() => make("nav", { className: "pager", ariaLabel: "Pages" }, ...[0, 1, 2, 3].map(() => make("a"))))

  /** The promise `aboveIsShown` is fulfilled when the parts above the records have their height. */
  constructor(topic, aboveIsShown) {
    Object.assign(this, { topic, aboveIsShown })
    this.rows = new RecordRows(topic, () => this.#nameOpenRecord())
    this.element = section("records", "Records", [this.follow], make("div", { className: "scroll" }, this.form.element,
      make("div", { className: "status" }, this.progress, this.status, this.button, this.pagers[0]), this.notes, this.rows.element, this.pagers[1]))
    this.element.onclick = event => this.#clicked(event)
  }

  /** Read what the URL names. */
  show(given) {
    if (this.rows.hasOpenRow && history.state?.listId === this.listId) return this.rows.closeAll()

    this.listId = Math.random()
    const parameters = { ...given, find: given.find?.trim() }, { follow } = parameters
    const query = { topic: this.topic, decode: 1, ...pick(parameters, "partition", "find", "in") }
    const goesOn = Boolean(this.page) && JSON.stringify(query) === JSON.stringify(this.query)
    const resumes = goesOn && this.isPaused && follow
    this.isPaused = goesOn && this.parameters.follow && parameters.before === this.page.after

    const start = follow ? {} : pick(parameters, "before", "after", "offset", "time", "from")
    Object.assign(this, { parameters, query, start, passed: 0, whyRestarted: null, missing: null, isLinkPending: Boolean(parameters.open && start.offset) })
    this.form.show(parameters)
    if (this.isPaused || resumes) {
      this.reading = this.seenState = null
      return this.#nameOpenRecord()
    }

    this.isBackward = !(start.after || start.offset || start.time || start.from === "oldest")
    this.element.style.minHeight = `${this.element.offsetHeight}px`  // or the window would jump while the table is empty
    this.#showPage(null)
    this.#read()
  }

  close() { this.reading = null }

  /** Called each second. */
  draw() {
    const topic = cluster.topics.get(this.topic), isDeleted = this.isListed && !topic
    this.isListed = Boolean(topic)
    this.form.offerPartitions(topic?.partitions ?? 0)

    if (topic) this.#noticeTopic(topic.id)
    if (isDeleted) this.show(this.parameters)
    if (!this.reading && !this.rows.hasOpenRow) this.#keepUp()
    this.#drawStatus()
  }

  get #isBusy() { return Boolean(this.reading && !this.reading.isQuiet) }

  get #left() { return this.isBackward ? this.page.older : this.page.newer }

  get #canGoOn() { return !this.page || (this.page.records.length < PAGE_RECORDS && this.#left > 0) }

  get #firstPartition() { return parseInt(this.query.partition ?? 0) }

  get #chains() { return cluster.topics.get(this.topic)?.chains ?? [] }

  /** A text that changes when records come or go. */
  get #state() { return this.#chains.map(({ start, open, hasLeader }) => [start, open[3], hasLeader]).join() }

  /** Start again if the name now belongs to another topic. The old one's offsets mean nothing in it. */
  #noticeTopic(id) {
    if (!this.topicIds.includes(id) && this.topicIds.push(id) > 1) this.#restart(RECREATED)
  }

  /** Whether the URL's partition, or an offset of its cursor, is beyond the topic's partitions. */
  get #namesMissingPartition() {
    const { partition = "0", before, after } = this.parameters
    const lastInCursor = this.#firstPartition + (before ?? after ?? "").split(".").length - 1
    return Math.max(Number(partition.split("-").at(-1)), lastInCursor) >= cluster.topics.get(this.topic)?.partitions
  }

  /** Forget the place in the topic, and the choice of partitions unless they exist. A search stays. */
  #restart(why) {
    const kept = pick(this.parameters, "follow", "from", ...this.#namesMissingPartition ? [] : ["partition"])
    history.replaceState(history.state, "", changed({ ...NOWHERE, partition: "", ...kept }, this.parameters))
    this.page = null
    this.show(route().parameters)
    this.whyRestarted = why
  }

  /** Read again if what is shown may no longer be true. A full page and a search stay as they are, unless they are followed. */
  #keepUp() {
    const { page, parameters: { find, follow } } = this
    const isChanged = this.#state !== this.seenState || (!this.isListed && cluster.topicsLeftOut > 0)
    const isRetryDue = performance.now() - this.answeredMs > RETRY_MS

    if (!page) {
      const mayPass = this.refusal?.status === 404 ? isChanged || (this.isListed && isRetryDue) : isRetryDue
      if (mayPass && !LASTING_REFUSALS.includes(this.refusal?.status) && !this.isStopped) this.#read({ isQuiet: true })
    } else if (follow) {
      if (isChanged || page.newer || page.problems.length || this.refusal) this.#readNews()
    } else if (!this.isPaused && !(find && page.searched)) {
      const isFull = page.records.length === PAGE_RECORDS
      const isOutdated = page.problems.length || this.refusal ? isRetryDue : isChanged && !isFull && !this.#left
      if (isOutdated) this.#read({ isQuiet: true, anew: isFull && this.isBackward ? { before: page.after } : this.start })
    }
  }

  #stop() {
    this.isStopped = true
    this.#finish()
  }

  #finish() {
    this.reading = null
    this.element.style.minHeight = ""
    this.#drawStatus()
  }

  /** The node's answer, or null if there is none to show. */
  async #ask(reading, parameters) {
    const state = this.#state, { answer, refusal, status } = await ask("browse", { ...this.query, ...parameters })
    if (answer && reading === this.reading) this.#noticeTopic(answer.topicId)
    if (status === 400 && reading === this.reading && this.#namesMissingPartition) this.#restart(this.whyRestarted ?? NO_PARTITION)
    if (reading !== this.reading || (reading.isQuiet && this.rows.hasOpenRow)) return null
    if (answer && answer.topicId !== this.topicIds.at(-1)) return null

    Object.assign(this, { seenState: state, answeredMs: performance.now(), refusal: answer ? null : { text: refusal, status } })
    if (status === 404) this.#showPage(null)
    return answer ?? null
  }

  /** Ask until the page is full, or the topic or the time is at its end. With `anew`, a page that starts there replaces the present one. */
  async #read({ isQuiet = false, anew = null } = {}) {
    const reading = this.reading = { isQuiet }, until = performance.now() + SEARCH_MS, { isBackward } = this
    this.isStopped = false
    this.answeredMs = performance.now()
    if (!isQuiet) this.refusal = null

    let page = anew ? null : this.page
    do {
      this.#drawStatus()
      const start = page ? pick(page, isBackward ? "before" : "after") : anew ?? this.start
      const answer = await this.#ask(reading, { ...start, limit: PAGE_RECORDS - (page?.records.length ?? 0) })
      if (!answer) break
      page = page ? joined(page, answer, { isOlder: isBackward, firstPartition: this.#firstPartition }) : answer
      this.#showPage(page)
      if (!answer.searched) break
    } while (this.#canGoOn && performance.now() < until)

    if (reading !== this.reading) return
    this.#finish()
    if (page && this.isLinkPending) this.#openLinkedRecord()
  }

  /** A search goes through all new records. Without one, the node sends the last of them, and counts the others. */
  async #readNews() {
    const reading = this.reading = { isQuiet: true }, { find } = this.query
    const answer = await this.#ask(reading, { [find ? "after" : "since"]: this.page.after })
    if (answer && !find && answer.older) {
      this.passed += answer.older
      this.#showPage(answer, true)  // a page has no holes
    } else if (answer) {
      this.#showPage(joined({ ...this.page, problems: [] }, answer, { isOlder: false, firstPartition: this.#firstPartition }), true)
    }
    if (reading === this.reading) this.#finish()
  }

  #showPage(page, isNews = false) {
    const records = page?.records ?? []
    this.page = page
    this.rows.draw(this.parameters.order === "oldest" ? records : records.toReversed(), { ...this.parameters, topicId: page?.topicId }, isNews)
  }

  /** Open the record of a link and scroll to it, or to the reason why it is missing. */
  async #openLinkedRecord() {
    const { page, parameters } = this, [first] = this.rows.rows.values(), wasMissing = this.missing
    const isFound = String(first?.record.offset) === parameters.offset && (parameters.topicId ?? page.topicId) === page.topicId
    this.isLinkPending = !isFound
    this.missing = isFound ? null : ofMissingRecord(page, parameters)
    if (isFound && !first.details) first.toggle()
    this.#drawStatus()
    if (wasMissing) return

    await this.aboveIsShown
    if (parameters !== this.parameters) return
    const target = isFound ? first.element : this.notes
    target.scrollIntoView()
    if (isFound) first.opener.focus({ preventScroll: true })
  }

  /** While a record is open, the address bar has its link. A list's records share one entry in the history, after the list's. */
  #nameOpenRecord() {
    const link = this.rows.lastOpened?.link
    if (link && !this.parameters.open && !history.state?.isForRecords) {
      history.replaceState({ ...history.state, listId: this.listId }, "")
      history.pushState({ isForRecords: true }, "", link)
    } else {
      history.replaceState(history.state, "", link ?? changed({ open: "", topicId: "" }, this.parameters))
    }
    this.#drawStatus()
  }

  #clicked(event) {
    const link = event.target.closest("a[href]")
    if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return

    if (link.parentElement === this.pagers[1]) {
      this.element.scrollIntoView()
      this.pagers[0].children[[...this.pagers[1].children].indexOf(link)].focus({ preventScroll: true })
    }
    if (link.hash === location.hash) {  // the browser would do nothing
      event.preventDefault()
      this.show(route().parameters)
    }
  }

  #summary() {
    const { page, parameters: { find, follow, order } } = this
    if (!page) return this.#isBusy ? find ? "Searching…" : "Reading…" : ""
    if (!follow) return find ? ofSearch(page, this.isBackward) : ofListing(page, order)
    if (this.rows.hasOpenRow) return "Following waits while a record is open."
    return find ? ofFollowedSearch(page) : ofFollowing(page, this.passed, this.#chains.some(chain => chain.hidden.length))
  }

  #drawStatus() {
    const { page, parameters } = this, { find, follow } = parameters, isBusy = this.#isBusy
    this.follow.href = changed(follow ? { ...NOWHERE, before: page?.after } : { ...NOWHERE, order: "", follow: 1 }, parameters)
    this.follow.classList.toggle("on", Boolean(follow))
    fill(this.follow, follow ? "Stop following" : "Follow live")

    this.status.ariaLive = isBusy || follow ? "off" : "polite"
    fill(this.status, this.#summary())
    fill(this.progress, find && page && !follow ? bar(page.searched / (page.searched + this.#left || 1)) : "")
    this.button.hidden = isBusy ? !find && document.activeElement !== this.button : Boolean(follow) || !this.#canGoOn
    fill(this.button, isBusy ? "Stop" : !page ? "Try again" : find ? "Search further" : "Read further")

    this.#drawNotes()
    this.#drawPagers()
  }

  #drawNotes() {
    const isHeld = cluster.transactions.some(each => each.heldBack && each.topics.includes(this.topic))
    fill(this.notes,
      this.whyRestarted ? note("warn", this.whyRestarted) : null,
      this.missing ? note("warn", this.missing) : null,
      this.refusal ? make("p", { className: "bad", role: "alert" }, this.refusal.text) : null,
      ...(this.page?.problems ?? []).map(text => note("warn", text)),
      isHeld ? note("quiet", "A transaction is open. Records from its start on appear once it has ended.") : null,
      this.#widerSearch())
  }

  /** The offer to search everything, or null if this is no search in a part. */
  #widerSearch() {
    const { parameters, query, start } = this, partitions = cluster.topics.get(this.topic)?.partitions
    const isPart = (query.partition && partitions !== 1) || start.before || start.after || Number(start.offset) || start.time
    if (!query.find || !isPart) return null

    const href = changed({ ...NOWHERE, ...pick(parameters, "follow"), partition: "", order: "" }, parameters)
    const offer = partitions > MAX_PARTITIONS ? `Search all of partitions 0 to ${MAX_PARTITIONS - 1}` : "Search the whole topic"
    return note("quiet", "This search covers only a part of the topic. ", make("a", { href }, offer))
  }

  #drawPagers() {
    const { page, parameters } = this, hasNewer = page && (page.newer || this.#hasGrown(page))
    const steps = [["Newest", {}], ["Newer", hasNewer && { after: page.after }], ["Older", page?.older && { before: page.before }], ["Oldest", { from: "oldest" }]]
    if (parameters.order === "oldest") steps.reverse()

    for (const pager of this.pagers) {
      steps.forEach(([text, start], at) => {
        const link = pager.children[at]
        fill(link, ["", "‹ ", "", ""][at] + text + ["", "", " ›", ""][at])
        link.tabIndex = start ? 0 : -1  // it keeps the focus while the next page loads
        if (start) link.href = changed({ ...NOWHERE, ...start, ...text.endsWith("est") ? { order: start.from } : {} }, parameters)
        else link.removeAttribute("href")
      })
    }
    this.pagers[1].hidden = (page?.records.length ?? 0) < PAGE_RECORDS / 2
  }

  /** Whether a partition has offsets after the page by now. */
  #hasGrown(page) {
    return page.after.split(".").some((place, at) => this.#chains[this.#firstPartition + at]?.open[3] > Number(place))
  }
}
