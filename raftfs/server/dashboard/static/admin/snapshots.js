// The view of the named snapshots of the whole tree.

import {postJson, getJson, request} from "../api/client.js";
import {lifetimeField} from "../common/amount_fields.js";
import {make} from "../common/dom.js";
import {formatCount, formatTime} from "../common/format.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {hasRole, hasRoleAnywhere, homeDirectory} from "../api/permissions.js";
import {fillTable, labelled, loadTable, tableView} from "../common/tables.js";
import {pointInTimeUrl} from "../history/point_in_time.js";
import {askToRestore} from "./snapshot_restore.js";
import {lockWarning, schedulePage} from "./snapshot_schedule.js";

const body = make("tbody");

function makeRow({name, revision, created_ms, expires_ms, locked, scheduled}) {
  const lockLabel = locked ? "Extend lock" : "Lock";
  const isAdmin = hasRole("admin", "/");
  return make("tr", {}, make("th", {scope: "row"}, name), make("td", {}, formatCount(revision)), make("td", {}, formatTime(created_ms)),
    make("td", {}, expires_ms === null ? "never" : formatTime(expires_ms)),
    make("td", {}, (scheduled ? "Scheduled" : "Manual") + (locked ? ", locked" : "")),
    make("td", {}, make("div", {class: "buttons"},
      make("a", {class: "button", "aria-label": `Browse ${name}`, href: pointInTimeUrl(homeDirectory(), revision)}, "Browse"),
      hasRoleAnywhere("writer") ? make("button", {"aria-label": `Restore ${name}`, onclick: () => askToRestore(name, revision)}, "Restore") : null,
      isAdmin ? make("button", {"aria-label": `${lockLabel} ${name}`, onclick: () => askToLock({name, revision, expires_ms}, lockLabel)}, lockLabel) : null,
      isAdmin && !locked ? make("button", {"aria-label": `Delete ${name}`, onclick: () => askToDelete(name)}, "Delete") : null)));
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

async function save(snapshot) {
  await postJson("v1/snapshots", snapshot);
  await reload();
}

const confirmLock = (snapshot, ...warnings) => showForm(`Lock the snapshot ${snapshot.name}?`, "Lock snapshot", () => save({...snapshot, locked: true}),
  lockWarning("this snapshot", snapshot.expires_s), ...warnings);

/** Warn if a lock that ends in `seconds` makes a snapshot expire earlier than it would have. */
const shorteningWarning = (expiresMs, seconds) => expiresMs !== null && expiresMs <= Date.now() + 1000 * seconds ? null : make("p", {class: "warn"},
  `The snapshot will be deleted when the lock ends. Without the lock, it is kept until ${expiresMs === null ? "you delete it" : formatTime(expiresMs)}.`);

function askToLock({name, revision, expires_ms}, label) {
  const lifetime = lifetimeField("Locked for (from now)");
  showForm(`${label}: ${name}`, "Next", () => confirmLock({name, revision, expires_s: lifetime.read()}, shorteningWarning(expires_ms, lifetime.read())),
    lifetime.element, make("p", {class: "soft"}, "The snapshot expires when its lock ends."));
}

function askNewSnapshot() {
  const name = make("input", {required: true, autocomplete: "off"});
  const lifetime = lifetimeField("Expires after", {empty: "never"});
  const locked = make("input", {type: "checkbox", onchange() { lifetime.input.required = locked.checked; }});
  async function create() {
    const snapshot = {name: name.value, expires_s: lifetime.read()};
    // If no file has changed since the snapshot of that name, the request would only change when it expires.
    const {snapshots} = await getJson("v1/snapshots");
    if (snapshots.some(existing => existing.name === snapshot.name)) throw new Error(`The snapshot ${snapshot.name} exists already.`);
    await (locked.checked ? confirmLock : save)(snapshot);
  }
  showForm("Create a snapshot of all files", "Create", create,
    labelled("Name", name), lifetime.element, make("label", {class: "fields"}, locked, "Lock it until it expires"));
  name.focus();
}

const newButton = make("button", {class: "main", onclick: askNewSnapshot}, "New snapshot");

export const snapshotsView = tableView("snapshots", "Snapshots", newButton, ["Name", "Revision", "Created", "Expires", "Type", ""], body,
  emptyState("snapshot", "No snapshots yet",
    "A snapshot preserves the current state of all files, even if they are later changed or deleted. Create one before a risky change.",
    make("button", {onclick: askNewSnapshot}, "Create snapshot")));

export function openSnapshots() {
  newButton.hidden = !hasRole("admin", "/");
  if (hasRole("admin", "/")) {
    snapshotsView.prepend(schedulePage.element);
    schedulePage.open();
  }
  return reload();
}
