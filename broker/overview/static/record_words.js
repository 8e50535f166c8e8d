// What a topic's view says about its page of records.

import { exact, plural } from "./elements.js"
import { PAGE_RECORDS } from "./record_page.js"
import { moment } from "./values.js"

const UNKNOWN = "Whether there are records can't be known now."

const matches = count => `${count ? exact(count) : "No"} ${count === 1 ? "match" : "matches"}`

export function ofListing({ records, older, newer, problems }, order) {
  if (records.length) return `${plural(records.length, "record")}, the ${order === "oldest" ? "oldest" : "newest"} first.`
  if (problems.length) return UNKNOWN
  return older || newer ? "No records from here on." : "No records."
}

export function ofSearch({ records, searched, older, newer, reached, problems }, isBackward) {
  const left = isBackward ? older : newer, found = matches(records.length), all = plural(searched + left, "offset")
  if (left) return `${found} in ${exact(searched)} of ${all}${reached === null ? "" : `, ${isBackward ? "back" : "up"} to ${moment(reached).slice(0, -4)}`}.`
  if (problems.length) return `${found} in ${all}. Some may be missing.`
  return `${found} in ${all}. The search has reached the ${isBackward ? "oldest" : "newest"} record.`
}

/** `passed` counts offsets. In a topic that `hasMarkers`, not all of those are records. */
export function ofFollowing({ records, problems }, passed, hasMarkers) {
  if (passed) {
    const count = `${hasMarkers ? "Up to " : ""}${plural(passed, "record")} ${passed === 1 ? "was" : "were"}`
    return `Following: new records appear at the top. ${count} passed over, since only the last ${PAGE_RECORDS} fit. "Older" leads to them.`
  }
  if (records.length) return "Following: new records appear at the top."
  return problems.length ? `Following. ${UNKNOWN}` : "Following: no records yet."
}

export function ofFollowedSearch({ records, searched, newer }) {
  const found = records.length < PAGE_RECORDS ? matches(records.length).toLowerCase() : `the last ${matches(records.length)}`
  const rest = newer ? ` ${plural(newer, "new one")} ${newer === 1 ? "is" : "are"} still to be searched.` : ""
  return `Following: ${found} in ${plural(searched, "offset")}.${rest}`
}

/** Why the page that a link has led to doesn't begin with the link's record. */
export function ofMissingRecord(page, { partition = 0, offset, topicId = page.topicId }) {
  const place = `at offset ${offset} of partition ${partition}`
  if (topicId !== page.topicId) return `The record ${place} is gone. Its topic was deleted and created again.`
  if (page.problems.length && Number(page.before) <= Number(offset)) return `The record ${place} can't be read now.`
  if (!page.records.length && Number(page.after) <= Number(offset)) return `There is no record ${place} yet.`
  return `The record ${place} is gone.${page.records.length ? " These are the next ones." : ""}`
}
