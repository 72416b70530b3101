// Refreshes <main> whenever the server reports a change. Without this script the page is complete but static.
"use strict";

const PAUSE_MS = 2000; // the minimum time between refreshes
const RETRY_MS = 10000; // after an error response; the browser itself retries a dropped connection

const state = document.getElementById("live");
let source = null;
let timer = null;

// Identifies an element across refreshes, to restore what was open or focused. Numbers are
// ignored, because counts change.
function identity(element) {
  const article = element.closest("article");
  const summary = element.querySelector("summary") || element;
  const title = article ? article.firstElementChild.textContent : "";
  return title + "|" + summary.textContent.replace(/[\d,]+/g, "") + "|" + (element.getAttribute("href") || "");
}

function hasSelection() {
  const selection = document.getSelection(); // the user may be copying a command
  return selection && !selection.isCollapsed;
}

async function refresh() {
  timer = null;
  if (hasSelection()) {
    scheduleRefresh();
    return;
  }
  let text;
  try {
    const response = await fetch(location.href, { headers: { Accept: "text/html" } });
    text = response.ok ? await response.text() : null;
  } catch {
    text = null; // the event stream's error handler shows that the server is gone
  }
  const page = text && new DOMParser().parseFromString(text, "text/html");
  const next = page && page.querySelector("main");
  if (!next) {
    return;
  }
  if (hasSelection()) { // the user may have selected text during the fetch
    scheduleRefresh();
    return;
  }
  const main = document.querySelector("main");
  const open = new Set([...main.querySelectorAll("details[open]")].map(identity));
  const focused = main.contains(document.activeElement) ? identity(document.activeElement) : null;
  next.querySelectorAll("details").forEach((details) => (details.open = open.has(identity(details))));
  main.replaceWith(next);
  const clusters = document.querySelector("nav");
  if (clusters && !clusters.contains(document.activeElement)) {
    clusters.replaceWith(page.querySelector("nav") || "");
  }
  const toFocus = [...next.querySelectorAll("a, summary")].find((element) => identity(element) === focused);
  if (focused !== null && toFocus) {
    toFocus.focus({ preventScroll: true });
  }
}

function scheduleRefresh() {
  timer = timer || setTimeout(refresh, PAUSE_MS);
}

function connect() {
  if (source) {
    source.close();
  }
  source = new EventSource(state.dataset.stream);
  source.addEventListener("open", () => {
    state.textContent = state.dataset.live;
    state.className = "good";
  });
  source.addEventListener("error", () => {
    state.textContent = state.dataset.lost;
    state.className = "critical";
    if (source.readyState === EventSource.CLOSED && !document.hidden) {
      setTimeout(connect, RETRY_MS);
    }
  });
  source.addEventListener("change", scheduleRefresh);
}

// Browsers allow only six connections per server, so a hidden tab closes its stream.
document.addEventListener("visibilitychange", () => {
  if (document.hidden) {
    source.close();
  } else {
    connect();
    scheduleRefresh();
  }
});
connect();
