// The records that a topic's view shows: answers of /browse, joined. They run from old to new.

export const PAGE_RECORDS = 50

/** Join an answer to one end of a page. If they have too many records, the oldest go. The cursors begin at `firstPartition`. */
export function joined(page, answer, { isOlder, firstPartition }) {
  const [old, young] = isOlder ? [answer, page] : [page, answer]
  const records = [...old.records, ...young.records]
  const dropped = records.splice(0, Math.max(0, records.length - PAGE_RECORDS))

  const before = old.before.split(".")
  const places = young.after.split(".").map((_, at) => before[at] ?? 0)  // partitions may have been added
  for (const { partition, offset } of dropped) places[partition - firstPartition] = offset + 1

  return {
    records,
    topicId: page.topicId,
    before: places.join("."),
    after: young.after,
    older: old.older + dropped.length,
    newer: young.newer,
    searched: page.searched + answer.searched,
    reached: answer.reached ?? page.reached,
    problems: [...new Set([...page.problems, ...answer.problems])],
  }
}
