// Refreshes <main> whenever the server reports a change. Without this script the page is complete but static.
// It is served after page.js, as one file.

const PAUSE_MS = 2000; // the minimum time between refreshes
const RETRY_MS = 10000; // after an error response; the browser itself retries a dropped connection

const state = document.getElementById("live");
let source = null;
let timer = null;
let pointedAt = -Infinity; // when the pointer last moved over the table

// Identifies an element across refreshes, to restore what was open or focused. Numbers are
// ignored, because counts change.
function identity(element) {
  const article = element.closest("article");
  const summary = element.querySelector("summary") || element;
  const title = article ? (article.querySelector("h3") || article.querySelector(".status") || article).textContent : "";
  const tone = element.closest("tr")?.querySelector(".warning, .critical") ? "finding" : ""; // a family can have two rows
  const text = element.matches("button") ? element.previousElementSibling.textContent : summary.textContent;
  return [element.tagName, title, tone, text.replace(/[\d,]+/g, ""), element.getAttribute("href")].join("|");
}

function hasSelection() {
  const selection = document.getSelection(); // the user may be copying a command
  return selection && !selection.isCollapsed && document.activeElement.id !== "filter";
}

// The rows of busy locks come and go, and must not move under a pointer that is aiming at one.
function isInUse() {
  return hasSelection() || performance.now() - pointedAt < PAUSE_MS;
}

async function refresh() {
  timer = null;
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
  const main = document.querySelector("main");
  document.title = page.title;
  const isOutage = (parent) => parent.querySelector(".outage") !== null;
  if (isInUse() && isOutage(main) === isOutage(next)) { // the rest waits, but a change of status never does
    const [banner, nextBanner] = [main, next].map((parent) => parent.querySelector(".health"));
    if (banner && nextBanner && banner.firstChild.textContent !== nextBanner.firstChild.textContent) {
      banner.replaceWith(nextBanner);
    }
    scheduleRefresh();
    return;
  }
  const open = new Set([...main.querySelectorAll("details[open]")].map(identity));
  const focused = main.contains(document.activeElement) ? identity(document.activeElement) : null;
  next.querySelectorAll("details").forEach((details) => (details.open = open.has(identity(details))));
  // Update the page around the filter, which would otherwise lose its text and cursor.
  const toolbar = main.querySelector(".toolbar");
  const nextToolbar = next.querySelector(".toolbar");
  if (toolbar && nextToolbar) {
    const parts = [...next.children];
    const index = parts.indexOf(nextToolbar);
    [...main.children].forEach((part) => part === toolbar || part.remove());
    toolbar.before(...parts.slice(0, index));
    toolbar.after(...parts.slice(index + 1));
  } else {
    main.replaceChildren(...next.children);
  }
  applyFilter();
  const clusters = document.querySelector("nav");
  if (clusters && !clusters.contains(document.activeElement)) {
    clusters.replaceWith(page.querySelector("nav") || "");
  }
  const toFocus = [...main.querySelectorAll("a, summary, button")].find((element) => identity(element) === focused);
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

document.addEventListener("pointermove", (event) => {
  if (event.target.closest(".locks")) {
    pointedAt = performance.now();
  }
});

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
