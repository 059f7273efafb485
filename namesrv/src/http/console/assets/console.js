// Keeps a page up to date. Everything else works without this script.
// The server renders the page again, and only what differs is changed here, so that the focus, a selection, a half-typed
// search and the place of a screen reader all stay.

const pause = /** @type {HTMLButtonElement} */ (document.getElementById("pause"));
const connection = /** @type {HTMLElement} */ (document.getElementById("connection"));
const RETRY_MS = 3000;
const PATIENCE_MS = 15000;

/** @type {EventSource | undefined} */
let changes;
let isPaused = false;
let isLoading = false;
let isOutdated = false;

/** @param {"Live" | "Paused" | "Not up to date"} state */
function show(state) {
  // Screen readers announce each change of this text.
  if (connection.textContent === state) return;
  connection.textContent = state;
  connection.className = { Live: "good", Paused: "dim", "Not up to date": "bad" }[state];
}

/**
 * Makes a node like a newer one.
 * @param {ChildNode} node
 * @param {ChildNode} newer
 */
function update(node, newer) {
  if (node.isEqualNode(newer)) return;
  if (!(node instanceof Element && newer instanceof Element && node.tagName === newer.tagName)) {
    node.replaceWith(newer);
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (!newer.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of newer.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  const children = [...node.childNodes];
  const newerChildren = [...newer.childNodes];
  newerChildren.forEach((child, at) => (children[at] ? update(children[at], child) : node.append(child)));
  children.slice(newerChildren.length).forEach((child) => child.remove());
}

/**
 * Moves the focus back to the link with this address, or off all links if it is gone. `update` pairs rows by position, so
 * the focused link may lead to another topic or broker now.
 * @param {string} href
 */
function refocus(href) {
  const focused = document.activeElement;
  if (focused instanceof HTMLAnchorElement && focused.href === href) return;
  const same = [...document.links].find((link) => link.href === href);
  (same ?? document.getElementById("content"))?.focus({ preventScroll: true });
}

/** Loads the page again, one request at a time. */
async function refresh() {
  isOutdated = true;
  if (isLoading) return;
  isLoading = true;
  while (isOutdated && changes) {
    isOutdated = false;
    try {
      const headers = { accept: "text/html", "signpost-refresh": "1" };
      const answer = await fetch(location.href, { headers, signal: AbortSignal.timeout(PATIENCE_MS) });
      // The login has ended, or its role does not suffice any more.
      if (answer.redirected || answer.status === 403) return location.reload();
      if (!answer.ok) throw new Error(answer.statusText);
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      if (!changes) break;
      const focused = document.activeElement;
      const link = focused instanceof HTMLAnchorElement ? focused.href : undefined;
      for (const id of ["page", "who", "serving"]) {
        const [node, newer] = [document.getElementById(id), page.getElementById(id)];
        if (node && newer) update(node, newer);
      }
      if (link) refocus(link);
      show("Live");
    } catch {
      if (changes) show("Not up to date");
    }
  }
  isLoading = false;
}

/** Follows the changes while the page is seen. Browsers have only six connections to a server for all their tabs. */
function follow() {
  changes?.close();
  changes = undefined;
  if (isPaused || document.hidden) return;
  const stream = new EventSource(pause.dataset["changes"] ?? "");
  // The server sends an event every few seconds, so silence means that it is frozen or cut off.
  let silence = 0;
  const expectEvent = () => {
    clearTimeout(silence);
    silence = setTimeout(() => changes === stream && show("Not up to date"), PATIENCE_MS);
  };
  stream.onmessage = () => {
    expectEvent();
    void refresh();
  };
  stream.onerror = () => {
    stream.close();
    show("Not up to date");
    void refresh();
    setTimeout(() => changes === stream && follow(), RETRY_MS);
  };
  expectEvent();
  changes = stream;
}

pause.hidden = false;
pause.addEventListener("click", () => {
  isPaused = !isPaused;
  pause.textContent = isPaused ? "Resume" : "Pause";
  if (isPaused) show("Paused");
  follow();
});
// A name that is pasted into a search often ends with a blank. The server does not trim it, because a link may lead to a name that has one.
document.addEventListener("change", ({ target }) => {
  if (target instanceof HTMLInputElement) target.value = target.value.trim();
});
document.addEventListener("visibilitychange", follow);
follow();
