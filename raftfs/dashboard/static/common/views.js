// The views of the page, of which one is visible. The address selects it: "#/reports" is a path and belongs to the files,
// "#cluster" is the view of that name, and "#tokens/ci" opens "ci" in the view "tokens".

import {encodePath} from "../api/client.js";
import {closeDialogs} from "./dialogs.js";
import {at, make} from "./dom.js";

const FILES = "files";
const views = new Map();

/** Return the address of this page that shows a file or directory. */
export const pathAddress = path => `#${encodePath(path)}`;

/** Add a view, which a link at the top of the page opens. `element` is its section. `open(rest)` is called whenever its address
 *  was opened, with the text after the name, or with the path for the files. */
export function addView(name, label, element, open = () => {}) {
  const link = make("a", {href: name === FILES ? "#/" : `#${name}`}, label);
  views.set(name, {element, link, open});
  element.hidden = true;
  if (!element.isConnected) document.querySelector("main").append(element);
  at("views").append(link);
}

/** Return the name of the view in the address, and the rest of it. */
function wanted() {
  let address = "";
  try { address = decodeURIComponent(location.hash.slice(1)); } catch { /* not an address of ours */ }
  const [, name, rest] = /^([^/]*)\/?(.*)$/s.exec(address);
  return name && views.has(name) ? [name, rest] : [FILES, address.startsWith("/") ? address : "/"];
}

/** Close dialogs and stop films before the view changes. */
function leave() {
  closeDialogs();
  for (const media of document.querySelectorAll("audio, video")) media.pause();
}

function show() {
  const [name, rest] = wanted();
  leave();
  for (const [each, {element, link}] of views) {
    element.hidden = each !== name;
    if (each === name) link.setAttribute("aria-current", "page"); else link.removeAttribute("aria-current");
    if (each === name) at("view-name").textContent = link.textContent;
  }
  views.get(name).open(rest);
}

/** Show the view in the address, from now on. Call this when all views are added. */
export function startViews() {
  addEventListener("hashchange", event => { if (location.href !== event.oldURL) show(); }); // see dialogs.js
  show();
}
