// The directories with a limit, and how much of it each uses.

import {read, request} from "../api/client.js";
import {make, nameOf} from "../common/dom.js";
import {bytes, count} from "../common/format.js";
import {invite} from "../common/empty_state.js";
import {askForm} from "../common/form_dialog.js";
import {attempt, notify} from "../common/notifications.js";
import {join, parent} from "../api/paths.js";
import {askDirectory} from "../common/directory_picker.js";
import {askQuota, quotaOf} from "./directory_quota.js";
import {home, may, mayAnywhere} from "../api/permissions.js";
import {fillTable, loadTable, tableView} from "../common/tables.js";
import {pathAddress} from "../common/views.js";

const body = make("tbody"), more = make("button", {hidden: true}, "Show more");

/** Make a cell with the used and the allowed amount, with a bar if there is a limit. */
function fullness(what, path, there, most, format) {
  if (most === null) return make("td", {}, format(there));
  const value = most ? there / most : 1;
  return make("td", {}, make("span", {class: "full"},
    make("meter", {min: 0, max: 1, high: 0.85, optimum: 0, value, "aria-label": `${what} in ${path}`}),
    make("span", {}, `${format(there)} of ${format(most)}`)));
}

function row(quota) {
  const {path} = quota;
  return make("tr", {}, make("th", {scope: "row"}, make("a", {href: pathAddress(path)}, nameOf(path))),
    fullness("Files", path, quota.files, quota.files_max, count), fullness("Bytes", path, quota.bytes, quota.bytes_max, bytes),
    make("td", {}, may("admin", parent(path)) ? make("div", {class: "buttons"},
      make("button", {"aria-label": `Edit the quota for ${path}`, onclick: () => askQuota(path, quota, show)}, "Edit"),
      make("button", {"aria-label": `Remove the quota for ${path}`, onclick: () => askToRemove(path)}, "Remove")) : null));
}

async function load(after = "") {
  let page = {next: after, quotas: []};
  do page = await read(`v1/quotas?after=${encodeURIComponent(page.next)}`); while (page.next && !page.quotas.length);
  fillTable(body, [...(after ? body.children : []), ...page.quotas.map(row)]);
  more.hidden = page.next === null;
  more.onclick = () => attempt("Could not load more quotas", () => load(page.next));
}

const show = () => loadTable(body, "Could not load the quotas", () => load());

function askToRemove(path) {
  askForm(`Remove the quota for ${path}?`, "Remove", async () => {
    await request("PUT", quotaOf(path), {json: {}});
    notify(`Removed the quota for ${path}`);
    await show();
  }, make("p", {}, "The folder will no longer have a size or file limit. Its contents are not affected."));
}

/** Ask first for the directory, then for its limits, beginning with the present ones. */
const askNew = () => askDirectory("Choose a folder for the quota", "Next", home(), async typed => {
  const path = join("/", typed);
  const quota = await read(quotaOf(path));
  if (!may("admin", parent(path))) throw new Error(`Only an administrator of ${parent(path)} can set the quota for ${path}.`);
  askQuota(path, quota, show);
});

const button = make("button", {class: "main", onclick: askNew}, "New");

export const quotasView =
  tableView("quotas", "Quotas", button, ["Folder", "Files", "Size", ""], body,
    invite("quota", "No quotas yet", "A quota limits the number of files and the total size of a folder, including its subfolders.",
      make("button", {onclick: askNew}, "Set a quota")),
    make("footer", {}, more));

export function openQuotas() {
  button.hidden = !mayAnywhere("admin");
  return show();
}
