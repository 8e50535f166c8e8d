// Commands that the viewer can copy into a terminal.

import { cluster } from "/cluster.js"
import { copier, make } from "/elements.js"

/** How a name is typed in a shell. Invisible characters are spelled out, since a terminal would act on them. */
export function quoted(name) {
  if (/^[\w.-]+$/.test(name)) return name
  const spelled = character => [...new TextEncoder().encode(character)].map(byte => `\\x${byte.toString(16).padStart(2, "0")}`).join("")
  const invisible = /[\p{C}\p{Zl}\p{Zp}]/gu
  if (name.search(invisible) < 0) return `'${name.replaceAll("'", "'\\''")}'`
  return `$'${name.replace(/['\\]/g, "\\$&").replace(invisible, spelled)}'`
}

/** A command about a topic or group. A name that looks like an option goes after all options. */
export function commandLine(words, name, options = "", argument = "") {
  const named = quoted(name) + argument, rest = options + bootstrapOption()
  return name.startsWith("-") ? `walrusmq ${words}${rest} -- ${named}` : `walrusmq ${words} ${named}${rest}`
}

export const bootstrapOption = () => cluster.bootstrap === "127.0.0.1:9092" ? "" : ` -b ${cluster.bootstrap}`

/** A finding's command, aimed at this cluster. Some commands work on files, and take no address. */
export function aimed(line) {
  if (/^walrusmq (node recover|certificates|serve|dump)\b/.test(line)) return line
  const [beforeName] = line.match(/^[^']*?(?= -- )/) ?? [line]
  return beforeName + bootstrapOption() + line.slice(beforeName.length)
}

export function command(what, text) {
  const code = make("code", {}, text)
  return make("div", { className: "command" }, make("span", {}, what), copier(text, code, code))
}
