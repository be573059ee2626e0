// The usual actions on files and directories.

import {addAction} from "./actions.js";
import {moveInto, remove, rename} from "./operations.js";
import {copyText} from "../common/clipboard.js";
import {download} from "./download.js";
import {directoryEntry, isAll} from "./file_browser.js";
import {showHistory} from "../history/versions.js";
import {askName} from "../common/form_dialog.js";
import {attempt, notify} from "../common/notifications.js";
import {parent} from "../api/paths.js";
import {askDirectory} from "../common/directory_picker.js";
import {may} from "../api/permissions.js";
import {pathAddress} from "../common/views.js";

const any = () => true;
const own = entries => entries.every(({path}) => may("writer", path));
const one = entries => entries.length === 1;

async function copyLink([{path}]) {
  const link = new URL(pathAddress(path), location.href).href;
  if (await attempt("Could not copy the link", () => copyText(link))) notify("Link copied");
}

/** Offer these actions. */
export function addEntryActions() {
  addAction({
    label: "Download", icon: "download", inRow: true, applies: any,
    run: entries => download(isAll(entries) ? [directoryEntry()] : entries),
  });
  addAction({label: "Copy link", icon: "link", applies: one, run: copyLink});
  addAction({
    label: "Rename", icon: "rename", inRow: true, key: "F2", applies: entries => one(entries) && own(entries),
    run: ([entry]) => askName(`Rename ${entry.name}`, "Rename", entry.name, name => rename(entry, name)),
  });
  addAction({
    label: "Move", icon: "move", applies: own,
    run: entries => askDirectory(`Move ${one(entries) ? entries[0].name : `${entries.length} items`} to`, "Move",
      parent(entries[0].path), directory => moveInto(entries, directory)),
  });
  addAction({label: "History", icon: "history", inRow: true, applies: one, run: ([{path}]) => showHistory(path)});
  addAction({label: "Delete", icon: "delete", inRow: true, key: "Delete", applies: own, run: remove});
}
