// Restores files and folders from a snapshot. Each is restored as in History, which asks before it replaces anything.

import {encodePath} from "../api/client.js";
import {hasRole, homeDirectory, writableDirectory} from "../api/permissions.js";
import {checkbox} from "../common/checkbox.js";
import {make, nameElement} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {tryOrNotify} from "../common/notifications.js";
import {getRetained} from "../history/pruned_entries.js";
import {restore} from "../history/restore.js";

const LISTED_ENTRIES_MAX = 1000;

function showChoices(name, revision, directory, {entries, next}) {
  const choices = entries.filter(entry => hasRole("writer", entry.path))
    .map(entry => ({entry, ...checkbox(nameElement(entry.path), false)}));

  async function restoreChosen() {
    const chosen = choices.filter(choice => choice.input.checked);
    if (!chosen.length) throw new Error("Choose what to restore.");
    for (const {entry, input} of chosen) {
      if (!await restore({...entry, at: revision}, {isVersion: true})) throw new Error(`${entry.path} was not restored.`);
      input.checked = false;
    }
  }

  showForm(`Restore from the snapshot ${name}`, "Restore", restoreChosen,
    make("div", {class: "paged-rows"}, choices.map(choice => choice.element)),
    choices.length ? null : make("p", {}, `The snapshot has nothing in ${directory} that you can restore.`),
    next === null ? null : make("p", {class: "warn"}, "The snapshot has more items than are listed here."),
    make("p", {class: "soft"}, "To restore other files, browse the snapshot. To roll everything back, which also removes newer items, run ",
      make("code", {}, "raftfs snapshot restore"), "."));
}

/** Offer the top-level entries of a snapshot, or those of the first folder that the user can write to. */
export const askToRestore = (name, revision) => tryOrNotify(`Could not read the snapshot ${name}`, async () => {
  const directory = writableDirectory(homeDirectory());
  const page = await getRetained(`v1/dirs${encodePath(directory)}?limit=${LISTED_ENTRIES_MAX}&revision=${revision}`);
  showChoices(name, revision, directory, page);
});
