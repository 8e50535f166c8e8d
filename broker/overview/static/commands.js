// Commands that the viewer can copy into a terminal. The node writes them: see page_commands.py.

import { ask } from "./connection.js"
import { copier, make, quiet } from "./elements.js"

const RETRY_MS = 2000

export function command(what, line) {
  const code = make("code", {}, line ?? "")
  return make("div", { className: "command" }, make("span", {}, what),
    line === null ? quiet("This name can't be written safely for a shell.") : copier(line, code, code))
}

/** The commands for a topic, group, queue or transaction, such as { topic: "orders" }. They appear when the node answers. */
export function commandsAbout(subject) {
  const list = make("div")
  const load = async () => {
    const { answer, refusal } = await ask("commands", subject)
    list.replaceChildren(...answer ? answer.map(({ what, line }) => command(what, line)) : [quiet(refusal)])
    if (!answer) setTimeout(() => list.isConnected && load(), RETRY_MS)
  }
  load()
  return list
}
