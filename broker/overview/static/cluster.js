// What the page knows of the cluster. Users choose the names, so they are keys of maps, never of plain objects.

const HISTORY_SECONDS = 300
const RATE_SECONDS = 5
export const TINTS = 5  // the colours of groups

export const sum = numbers => numbers.reduce((total, number) => total + number, 0)

/** What a number was at each of the last seconds. */
class History {
  constructor() { this.points = [] }

  add(time, value) {
    this.points.push([time, value])
    while (this.points[0][0] < time - HISTORY_SECONDS) this.points.shift()
  }

  /** How fast it has grown, per second. */
  rate(seconds = RATE_SECONDS) {
    const last = this.points.at(-1)
    const first = this.points.find(([time]) => time >= (last?.[0] ?? 0) - seconds)
    return first && last[0] > first[0] ? Math.max(0, last[1] - first[1]) / (last[0] - first[0]) : 0
  }

  /** A rate needs two points. */
  get hasRate() { return this.points.length > 1 }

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

export const cluster = { topics: new Map(), groups: new Map(), nodes: [], received: new History(), sent: new History(),
  repaired: new History(), away: new Set(), repairs: new Map(), mirrors: new Map() }

/** Among the holders of a segment: the object store. */
export const STORE = -2

export const isLive = nodeId => !cluster.away.has(nodeId) && cluster.nodes.some(node => node.id === nodeId)

/** The copies of a partition's sealed segments that nodes are making now. */
export const repairsOf = (topic, index) => cluster.repairs.get(`${index}/${topic}`) ?? []

/** "lost" if a sealed segment can't be read, "lacking" if it has too few live copies, or else "". */
export function shortage(chain, holders, bytes) {
  const live = holders.filter(isLive).length
  return !bytes || holders.includes(STORE) || live >= chain.copies ? "" : live ? "lacking" : "lost"
}

export const openShortage = chain => !chain.hasLeader ? "lost" : chain.inSync.length < chain.copies ? "lacking" : ""

/** How many segments of a chain have each shortage. A new chain comes whenever that may change. */
function shortages(chain) {
  if (!chain.shortages) {
    const counts = chain.shortages = { lost: 0, lacking: 0, "": 0 }
    for (const [holders, segments, bytes] of chain.older) counts[shortage(chain, holders, bytes)] += segments
    for (const segment of chain.sealed) counts[shortage(chain, segment[5], segment[4])]++
    counts[openShortage(chain)]++
  }
  return chain.shortages
}

/** How many offsets from this one on lie in the segments of a partition. */
function recordsFrom(offset, { open, gaps }) {
  return Math.max(0, open[3] - offset) - sum(gaps.map(([first, end]) => Math.max(0, end - Math.max(first, offset))))
}

/** The same without markers and aborted records. */
const unreadFrom = (offset, { open, gaps, hidden }) => Math.max(0, recordsFrom(offset, { open, gaps: [...gaps, ...hidden] }))

/**
 * A group's lag in the partition at a place in its columns, or null if it is unknown. Those of a queue also say how much
 * after its offset is done. This and `totalLag` follow protocol/lag.py, since only changed offsets are sent.
 */
export function lagAt([, offsets, done], at, chain) {
  if (!chain?.hasLeader) return null
  if (chain.start >= chain.open[3]) return 0
  if (offsets[at] === null || offsets[at] < 0) return null

  const first = Math.max(offsets[at], chain.start)
  return done ? Math.max(0, recordsFrom(first, chain) - done[at]) : unreadFrom(first, chain)
}

/** The sum of the known lags. It is 0 only if all are known. */
export const totalLag = lags => sum(lags.map(lag => lag ?? 0)) || (lags.includes(null) ? null : 0)

export const isQueue = group => group.protocol === "share"

/** How many records the members of a queue hold, in one topic or in all. */
export const inFlight = (group, topic = null) => sum([...group.committed].flatMap(([name, columns]) => topic === null || name === topic ? columns[3] ?? [] : []))

/** What has been written to a partition since it looked like `before`. */
function written(before, after) {
  const [id, , , end, bytes] = before.open
  const sealed = after.sealed.filter(segment => segment[0] >= id)
  return {
    records: unreadFrom(end, after),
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
    if (chain?.open[0] === id) this.setChain(index, { ...chain, open: [...chain.open.slice(0, 3), end, bytes, chain.open[5]] })
  }

  #count(before, after) {
    const more = written(before, after)
    this.total.records += more.records
    this.total.bytes += more.bytes
  }

  /** The size of one copy. */
  get stored() {
    return sum(this.chains.map(({ older, sealed, open }) =>
      sum(older.map(row => row[2])) + sum(sealed.map(row => row[4])) + open[4]))
  }

  /** How much of that is in the object store. */
  get inStore() {
    return sum(this.chains.flatMap(({ older, sealed }) => [
      ...older.map(([holders, , bytes]) => holders.includes(STORE) ? bytes : 0),
      ...sealed.map(([, , , , bytes, holders]) => holders.includes(STORE) ? bytes : 0)]))
  }

  /** Whether it may have more than is known, because a partition has no leader to tell its end. */
  get lacksEnds() { return this.chains.some(chain => !chain.hasLeader) }

  /** How full a segment is, from 0 to 1. */
  fullness([, , first, end, bytes]) { return Math.min(1, Math.max((end - first) / this.full[0], bytes / this.full[1])) }

  get greatestFullness() {
    return Math.max(0, ...this.chains.map(({ sealed, open }) => Math.max(...[...sealed, open].map(segment => this.fullness(segment)))))
  }

