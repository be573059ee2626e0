// The view of the named snapshots of the whole tree.

import {postJson, getJson, request} from "../api/client.js";
import {make} from "../common/dom.js";
import {formatCount, formatTime} from "../common/format.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {hasRole} from "../api/permissions.js";
import {fillTable, labelled, expiryField, loadTable, tableView} from "../common/tables.js";

const body = make("tbody");

function makeRow({name, revision, created_ms, expires_ms, locked, scheduled}) {
  const canDelete = hasRole("admin", "/") && !locked;
  return make("tr", {}, make("th", {scope: "row"}, name), make("td", {}, formatCount(revision)), make("td", {}, formatTime(created_ms)),
    make("td", {}, expires_ms === null ? "never" : formatTime(expires_ms)),
    make("td", {}, (scheduled ? "Scheduled" : "Manual") + (locked ? ", locked" : "")),
    make("td", {}, canDelete ? make("button", {"aria-label": `Delete ${name}`, onclick: () => askToDelete(name)}, "Delete") : null));
}

const reload = () =>
  loadTable(body, "Could not load the snapshots", async () => fillTable(body, (await getJson("v1/snapshots")).snapshots.map(makeRow)));

function askToDelete(name) {
  showForm(`Delete the snapshot ${name}?`, "Delete", async () => {
    await request("DELETE", `v1/snapshots/${encodeURIComponent(name)}`);
    notify(`Deleted the snapshot ${name}`);
    await reload();
  }, make("p", {}, "File versions that are retained only by this snapshot will also be deleted. This cannot be undone."));
}

function askNewSnapshot() {
  const name = make("input", {required: true, autocomplete: "off"}), {field, seconds} = expiryField();
  showForm("Create a snapshot of all files", "Create", async () => {
    await postJson("v1/snapshots", {name: name.value, expires_s: seconds()});
    await reload();
  }, labelled("Name", name), labelled("Expires after (days)", field));
  name.focus();
}

const newButton = make("button", {class: "main", onclick: askNewSnapshot}, "New");

export const snapshotsView = tableView("snapshots", "Snapshots", newButton, ["Name", "Revision", "Created", "Expires", "Type", ""], body,
  emptyState("snapshot", "No snapshots yet",
    "A snapshot preserves the current state of all files, even if they are later changed or deleted. Create one before a risky change.",
    make("button", {onclick: askNewSnapshot}, "Create snapshot")));

export function openSnapshots() {
  newButton.hidden = !hasRole("admin", "/");
  return reload();
}
