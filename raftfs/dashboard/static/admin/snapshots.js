// The named snapshots of the whole tree.

import {post, read, request} from "../api/client.js";
import {make} from "../common/dom.js";
import {count, moment} from "../common/format.js";
import {invite} from "../common/empty_state.js";
import {askForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {may} from "../api/permissions.js";
import {fillTable, labelled, lasting, loadTable, tableView} from "../common/tables.js";

const body = make("tbody");

function row({name, revision, created_ms, expires_ms}) {
  return make("tr", {}, make("th", {scope: "row"}, name), make("td", {}, count(revision)), make("td", {}, moment(created_ms)),
    make("td", {}, expires_ms === null ? "never" : moment(expires_ms)),
    make("td", {}, may("admin", "/") ? make("button", {"aria-label": `Delete ${name}`, onclick: () => askToDelete(name)}, "Delete") : null));
}

const show = () =>
  loadTable(body, "Could not load the snapshots", async () => fillTable(body, (await read("v1/snapshots")).snapshots.map(row)));

function askToDelete(name) {
  askForm(`Delete the snapshot ${name}?`, "Delete", async () => {
    await request("DELETE", `v1/snapshots/${encodeURIComponent(name)}`);
    notify(`Deleted the snapshot ${name}`);
    await show();
  }, make("p", {}, "File versions that are retained only by this snapshot will also be deleted. This cannot be undone."));
}

function askNew() {
  const name = make("input", {required: true, autocomplete: "off"}), {field, seconds} = lasting();
  askForm("Create a snapshot of all files", "Create", async () => {
    await post("v1/snapshots", {name: name.value, expires_s: seconds()});
    await show();
  }, labelled("Name", name), labelled("Expires after (days)", field));
  name.focus();
}

const button = make("button", {class: "main", onclick: askNew}, "New");

export const snapshotsView = tableView("snapshots", "Snapshots", button, ["Name", "Revision", "Created", "Expires", ""], body,
  invite("snapshot", "No snapshots yet", "A snapshot preserves the current state of all files, even if they are later changed or deleted. Create one before a risky change.",
    make("button", {onclick: askNew}, "Create snapshot")));

export function openSnapshots() {
  button.hidden = !may("admin", "/");
  return show();
}
