// The URL of each view, such as #/topics/orders?offset=5. It is in the fragment, so the node needs no route for it.

import { isolated, make } from "./elements.js"

function decoded(text) {
  try { return decodeURIComponent(text) } catch { return text }  // typed by hand, with a stray percent sign
}

/** The kind of view, the name of its topic or group or else null, and its parameters. */
export function route() {
  const [, kind = "", name = null, query = ""] = location.hash.match(/^#\/([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/s) ?? []
  return { kind, name: name && decoded(name), parameters: Object.fromEntries(new URLSearchParams(query)) }
}

/** Parameters without a value are left out. */
export function url(kind, name = null, parameters = {}) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => (value ?? "") !== "")))
  return `#/${kind}${name === null ? "" : `/${encodeURIComponent(name)}`}${query && `?${query}`}`
}

/** The present URL with other values for some of its parameters, or for some of the given ones. */
export function changed(changes, parameters = route().parameters) {
  const { kind, name } = route()
  return url(kind, name, { ...parameters, ...changes })
}

/** A long name breaks after its dots. */
export const topicLink = name => make("a", { href: url("topics", name) }, ...name.split(/(?<=\.)/).flatMap((part, at) => at ? [make("wbr"), part] : [part]))

export const groupLink = name => make("a", { href: url("groups", name) }, isolated(name))