  /** How many full segments a chain has fewer than the longest. Its row leaves that much room, so that all rows have one scale. */
  shortfall(chain) {
    const length = ({ sealed }) => sum(sealed.map(segment => this.fullness(segment)))
    if (this.longest?.time !== cluster.time) this.longest = { time: cluster.time, length: Math.max(...this.chains.map(length)) }
    return Math.max(0, this.longest.length - length(chain))
  }

  segmentsThatAre(kind) { return sum(this.chains.map(chain => shortages(chain)[kind])) }

  get entries() { return sum(this.chains.map(chain => recordsFrom(chain.start, chain))) }

  /** The groups that read it, as pairs of name and group. */
  get readers() { return cluster.readers.get(this.name) ?? [] }

  /** That of its slowest group, or -1 without any. */
  get lag() { return Math.max(-1, ...this.readers.map(([, group]) => totalLag(this.lagsOf(group)) ?? 0)) }

  /** A group's lag in each partition. */
  lagsOf(group) {
    const columns = group.committed.get(this.name) ?? [[]]
    return columns[0].map((index, at) => lagAt(columns, at, this.chains[index]))
  }
}

/** The topics that a group reads, without those that its members no longer subscribe to. */
export const topicsOf = group => [...group.committed.keys()].filter(name => !group.dropped.includes(name))

/** A group's lag in each partition of its topics. */
export const lagsOf = group => topicsOf(group).flatMap(name => cluster.topics.get(name)?.lagsOf(group) ?? [null])

export const lagOf = group => totalLag(lagsOf(group))

let groupsSeen = 0

function takeFacts(facts) {
  const { time, findings, isFailingOver, nodes, groupsLeftOut, transactions } = facts
  Object.assign(cluster, { time, findings, isFailingOver, nodes, groupsLeftOut, transactions, mirrors: new Map(facts.mirrors),
    hasController: nodes.some(node => node.controller), mayLackGroups: facts.mayLackGroups, unstored: facts.unstored, away: new Set(facts.away), repairs: new Map() })
  for (const [topic, index, segment, node, source, done, bytes] of facts.repairs) {
    cluster.repairs.set(`${index}/${topic}`, [...repairsOf(topic, index), { segment, node, source, share: done / Math.max(bytes, 1) }])
  }
  for (const [name, group] of Object.entries(facts.groups)) {
    if (group === null) cluster.groups.delete(name)
    else cluster.groups.set(name, Object.assign(cluster.groups.get(name) ?? { lag: new History(), tint: `g${groupsSeen++ % TINTS}` }, group,
      { heading: group.heading, trends: group.trends ?? [], committed: new Map(Object.entries(group.committed)) }))
  }
  cluster.readers = new Map()
  for (const [name, group] of cluster.groups) {
    for (const topic of topicsOf(group)) (cluster.readers.get(topic) ?? cluster.readers.set(topic, []).get(topic)).push([name, group])
  }
}

export function remember() {
  for (const topic of cluster.topics.values()) {
    topic.records.add(cluster.time, topic.total.records)
    topic.bytes.add(cluster.time, topic.total.bytes)
  }
  for (const group of cluster.groups.values()) {
    const lag = lagOf(group)
    if (lag !== null) group.lag.add(cluster.time, lag)
  }
  cluster.received.add(cluster.time, sum(cluster.nodes.map(node => node.received ?? 0)))
  cluster.repaired.add(cluster.time, sum(cluster.nodes.map(node => node.repaired ?? 0)))
  cluster.sent.add(cluster.time, sum(cluster.nodes.map(node => node.sent ?? 0)))
}

export function takePicture(picture) {
  Object.assign(cluster, { id: picture.cluster, node: picture.node, bootstrap: picture.bootstrap, partitions: picture.partitions,
    topicsLeftOut: picture.topicsLeftOut, commands: picture.commands })
  for (const name of cluster.topics.keys()) if (!Object.hasOwn(picture.topics, name)) cluster.topics.delete(name)
  for (const name of cluster.groups.keys()) if (!Object.hasOwn(picture.groups, name)) cluster.groups.delete(name)
  for (const [name, facts] of Object.entries(picture.topics)) {
    if (cluster.topics.get(name)?.id === facts.id) cluster.topics.get(name).take(facts)
    else cluster.topics.set(name, new Topic(name, facts))
  }
  takeFacts(picture)
}

export function takeChange(change) {
  takeFacts(change)
  for (const [name, chains] of Object.entries(change.chains)) {
    for (const [index, chain] of Object.entries(chains)) cluster.topics.get(name)?.setChain(Number(index), chain)
  }
  for (const [name, numbers] of Object.entries(change.ends)) {
    for (let at = 0; at < numbers.length; at += 4) cluster.topics.get(name)?.setEnd(...numbers.slice(at, at + 4))
  }
}

/** By node id: how many partitions it leads, its copies of segments, and their bytes. Of internal topics, only the bytes count. */
export function holdings() {
  const held = new Map([...cluster.nodes, { id: STORE }].map(node => [node.id, { led: 0, segments: 0, bytes: 0 }]))
  for (const topic of cluster.topics.values()) {
    const add = (ids, segments, bytes, led = 0) => {
      for (const node of ids.map(id => held.get(id)).filter(Boolean)) {
        node.bytes += bytes
        if (!topic.internal) { node.segments += segments; node.led += led }
      }
    }
    for (const { older, sealed, open } of topic.chains) {
      for (const row of older) add(...row)
      for (const segment of sealed) add(segment[5], 1, segment[4])
      add(open[5], 1, open[4])
      add([open[1]], 0, 0, 1)
    }
  }
  return held
}
