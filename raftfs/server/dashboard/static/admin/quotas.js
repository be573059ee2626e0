// The view of all quotas and their usage.

import {getJson, request} from "../api/client.js";
import {make, nameElement} from "../common/dom.js";
import {formatBytes, formatCount} from "../common/format.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {join, parent} from "../api/paths.js";
import {askDirectory} from "../common/directory_picker.js";
import {askQuota, countedUsage, quotaUrl} from "./directory_quota.js";
import {homeDirectory, hasRole, hasRoleAnywhere} from "../api/permissions.js";
import {pagedTable, tableView} from "../common/tables.js";
import {pathUrl} from "../common/views.js";

const {body, moreButton, reload} = pagedTable("v1/quotas", "Could not load the quotas", page => page.quotas.map(makeRow));

/** Create a cell with the usage, and with the limit and a meter if there is a limit. */
function usageCell(what, path, used, limit, format) {
  if (limit === null) return make("td", {}, format(used));
  const value = limit ? used / limit : 1;
  return make("td", {}, make("span", {class: "full"},
    make("meter", {min: 0, max: 1, high: 0.85, optimum: 0, value, "aria-label": `${what} in ${path}`}),
    make("span", {}, `${format(used)} of ${format(limit)}`)));
}

function makeRow(quota) {
  const {path} = quota;
  const used = countedUsage(quota);
  return make("tr", {}, make("th", {scope: "row"}, make("a", {href: pathUrl(path)}, nameElement(path))),
    usageCell("Files", path, used.files, quota.files_max, formatCount), usageCell("Bytes", path, used.bytes, quota.bytes_max, formatBytes),
    make("td", {}, hasRole("admin", parent(path)) ? make("div", {class: "buttons"},
      make("button", {"aria-label": `Edit the quota for ${path}`, onclick: () => askQuota(path, quota, reload)}, "Edit"),
      make("button", {"aria-label": `Remove the quota for ${path}`, onclick: () => askToRemove(path)}, "Remove")) : null));
}

function askToRemove(path) {
  showForm(`Remove the quota for ${path}?`, "Remove", async () => {
    await request("PUT", quotaUrl(path), {json: {}});
    notify(`Removed the quota for ${path}`);
    await reload();
  }, make("p", {}, "The folder will no longer have a size or file limit. Its contents are not affected."));
}

/** Prompt for a directory, and then for its limits, prefilled with the current ones. */
const askNewQuota = () => askDirectory("Choose a folder for the quota", "Next", homeDirectory(), async typed => {
  const path = join("/", typed);
  const quota = await getJson(quotaUrl(path));
  if (!hasRole("admin", parent(path))) throw new Error(`Only an administrator of ${parent(path)} can set the quota for ${path}.`);
  askQuota(path, quota, reload);
});

const newButton = make("button", {class: "main", onclick: askNewQuota}, "New quota");

export const quotasView =
  tableView("quotas", "Quotas", newButton, ["Folder", "Files", "Size", ""], body,
    emptyState("quota", "No quotas yet", "A quota limits the number of files and the total size of a folder, including its subfolders.",
      make("button", {onclick: askNewQuota}, "Set a quota")),
    make("footer", {}, moreButton));

export function openQuotas() {
  newButton.hidden = !hasRoleAnywhere("admin");
  return reload();
}
