// What the page asks of its node. All URLs are relative, since a proxy may serve it under a path. A page in the background has no connection.

import { remember, takeChange, takePicture } from "./cluster.js"
import { showLoss } from "./health.js"

const RETRY_MS = 2000
const NO_ANSWER = "This node doesn't answer."
const SILENCE_MS = 15_000  // a node sends something each second

let source = null, timer = null, draw = null

function disconnect() {
  source?.close()
  source = null
  clearTimeout(timer)
}

/** Say that what is shown can't be trusted, and start again with a whole picture. */
function giveUp(why) {
  disconnect()
  document.body.classList.add("lost")
  showLoss(`${why} Trying again…`)
  timer = setTimeout(() => document.hidden || connect(), RETRY_MS)
}

function connect() {
  disconnect()
  const own = source = new EventSource("live")
  const expectEvent = () => {
    clearTimeout(timer)
    timer = setTimeout(() => giveUp(NO_ANSWER), SILENCE_MS)
  }
  const taking = take => event => {
    expectEvent()
    take(JSON.parse(event.data))
    remember()
    draw()
    document.body.classList.remove("lost")
  }
  source.addEventListener("picture", taking(takePicture))
  source.addEventListener("change", taking(takeChange))
  source.onerror = async () => {
    const why = own.readyState === EventSource.CLOSED ? await whyRefused() : NO_ANSWER
    if (own === source) giveUp(why)
  }
  expectEvent()
}

/** An EventSource doesn't tell what it got instead of a stream, so this asks again. */
async function whyRefused() {
  try {
    const response = await get("live")
    if (!response.ok) return await refusalIn(response)

    await response.body.cancel()
    return "This node's live updates have failed."
  } catch {
    return NO_ANSWER
  }
}

// fetch refuses a relative URL if the page was opened as user:password@host.
const get = target => fetch(new URL(target, location.origin + location.pathname))

async function refusalIn(response) {
  const isFromNode = response.headers.get("Content-Type")?.startsWith("text/plain")
  return isFromNode ? (await response.text()).trim() : `A proxy answered with status ${response.status}.`
}

/** Keep `cluster` up to date, and call this after each change. */
export function watch(onChange) {
  draw = onChange
  addEventListener("error", event => giveUp(`This page couldn't be drawn (${event.message}).`))
  addEventListener("unhandledrejection", event => giveUp(`This page couldn't be drawn (${event.reason}).`))
  document.addEventListener("visibilitychange", () => document.hidden ? disconnect() : connect())
  connect()
}

/** The JSON at a path as `answer`, or else the reason as `refusal`, with the HTTP `status` if there is one. */
export async function ask(path, parameters) {
  try {
    const response = await get(`${path}?${new URLSearchParams(parameters)}`)
    return response.ok ? { answer: await response.json() } : { refusal: await refusalIn(response), status: response.status }
  } catch {
    return { refusal: NO_ANSWER }
  }
}
