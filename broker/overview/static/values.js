// How a record's bytes are shown: as text, as formatted JSON, or as binary. Each is `{ size, isCut }` with `text` or `hex`, or null.
// One that names a schema also has `decoded`: `{ schema, type, text, isCut }`, with `misfit` if it breaks that schema.

import { boundary, copier, make, plural, quiet, size } from "./elements.js"

const LINE_CHARACTERS = 240
const LINE_BYTES = 24
const BEFORE_MATCH = 22          // how much of a line comes before a match that would be out of sight
const MAX_DUMPED_BYTES = 16_384
const MAX_TOKENS = 50_000        // longer JSON is shown as it is
const MAX_INDENT = 40
const MAX_MARKS = 500            // of matches and invisible characters in one text
// Controls, and the marks that change the direction of text. Joiners stay: emoji and many scripts need them.
const INVISIBLE = /([\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff])/
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g

export const FORMATS = new Map([["AVRO", "Avro"], ["JSON", "JSON Schema"], ["PROTOBUF", "Protobuf"]])

const tag = (text, className = "") => make("span", { className: `tag ${className}` }, text)

/** A local time with its date and milliseconds. A producer may send any number. */
export function moment(ms) {
  const date = new Date(ms)
  return ms < 0 ? "no time" : isNaN(date) ? String(ms) : `${date.toLocaleString("sv")}.${String(ms % 1000).padStart(3, "0")}`
}

/** Where a search occurs, or -1. Lower case has another length in a few alphabets: then nothing is marked. */
function finder(text, find) {
  const lower = text.toLowerCase(), wanted = find.toLowerCase()
  return from => find && lower.length === text.length ? lower.indexOf(wanted, from) : -1
}

/** Text with its invisible characters spelled out. */
export function visible(text) {
  const parts = text.split(INVISIBLE), spelled = part => `U+${part.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}`
  if (parts.length > 2 * MAX_MARKS) return [parts.map((part, at) => at % 2 ? `‹${spelled(part)}›` : part).join("")]
  return parts.map((part, at) => at % 2 ? tag(spelled(part)) : part)
}

/** The same, with the matches of a search marked. */
function marked(text, find) {
  const parts = [], next = finder(text, find)
  let done = 0
  for (let at = next(0); at >= 0 && parts.length < 2 * MAX_MARKS; at = next(done)) {
    parts.push(...visible(text.slice(done, at)), make("mark", {}, ...visible(text.slice(at, done = at + find.length))))
  }
  return [...parts, ...visible(text.slice(done))]
}

/** One line for a table. */
export function inLine(data, find, ifNull = "null") {
  if (data === null) return [tag(ifNull)]
  if (data.decoded) {
    const label = data.decoded.misfit ? tag("breaks its schema", "warn") : tag(FORMATS.get(data.decoded.type))
    return [label, " ", ...inLine({ ...data.decoded, size: data.size || 1 }, find)]
  }
  if (!data.size) return [tag("empty")]
  if (data.hex !== undefined) return [tag(`binary, ${size(data.size)}`), " ", data.hex.slice(0, 2 * LINE_BYTES).match(/../g).join(" "), data.size > LINE_BYTES ? " …" : ""]
  const text = data.text.replace(/\s*[\n\r]\s*/g, " "), match = finder(text, find)(0)
  const start = match > 2 * BEFORE_MATCH ? boundary(text, match - BEFORE_MATCH) : 0
  const end = boundary(text, Math.min(start + LINE_CHARACTERS, text.length - (data.isCut ? 1 : 0)))  // the node may have cut the last one
  const isCut = data.isCut || end < text.length
  return [...isCut ? [tag(size(data.size)), " "] : [], start ? "…" : "", ...marked(text.slice(start, end), find), isCut ? "…" : ""]
}

/** The tokens of an object or array, or else null. They stay as they were written: parsing would round large numbers. */
export function jsonTokens(text) {
  if (!/^\s*[{[]/.test(text)) return null
  try {
    JSON.parse(text)
    const tokens = text.match(JSON_TOKEN)
    return tokens.length > MAX_TOKENS ? null : tokens
  } catch {
    return null  // it only begins like JSON
  }
}

function formatted(tokens, find) {
  const block = make("pre"), opens = token => token === "{" || token === "[", closes = token => token === "}" || token === "]"
  let depth = 0
  const newLine = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`
  tokens.forEach((token, at) => {
    if (opens(token)) { depth++; block.append(closes(tokens[at + 1]) ? token : token + newLine()) }
    else if (closes(token)) { depth--; block.append(opens(tokens[at - 1]) ? token : newLine() + token) }
    else if (token === ",") block.append(token + newLine())
    else if (token === ":") block.append(": ")
    else block.append(make("span", { className: tokens[at + 1] === ":" ? "name" : token[0] === '"' ? "string" : "literal" }, ...marked(token, find)))
  })
  return block
}

/** Rows of position, bytes and their ASCII characters. */
function dump(hex) {
  return hex.slice(0, 2 * MAX_DUMPED_BYTES).match(/.{1,32}/g).map((row, at) => {
    const bytes = row.match(/../g), letters = bytes.map(byte => byte >= "20" && byte < "7f" ? String.fromCharCode(parseInt(byte, 16)) : ".")
    return `${(16 * at).toString(16).padStart(4, "0")}  ${bytes.join(" ").padEnd(47)}  ${letters.join("")}`
  }).join("\n")
}

/** The JSON, and the bytes on request. */
function decodedInFull({ decoded: { schema, type, text, isCut, misfit }, ...stored }, find) {
  const tokens = isCut ? null : jsonTokens(text), block = tokens ? formatted(tokens, find) : make("pre", {}, ...marked(text, find))
  block.tabIndex = 0
  return [make("p", {}, quiet(`${FORMATS.get(type)}, schema ${schema}${isCut ? ", of which this is the beginning" : ""}`), isCut ? null : copier(text, block)),
    misfit ? make("p", { className: "warn" }, "It breaks this schema: ", ...visible(misfit)) : null, block,
    make("details", {}, make("summary", {}, "As stored"), ...inFull(stored, find))]
}

/** All that is known of a key or value, under a line that says what it is. */
export function inFull(data, find, ifNull = "null") {
  if (data?.decoded) return decodedInFull(data, find)
  if (!data?.size) return inLine(data, find, ifNull)
  const isBinary = data.hex !== undefined, tokens = isBinary || data.isCut ? null : jsonTokens(data.text)
  const block = isBinary ? make("pre", { className: "dump" }, dump(data.hex)) : tokens ? formatted(tokens, find) : make("pre", {}, ...marked(data.text, find))
  const isPart = data.isCut || (isBinary && data.size > MAX_DUMPED_BYTES)
  block.tabIndex = 0  // it may scroll
  return [make("p", {}, quiet(`${isBinary ? "binary" : tokens ? "JSON" : "text"}, ${plural(data.size, "byte")}${isPart ? ", of which this is the beginning" : ""}`),
    data.isCut ? null : copier(data.text ?? data.hex, block)), block]
}

/** A header's value, which is usually short. */
export const ofHeader = (data, find) => data?.decoded ? inFull(data, find) : data?.text && !data.isCut ? marked(data.text, find) : data?.size > LINE_BYTES ? inFull(data, find) : inLine(data, find)
