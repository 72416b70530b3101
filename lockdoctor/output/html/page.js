// The filter and the copy buttons. Without this script they are hidden, and the page is complete.
"use strict";

const COPIED_MS = 1500;

// The text is kept outside its input, which a live page drops with the last lock. The browser's history has it for Back.
let filterText = history.state?.filterText ?? "";

function rememberFilter() {
  history.replaceState({ filterText }, "");
}

// Hides the rows that lack any word of the filter. A family shows the locks that match.
function applyFilter(page) {
  const filter = page.getElementById("filter");
  if (!filter) {
    return;
  }
  if (filter.value !== filterText) { // setting it would disturb someone who is typing
    filter.value = filterText;
  }
  const words = filterText.toLowerCase().split(/\s+/).filter(Boolean);
  const matches = (row) => {
    const text = [...row.cells].map((cell) => cell.textContent).join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const families = [...page.querySelectorAll("table.locks tbody")];
  for (const family of families) {
    const [first, ...members] = family.rows;
    const showsAll = matches(first);
    // The last row may say that some locks are not on the page, and one of those may match.
    members.forEach((row) => (row.hidden = !showsAll && !row.matches(".more") && !matches(row)));
    const hasMatch = !showsAll && members.some((row) => !row.hidden && !row.matches(".more"));
    family.hidden = !showsAll && !hasMatch;
    family.classList.toggle("matched", hasMatch);
  }
  page.getElementById("no-match").hidden = families.some((family) => !family.hidden);
  page.getElementById("not-searched")?.toggleAttribute("hidden", words.length === 0);
}

async function copy(button) {
  const command = button.previousElementSibling;
  let isCopied = true;
  try {
    await navigator.clipboard.writeText(command.textContent);
  } catch {
    // Browsers offer the clipboard only on HTTPS and localhost.
    getSelection().selectAllChildren(command);
    isCopied = document.execCommand("copy");
    if (isCopied) {
      getSelection().removeAllRanges();
    }
  }
  button.textContent = isCopied ? "Copied" : "Selected";
  setTimeout(() => (button.textContent = "Copy"), COPIED_MS);
}

// The listeners are on the document, because a live page replaces its content.
document.addEventListener("input", (event) => {
  if (event.target.id === "filter") {
    filterText = event.target.value;
    applyFilter(document);
    rememberFilter();
  }
});
window.addEventListener("hashchange", rememberFilter); // a link within the page makes a new history entry
document.addEventListener("click", (event) => event.target.matches("button.copy") && copy(event.target));
document.documentElement.classList.add("scripted");
applyFilter(document);
