// Pages that reload their content while they are visible. An error replaces the content until a reload succeeds.

import {getJson, isSignedOut} from "../api/client.js";
import {make} from "../common/dom.js";

const POLL_INTERVAL_MS = 3000;
const TIMEOUT_S = 5; // without a leader, a node would wait much longer before it reports that

/** Request a page's data, without retries, because the next reload follows soon. */
export const fetchNow = (target, timeoutS = TIMEOUT_S) => getJson(target, {retryMs: 0, timeoutS});

function describeError(error) {
  if (error.code === "no_such_route") return "This page is not available until all nodes run the current release.";
  if (error.code === "upgrade_unfinished") return "This page is not available until the upgrade of the cluster has finished.";
  const reason = [503, 504].includes(error.status) ? "the cluster has no leader, or is too slow to respond" : error.message;
  return `Could not load this page: ${reason}. Retrying…`;
}

export const panel = (title, button, ...content) => make("section", {class: "panel", "aria-label": title},
  make("header", {}, make("h2", {}, title), make("span", {class: "space"}), button), ...content);

export const note = (...text) => make("p", {class: "note soft"}, ...text);

/** Convert the `commands` in a text to code elements. */
export const withCode = text => text.split("`").map((part, i) => i % 2 ? make("code", {}, part) : part);

/** Create a list of [name, value] pairs. */
export const figures = (...pairs) => make("dl", {class: "figures"},
  pairs.map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, value))));

/** Create a table. Each row is an array of its heading, its cells, and its buttons. */
export const table = (headings, rows) => make("div", {class: "wide"}, make("table", {class: "table"},
  make("thead", {}, make("tr", {}, headings.map(heading => make("th", {scope: "col"}, heading)), make("td"))),
  make("tbody", {}, rows.map(([name, ...cells]) => make("tr", {}, make("th", {scope: "row"}, name),
    headings.slice(1).map((heading, i) => make("td", {"data-label": heading}, cells[i])), make("td", {}, cells[headings.length - 1]))))));

/** Make the children of `shown` equal to those of `wanted`. Unchanged elements stay, so that a reload loses neither the
 *  focus nor a click. An unchanged button keeps its listener, which must therefore load current data itself. */
function updateChildren(shown, wanted) {
  const children = [...wanted.childNodes];
  if (shown.childNodes.length !== children.length) return shown.replaceChildren(...children);
  for (const [i, old] of [...shown.childNodes].entries()) {
    if (old.isEqualNode(children[i])) continue;
    if (old.tagName !== "BUTTON" && old.cloneNode().isEqualNode(children[i].cloneNode())) updateChildren(old, children[i]);
    else old.replaceWith(children[i]);
  }
}

export class LivePage {
  element = make("div", {class: "live"});
  #generation = 0;
  #timer = 0;

  /** `load()` resolves to the page's panels. `title` and `waiting` are shown until then. */
  constructor(title, load, {waiting = "Loading…", intervalMs = POLL_INTERVAL_MS} = {}) {
    Object.assign(this, {title, load, waiting, intervalMs});
    this.view = make("section", {class: "view"}, this.element);
  }

  open = () => {
    this.element.replaceChildren(panel(this.title, null, note(this.waiting)));
    return this.reload();
  };

  reload = async () => {
    const generation = ++this.#generation;
    let content, delayMs = this.intervalMs;
    clearTimeout(this.#timer);
    try {
      content = await this.load();
    } catch (error) {
      content = panel(this.title, null, make("p", {class: "problem", role: "alert"}, describeError(error)));
      delayMs = POLL_INTERVAL_MS;
    }
    if (generation !== this.#generation) return;
    updateChildren(this.element, make("div", {}, content));
    this.#timer = setTimeout(this.#poll, delayMs);
  };

  #poll = () => {
    if (!this.element.checkVisibility()) return;
    if (document.hidden || isSignedOut()) this.#timer = setTimeout(this.#poll, POLL_INTERVAL_MS); else this.reload();
  };
}
