// Tables and form fields for the administration views.

import {getJson, isSignedOut} from "../api/client.js";
import {escapeInvisible, make} from "./dom.js";

const POLL_INTERVAL_MS = 3000;

const tables = new Map(); // by body: {loading, isPolling, timer}
const markupOf = new WeakMap(); // by row, as it was created

/** Create a view with a table, a button that adds a row, and elements `below`. `emptyMessage` replaces an empty
 *  table. */
export const tableView = (id, title, button, headings, body, emptyMessage, ...below) => make("section", {class: "view"},
  make("section", {class: "panel", "aria-labelledby": `${id}-title`},
    make("header", {}, make("h2", {id: `${id}-title`}, title), make("span", {class: "space"}), button),
    make("div", {class: "wide"}, make("table", {class: "table"},
      make("thead", {}, make("tr", {}, ...headings.map(head => head ? make("th", {scope: "col"}, head) : make("td")))), body)),
    make("p", {class: "table-state soft"}, "Loading…"),
    make("div", {class: "inviting", hidden: true}, emptyMessage),
    ...below));

const controlName = control => control.ariaLabel ?? control.textContent;

/** Replace the rows. A poll leaves unchanged rows alone, so that they lose neither a click nor selected text. */
function replaceRows(body, rows) {
  const focused = body.contains(document.activeElement) ? document.activeElement : null;
  for (const row of rows) markupOf.set(row, row.outerHTML);
  if (tables.get(body).isPolling && body.rows.length === rows.length) {
    for (const [i, old] of [...body.rows].entries()) if (markupOf.get(old) !== markupOf.get(rows[i])) old.replaceWith(rows[i]);
  } else {
    body.replaceChildren(...rows);
  }
  if (!focused || focused.isConnected) return;
  [...body.querySelectorAll("a, button")].find(control => controlName(control) === controlName(focused))?.focus();
}

/** Show these rows, or the empty state if there are none. On phones, each cell is shown with its column label. */
export function fillTable(body, rows) {
  const panel = body.closest(".panel"), labels = Array.from(panel.querySelectorAll("thead tr > *"), head => head.textContent);
  for (const row of rows) for (const [i, cell] of [...row.cells].entries()) cell.dataset.label = labels[i];
  replaceRows(body, rows);
  panel.querySelector(".table-state").hidden = true;
  panel.querySelector(".wide").hidden = !rows.length;
  panel.querySelector(".inviting").hidden = rows.length > 0;
}

/** Show an error instead of the old rows or the empty state. */
function showFailure(body, text) {
  const panel = body.closest(".panel");
  const state = panel.querySelector(".table-state");
  if (state.textContent !== text) state.replaceChildren(make("span", {class: "bad", role: "alert"}, text));
  state.hidden = false;
  body.replaceChildren();
  for (const part of panel.querySelectorAll(".wide, .inviting, footer button")) part.hidden = true;
}

/** Call `load` to fill the table, and again every `intervalMs` while its view is open. If it fails, show the error
 *  `what`. Loads run one at a time, so that an older response cannot replace a newer one. */
export function loadTable(body, what, load, intervalMs = POLL_INTERVAL_MS) {
  if (!tables.has(body)) tables.set(body, {loading: Promise.resolve(), isPolling: false, timer: 0});
  const table = tables.get(body);

  async function run(isPolling) {
    table.isPolling = isPolling;
    try {
      await load();
    } catch (error) {
      showFailure(body, escapeInvisible(`${what}: ${error.message}. Retrying…`));
    }
    table.isPolling = false;
    schedulePoll();
  }

  const enqueue = isPolling => table.loading = table.loading.then(() => run(isPolling));

  function schedulePoll() {
    clearTimeout(table.timer);
    table.timer = setTimeout(poll, intervalMs);
  }

  function poll() {
    if (!body.closest(".view").checkVisibility()) return;
    // A dialog gives the focus back to the button that opened it, so that button must stay.
    if (document.hidden || isSignedOut() || document.querySelector("dialog[open]")) schedulePoll();
    else enqueue(true);
  }

  clearTimeout(table.timer);
  return enqueue(false);
}

/** Return {body, moreButton, reload} for a table of the pages at `target`. `rowsOf(page)` may return no rows. */
export function pagedTable(target, what, rowsOf) {
  const body = make("tbody");
  const moreButton = make("button", {hidden: true, onclick: showMore}, "Show more");
  let pagesWanted = 1;

  async function load() {
    const pages = [];
    let next = "";
    while (next !== null && pages.length < pagesWanted) {
      const page = await getJson(`${target}?after=${encodeURIComponent(next)}`);
      const rows = rowsOf(page);
      if (rows.length) pages.push(rows);
      next = page.next;
    }
    fillTable(body, pages.flat());
    moreButton.hidden = next === null;
  }

  const reload = () => loadTable(body, what, load);

  function showMore() {
    pagesWanted += 1;
    return reload();
  }

  return {body, moreButton, reload};
}

export const labelled = (label, field) => make("label", {class: "labelled"}, label, field);
