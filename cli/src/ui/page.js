// Keeps the page current, and shows the log of a service.

// @ts-check
/// <reference lib="dom" />
/// <reference lib="dom.iterable" />

const REFRESH_MS = 2000;
const DEADLINE_MS = 8000;
// More lines make scrolling and searching slow.
const MAX_LINES = 5000;

/** @type {(ms: number) => Promise<void>} */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Changes only what differs, so that focus, selection and scroll positions stay.
 * @param {ChildNode} shown
 * @param {ChildNode} wanted
 */
function patch(shown, wanted) {
  if (shown.isEqualNode(wanted)) return;
  if (!(shown instanceof Element && wanted instanceof Element) || shown.tagName !== wanted.tagName || shown.id !== wanted.id) {
    shown.replaceWith(wanted);
    return;
  }
  if (shown.id === "logs") return;
  for (const name of shown.getAttributeNames()) if (!wanted.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  const [before, after] = [[...shown.childNodes], [...wanted.childNodes]];
  after.forEach((node, position) => (before[position] ? patch(before[position], node) : shown.append(node)));
  before.slice(after.length).forEach((node) => node.remove());
}

async function refresh() {
  if (document.hidden) return;
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(DEADLINE_MS) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (!page.querySelector("main")) throw new Error("another program has the port");
    // A service has been created or removed.
    if (page.title !== document.title) location.reload();
    const [link, section] = [document.activeElement?.getAttribute("href"), document.activeElement?.closest("section")];
    patch(document.body, page.body);
    // Rows with problems move to the top.
    if (link && document.activeElement?.getAttribute("href") !== link) {
      [...(section?.querySelectorAll("a") ?? [])].find((other) => other.getAttribute("href") === link)?.focus({ preventScroll: true });
    }
  } catch {
    document.querySelector("#stale span")?.replaceChildren("swarmlet ui is not responding. Start it again, and open its new address.");
    document.querySelector("#stale")?.removeAttribute("hidden");
  }
}

/** @type {(json: string) => HTMLElement} */
function logLine(json) {
  const [at, task, text] = JSON.parse(json);
  const [line, time, name] = ["div", "time", "b"].map((tag) => document.createElement(tag));
  time.textContent = at.slice(5, 19).replace("T", " ");
  name.textContent = task;
  line.append(time, " ", name, " ", text);
  return line;
}

/** @param {Element} section */
async function showLogs(section) {
  const [search, container] = [section.querySelector("input"), section.querySelector("select")];
  const [lines, status] = [section.querySelector(".lines"), section.querySelector("small")];
  if (!search || !container || !lines || !status) return;
  /** @type {(line: Element) => boolean} */
  const filter = (line) => line.toggleAttribute("hidden", !line.textContent?.toLowerCase().includes(search.value.toLowerCase()));
  const count = () => {
    const found = search.value ? `${lines.querySelectorAll("div:not([hidden])").length} of ` : "";
    status.textContent = `live, ${found}${lines.childElementCount} lines`;
  };
  search.value = new URLSearchParams(location.search).get("q") ?? "";
  search.addEventListener("input", () => {
    const address = new URL(location.href);
    address.searchParams.set("q", search.value);
    history.replaceState(null, "", address);
    [...lines.children].forEach(filter);
    lines.scrollTop = lines.scrollHeight;
    count();
  });
  addEventListener("keydown", (event) => {
    if (event.key !== "/" || event.target === search) return;
    event.preventDefault();
    search.focus();
  });
  let reading = new AbortController();
  container.addEventListener("change", () => reading.abort());
  // A browser allows six connections to a server, so a hidden tab must not keep one.
  document.addEventListener("visibilitychange", () => reading.abort());
  for (; ; await sleep(reading.signal.aborted ? 200 : REFRESH_MS)) {
    if (document.hidden) continue;
    reading = new AbortController();
    try {
      const response = await fetch(`logs/${container.value}`, { signal: reading.signal });
      if (!response.ok || !response.body) throw new Error(await response.text());
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      lines.replaceChildren();
      count();
      for (let rest = "", part; !(part = await reader.read()).done; ) {
        const texts = (rest + part.value).split("\n");
        rest = texts.pop() ?? "";
        const isAtEnd = lines.scrollHeight - lines.scrollTop - lines.clientHeight < 30;
        for (const text of texts.slice(-MAX_LINES)) filter(lines.appendChild(logLine(text)));
        [...lines.children].slice(0, -MAX_LINES).forEach((line) => line.remove());
        if (isAtEnd) lines.scrollTop = lines.scrollHeight;
        count();
      }
      status.textContent = "not live";
    } catch (error) {
      if (!reading.signal.aborted) status.textContent = `not live: ${error instanceof Error ? error.message : error}`;
    }
  }
}

document.querySelectorAll("#logs").forEach(showLogs);
document.addEventListener("visibilitychange", refresh);
for (;;) {
  await sleep(REFRESH_MS);
  await refresh();
}
