// Keeps the page up to date, and says when it is not. Without this script the page is complete but static.
// It is served after page.js, as one file.

const POLL_MS = 2000;
const TIMEOUT_MS = 20000; // a hung server keeps its connections open, so only a timeout reveals it
const STALE_MS = 25000; // the server can also keep answering while its scan is stuck
const POINTER_PAUSE_MS = 2000;
const SELECTION_PAUSE_MS = 10000; // a command stays selected long after it was pasted

const TONES = { live: "good", paused: "neutral", stale: "warning", lost: "critical" };
const TITLE_MARKS = { stale: "STALE, was ", lost: "DISCONNECTED, was " }; // a background tab shows only its title

const indicator = document.getElementById("live");
const main = document.querySelector("main");
let connection = "live";
let title = document.title;
let staleAt = findStaleAt(document); // of the newest report that the server sent
let pointedAt = -Infinity;
let selectedAt = -Infinity;

// Identifies a node among its siblings, across updates. Nodes with equal keys are paired in order.
function keyOf(node) {
  if (!(node instanceof Element)) {
    return node.nodeName;
  }
  const subject = (node.matches("tr, dl > div") && node.querySelector("a, .command")) || node;
  const command = subject.matches(".command") && subject.querySelector("pre").textContent;
  const name = subject.id || subject.dataset.key || command || subject.getAttribute("href");
  return `${node.nodeName} ${name || node.getAttribute("class")}`;
}

// Makes `node` look like `next`. What is still on the page stays the same node, and so keeps its focus,
// its selection and its scroll position. A Copy button is never reused for another command.
function update(node, next) {
  if (!(node instanceof Element)) {
    if (node.data !== next.data) {
      node.data = next.data;
    }
  } else if (!node.isEqualNode(next) && !node.matches(".command")) { // its button may say "Copied"
    updateAttributes(node, next);
    updateChildren(node, next);
  }
}

function updateAttributes(element, next) {
  for (const name of new Set([...element.getAttributeNames(), ...next.getAttributeNames()])) {
    if (next.hasAttribute(name)) {
      element.setAttribute(name, next.getAttribute(name));
    } else if (name !== "open") { // the user opened this section
      element.removeAttribute(name);
    }
  }
}

function updateChildren(parent, nextParent) {
  const unused = new Map([...parent.childNodes].map((child) => [keyOf(child), []]));
  parent.childNodes.forEach((child) => unused.get(keyOf(child)).push(child));
  const children = [...nextParent.childNodes].map((next) => {
    const child = unused.get(keyOf(next))?.shift();
    if (child) {
      update(child, next);
    }
    return child ?? next;
  });
  [...unused.values()].flat().forEach((child) => child.remove());
  let position = parent.firstChild;
  for (const child of children) {
    // Moving a node would drop its focus and its selection, so the others move around it.
    if (child === position || child.contains(document.activeElement) || child.contains(getSelection().anchorNode)) {
      position = child.nextSibling;
    } else {
      parent.insertBefore(child, position);
    }
  }
}

// Rows and commands must not move under a pointer that aims at one, nor change while they are being selected.
function isInUse() {
  const now = performance.now();
  const hasSelection = !getSelection().isCollapsed && document.activeElement.id !== "filter";
  return now - pointedAt < POINTER_PAUSE_MS || (hasSelection && now - selectedAt < SELECTION_PAUSE_MS);
}

function statusOf(page) {
  return [page.querySelector(".health strong")?.textContent, Boolean(page.querySelector(".outage"))].join();
}

// Returns when a page's report becomes stale. Unlike performance.now, Date.now counts the time that a laptop slept.
function findStaleAt(page) {
  const reportedAt = page.querySelector("main").dataset.at ?? Infinity; // there may be no report yet
  return Date.now() + STALE_MS - 1000 * (page.documentElement.dataset.servedAt - reportedAt);
}

// Updates the page if it can, and returns the state of the connection.
async function refresh() {
  const options = { headers: { Accept: "text/html" }, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) };
  const response = await fetch(location.href, options);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!page.getElementById("live")) { // a proxy's error page. Our own 404 is shown like any other page.
    return "lost";
  }
  const next = page.querySelector("main");
  staleAt = findStaleAt(page);
  if (isInUse() && statusOf(main) === statusOf(next)) { // a change of status never waits
    return "paused";
  }
  title = page.title;
  update(document.getElementById("clusters"), page.getElementById("clusters"));
  applyFilter(page); // first, or its families would collapse for a moment, and the page would scroll to the top
  update(main, next);
  return "live";
}

function indicate(newConnection = connection) {
  connection = newConnection;
  const state = connection !== "lost" && Date.now() >= staleAt ? "stale" : connection;
  const markedTitle = (TITLE_MARKS[state] ?? "") + title;
  if (document.title !== markedTitle) {
    document.title = markedTitle;
  }
  if (indicator.className !== TONES[state]) { // a screen reader announces every change
    indicator.textContent = indicator.dataset[state];
    indicator.className = TONES[state];
  }
}

// A hidden tab sends no requests, because the server samples etcd more often while it has viewers.
async function poll() {
  indicate(document.hidden ? "paused" : await refresh().catch(() => "lost"));
  setTimeout(poll, POLL_MS);
}

document.addEventListener("pointermove", (event) => {
  if (event.target.closest(".locks, .command")) {
    pointedAt = performance.now();
  }
});
document.addEventListener("selectionchange", () => (selectedAt = performance.now()));
document.addEventListener("visibilitychange", () => document.hidden && indicate("paused"));
indicate();
setInterval(indicate, 1000); // a report also ages while a request hangs
setTimeout(poll, POLL_MS);
