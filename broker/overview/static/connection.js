// What the page asks of its node. All URLs are relative, since a proxy may serve it under a path. A page in the background has no connection.

import { remember, takeChange, takePicture } from "./cluster.js"
import { showHealth, showOtherPages } from "./health.js"

const RETRY_MS = 2000
const SILENCE_MS = 15_000  // a node sends something each second

let source = null, timer = null, draw = null

function disconnect() {
  source?.close()
  clearTimeout(timer)
}

/** Say that what is shown can't be trusted, and start again with a whole picture. */
function giveUp(why) {
  disconnect()
  document.body.classList.add("lost")
  showHealth([["bad", `${why} Trying again…`]])
  timer = setTimeout(() => document.hidden || connect(), RETRY_MS)
}

function connect() {
  disconnect()
  source = new EventSource("live")
  const lost = () => {
    giveUp("This node doesn't answer.")
    showOtherPages()
  }
  const taking = take => event => {
    clearTimeout(timer)
    timer = setTimeout(lost, SILENCE_MS)
    take(JSON.parse(event.data))
    remember()
    draw()
    document.body.classList.remove("lost")
  }
  source.addEventListener("picture", taking(takePicture))
  source.addEventListener("change", taking(takeChange))
  source.onerror = lost
}

/** Keep `cluster` up to date, and call this after each change. */
export function watch(onChange) {
  draw = onChange
  addEventListener("error", event => giveUp(`This page couldn't be drawn (${event.message}).`))
  addEventListener("unhandledrejection", event => giveUp(`This page couldn't be drawn (${event.reason}).`))
  document.addEventListener("visibilitychange", () => document.hidden ? disconnect() : connect())
  connect()
}

/** The JSON at a path as `answer`, or else the reason as `refusal`. */
export async function ask(path, parameters) {
  try {
    // fetch refuses a relative URL if the page was opened as user:password@host.
    const response = await fetch(new URL(`${path}?${new URLSearchParams(parameters)}`, location.origin + location.pathname))
    if (response.ok) return { answer: await response.json() }

    const isFromNode = response.headers.get("Content-Type")?.startsWith("text/plain")
    return { refusal: isFromNode ? await response.text() : `A proxy answered with status ${response.status}.` }
  } catch {
    return { refusal: "This node doesn't answer." }
  }
}
