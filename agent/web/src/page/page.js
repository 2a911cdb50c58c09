// Updates the sections that the server says have changed. Without it the page works, and is not live.
"use strict";
const main = document.getElementById("main");
const [live, offline, summary] = ["live", "offline", "summary"].map((id) => document.getElementById(id));
const waiting = new Map();
let stream, watchdog, isPressed;

// For login.js. Unlike a cookie, this storage is not shared with other ports.
const room = location.pathname.match(/^\/~\w+(?=\/)/);
if (room) localStorage.setItem("room", room[0]);

// A link that leads elsewhere is another link, so that nobody follows it by mistake.
const kindOf = (node) => [node.nodeName, node.id, node.getAttribute?.("href"), node.classList?.[0]].join();

// Changes only what differs. The nodes that stay keep their focus, their scroll position and what was typed into them.
function update(parent, model) {
  let next = parent.firstChild;
  const removeUpTo = (end) => {
    while (next !== end) {
      const gone = next;
      next = next.nextSibling;
      gone.remove();
    }
  };
  for (const wanted of [...model.childNodes]) {
    const kind = kindOf(wanted);
    let node = next;
    while (node && kindOf(node) !== kind) node = node.nextSibling;
    if (!node) {
      parent.insertBefore(wanted, next);
      continue;
    }
    removeUpTo(node);
    next = node.nextSibling;
    if (node.isEqualNode(wanted)) continue;
    if (node.nodeType === Node.TEXT_NODE) {
      node.data = wanted.data;
    } else {
      copyAttributes(node, wanted);
      update(node, wanted);
    }
  }
  removeUpTo(null);
}

function copyAttributes(node, model) {
  for (const name of node.getAttributeNames()) {
    // The reader opens and closes details.
    if (name !== "open" && !model.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of model.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
}

function updateSection(section, html) {
  const focused = document.activeElement;
  const model = document.createElement("template");
  model.innerHTML = html;
  update(section, model.content);
  if (focused.isConnected) return;
  // Its row has moved.
  const same = [...section.querySelectorAll("a")].find((link) => link.href === focused.href);
  (same ?? main).focus({ preventScroll: true });
}

// Whether somebody copies from it, or reads earlier lines of a log. At the log's end, its scrollTop is 0.
function isInUse(section) {
  const selection = getSelection();
  if (!selection.isCollapsed && selection.containsNode(section, true)) return true;
  return section.querySelector(".log")?.scrollTop < -4;
}

function apply({ title, summary: said, ids, changed }) {
  document.title = title;
  if (summary.textContent !== said) summary.textContent = said;
  for (const [id, html] of Object.entries(changed)) waiting.set(id, html);
  // A click counts only if it ends on the element where it began, so nothing may move meanwhile.
  if (isPressed) return;
  if (ids.join() !== [...main.children].map((section) => section.id).join()) {
    const kept = (id) => document.getElementById(id) ?? Object.assign(document.createElement("section"), { id });
    main.replaceChildren(...ids.map(kept));
  }
  for (const [id, html] of waiting) {
    const section = document.getElementById(id);
    if (section && isInUse(section)) continue;
    if (section) updateSection(section, html);
    waiting.delete(id);
  }
}

// A hidden tab gives its connection back, since a browser has only six for a host.
function connect() {
  stream?.close();
  clearTimeout(watchdog);
  if (document.hidden || live.getAttribute("aria-pressed") !== "true") return;
  const expect = (ms) => {
    clearTimeout(watchdog);
    watchdog = setTimeout(recover, ms);
  };
  expect(8000);
  stream = new EventSource(main.dataset.changes);
  stream.onmessage = (message) => {
    offline.hidden = true;
    expect(30000);
    apply(JSON.parse(message.data));
  };
  let failed = false;
  stream.onopen = () => (failed = false);
  stream.onerror = () => {
    if (!failed) expect(3000);
    failed = true;
  };
}

async function recover() {
  offline.hidden = false;
  connect();
  const answer = await fetch("page.js").catch(() => null);
  // The token is no longer good.
  if (answer?.status === 401) location.reload();
}

live.hidden = false;
live.onclick = () => {
  live.setAttribute("aria-pressed", live.getAttribute("aria-pressed") !== "true");
  connect();
};
addEventListener("pointerdown", () => (isPressed = true));
// After a context menu or a drag, the end of the press may never be told.
for (const end of ["pointerup", "pointercancel", "contextmenu", "blur"]) addEventListener(end, () => (isPressed = false));
addEventListener("pointermove", (event) => (isPressed &&= event.buttons > 0));
document.addEventListener("visibilitychange", connect);
connect();
