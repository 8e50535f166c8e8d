// The page changes by itself. When that takes away the element with the keyboard's focus, the focus goes to what has taken its place.

const FOCUSABLE = "a[href], button, input, select, summary, [tabindex]"

/** The focused element and its ancestors, each with its place in its parent. */
let trail = []

const canFocus = element => element.matches(FOCUSABLE) && element.getClientRects().length > 0

function remember(focused) {
  trail = []
  for (let element = focused; element.parentElement; element = element.parentElement) {
    trail.push({ element, parent: element.parentElement, at: [...element.parentElement.children].indexOf(element) })
  }
}

/** What is now at the lost element's place, or else after it, or else before it. */
function successor() {
  for (const { parent, at } of trail) {
    const children = parent.isConnected ? [...parent.children] : []
    for (const child of [...children.slice(at), ...children.slice(0, at).reverse()]) {
      const found = [child, ...child.querySelectorAll(FOCUSABLE)].find(canFocus)
      if (found) return found
    }
  }
  return null
}

function restore(changes) {
  const focused = document.activeElement, lost = trail[0]?.element
  if (focused !== document.body && canFocus(focused)) return remember(focused)
  if (!lost) return

  // An element that stays where it is loses the focus only because the viewer wants that.
  const hasMoved = changes.some(change => [...change.removedNodes].some(node => node.contains(lost)))
  const next = !canFocus(lost) ? successor() : hasMoved ? lost : null
  trail = []
  next?.focus({ preventScroll: true })
}

export function keepFocus() {
  addEventListener("focusin", event => remember(event.target))
  addEventListener("pointerdown", () => { trail = [] })
  new MutationObserver(restore).observe(document.body, { subtree: true, childList: true, attributeFilter: ["hidden"] })
}
