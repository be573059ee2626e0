// Common parts of the views for administrators.

import {make} from "./dom.js";
import {attempt} from "./notifications.js";

const DAY_S = 86400;

/** Make a view with a table, a button for a new row, and further elements below. `inviting`: an element that stands there instead of
 *  an empty table. */
export const tableView = (id, title, button, heads, body, inviting, ...below) => make("section", {class: "view"},
  make("section", {class: "panel", "aria-labelledby": `${id}-title`},
    make("header", {}, make("h2", {id: `${id}-title`}, title), make("span", {class: "space"}), button),
    make("div", {class: "wide"}, make("table", {class: "table"},
      make("thead", {}, make("tr", {}, ...heads.map(head => head ? make("th", {scope: "col"}, head) : make("td")))), body)),
    make("div", {class: "inviting", hidden: true}, inviting),
    ...below));

/** Show these rows in the table, or the invitation if there are none. On phones, each cell stands on a line with its label. */
export function fillTable(body, rows) {
  const panel = body.closest(".panel"), labels = Array.from(panel.querySelectorAll("thead tr > *"), head => head.textContent);
  for (const row of rows) for (const [i, cell] of [...row.cells].entries()) cell.dataset.label = labels[i];
  body.replaceChildren(...rows);
  panel.querySelector(".wide").hidden = !rows.length;
  panel.querySelector(".inviting").hidden = rows.length > 0;
}

/** Run `load`, which fills the table. If it fails, show the error `what`, and neither the old rows nor the invitation. */
export async function loadTable(body, what, load) {
  if (await attempt(what, load)) return;
  body.replaceChildren();
  for (const part of body.closest(".panel").querySelectorAll(".wide, .inviting, footer button")) part.hidden = true;
}

export const labelled = (label, field) => make("label", {class: "labelled"}, label, field);

/** Make a field for a number of days; `seconds()` is null if it is empty, which means no end. */
export function lasting() {
  const field = make("input", {type: "number", min: 1, max: 36500, placeholder: "never"});
  return {field, seconds: () => field.value ? Number(field.value) * DAY_S : null};
}
