// The filter and the copy buttons. Without this script they are hidden, and the page is complete.
"use strict";

const COPIED_MS = 1500;

// Hides the rows that lack any word of the filter. A family shows the locks that match.
function applyFilter() {
  const filter = document.getElementById("filter");
  if (!filter) {
    return;
  }
  const words = filter.value.toLowerCase().split(/\s+/).filter(Boolean);
  const matches = (row) => {
    const text = [...row.cells].map((cell) => cell.textContent).join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const families = [...document.querySelectorAll("table.locks tbody")];
  for (const family of families) {
    const [first, ...members] = family.rows;
    const showsAll = matches(first);
    // The last row may say that some locks are not on the page, and one of those may match.
    members.forEach((row) => (row.hidden = !showsAll && !row.matches(".more") && !matches(row)));
    const hasMatch = !showsAll && members.some((row) => !row.hidden && !row.matches(".more"));
    family.hidden = !showsAll && !hasMatch;
    family.classList.toggle("matched", hasMatch);
  }
  document.getElementById("no-match").hidden = families.some((family) => !family.hidden);
  document.getElementById("not-searched")?.toggleAttribute("hidden", words.length === 0);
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
document.addEventListener("input", applyFilter);
document.addEventListener("click", (event) => event.target.matches("button.copy") && copy(event.target));
document.documentElement.classList.add("scripted");
