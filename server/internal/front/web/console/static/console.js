// The server renders and escapes all markup. This script only fetches parts of pages again, and appends streamed records.

/** Rows that a live tail keeps. */
const TAIL_ROWS_MAX = 200;

/**
 * @param {string} id
 * @returns {HTMLElement}
 */
function element(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/** @param {string} markup */
function parse(markup) {
  return new DOMParser().parseFromString(markup, "text/html");
}

/**
 * Reports whether replacing a part would take the focus or a selection from the user.
 * @param {HTMLElement} part
 */
function isInUse(part) {
  const selection = getSelection();
  return part.querySelector(":focus-visible") !== null || (selection?.isCollapsed === false && selection.containsNode(part, true));
}

/**
 * Replaces a part by the element with the same id in the page at data-from, by default this page.
 * @param {HTMLElement} part
 */
async function refresh(part) {
  let problem = "";
  try {
    const answer = await fetch(part.dataset.from ?? location.href, { headers: { "Trunkline-Refresh": "true" } });
    const page = parse(await answer.text());
    const fresh = page.getElementById(part.id);
    if (!fresh) problem = page.querySelector("[role=alert]")?.textContent ?? "Load the page again.";
    else if (!isInUse(part)) replace(part, fresh);
  } catch {
    problem = "The server does not answer.";
  }
  element("stale").hidden = !problem;
  element("stale").textContent = `This page is out of date. ${problem}`;
}

/**
 * Replaces the content of a part, and keeps the scroll positions of its tables.
 * @param {HTMLElement} part
 * @param {HTMLElement} fresh
 */
function replace(part, fresh) {
  const positions = [...part.querySelectorAll(".scroll")].map((table) => table.scrollLeft);
  part.replaceChildren(...fresh.childNodes);
  part.querySelectorAll(".scroll").forEach((table, i) => table.scrollTo(positions[i] ?? 0, 0));
}

/**
 * Refreshes a part every data-every seconds while the page is visible.
 * @param {HTMLElement} part
 */
async function keepFresh(part) {
  if (part.dataset.from) await refresh(part);
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, 1000 * Number(part.dataset.every)));
    if (!document.hidden) await refresh(part);
  }
}

/**
 * Shows what a search has skipped.
 * @param {string[]} notes
 */
function showNotes(notes) {
  if (element("notes").textContent === notes.join("")) return;
  element("notes").replaceChildren(...notes.map((textContent) => Object.assign(document.createElement("p"), { className: "banner warn", textContent })));
}

/** Replaces the downloads, which would fail at the first skipped record. */
function allowIncompleteDownloads() {
  for (const link of document.querySelectorAll("a")) {
    if (link.dataset.download === undefined) continue;
    delete link.dataset.download;
    link.search += "&incomplete=true";
    link.append(" (incomplete)");
  }
}

/**
 * Shows the events of a search or a live tail.
 * @param {HTMLElement} list
 * @param {string} url
 */
function stream(list, url) {
  const source = new EventSource(url);
  const progress = /** @type {HTMLProgressElement} */ (element("progress"));
  /** @param {string} text */
  const end = (text) => {
    source.close();
    element("stop").hidden = progress.hidden = true;
    element("again").hidden = false;
    element("outcome").textContent = text;
    element("status").querySelector("span")?.remove(); // the text before the first event
  };
  source.addEventListener("message", (event) => {
    /** @type {{rows: string, status: string, share: number, end: string, next: string, notes?: string[], gaps?: boolean}} */
    const update = JSON.parse(event.data);
    const rows = parse(update.rows).body.childNodes;
    if (list.dataset.tail === undefined) {
      list.append(...rows);
      progress.value = update.share;
    } else {
      list.prepend(...rows);
      while (list.childElementCount > TAIL_ROWS_MAX) list.lastElementChild?.remove();
    }
    if (update.status) element("status").textContent = update.status;
    if (update.notes) showNotes(update.notes);
    if (update.gaps) allowIncompleteDownloads();
    if (update.next) Object.assign(element("again"), { href: update.next, textContent: "Continue" });
    if (update.end) end(update.end);
  });
  source.addEventListener("error", () => end("The connection to the server has ended."));
  element("stop").addEventListener("click", () => {
    end("Stopped.");
    element("again").focus();
  });
  addEventListener("pagehide", () => end("Stopped."));
}

function toggleTheme() {
  const root = document.documentElement;
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
  document.cookie = `trunkline-theme=${root.dataset.theme}; path=/; max-age=31536000; samesite=lax`;
}

element("theme").addEventListener("click", toggleTheme);
addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && search instanceof HTMLElement && !document.activeElement?.matches("input, textarea, select")) {
    event.preventDefault();
    search.focus();
  }
});
for (const part of document.querySelectorAll("div")) {
  if (part.dataset.every) void keepFresh(part);
  if (part.dataset.stream) stream(part, part.dataset.stream);
}
