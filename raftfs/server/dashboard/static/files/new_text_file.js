// The button that creates a text file and opens it in the editor.

import {transact} from "../api/transactions.js";
import {historySettled} from "../common/dialogs.js";
import {byId, icon, make} from "../common/dom.js";
import {currentDirectory} from "./file_browser.js";
import {statEntry} from "./listing.js";
import {askName} from "../common/form_dialog.js";
import {join} from "../api/paths.js";
import {startEditing, openViewer} from "../viewer/viewer.js";

const TEXT_SUBTYPES = {csv: "csv", markdown: "markdown", md: "markdown", txt: "plain"};

/** Create an empty file and return its entry. Throws ApiError if the path exists. */
async function createTextFile(path) {
  const type = TEXT_SUBTYPES[path.slice(path.lastIndexOf(".") + 1).toLowerCase()];
  await transact([{op: "write", path, text: "", if_absent: true, content_type: type && `text/${type}; charset=utf-8`}]);
  return statEntry(path);
}

const askNewTextFile = () => askName("New text file name", "Create", "notes.txt", async name => {
  const entry = await createTextFile(join(currentDirectory(), name));
  document.querySelector("dialog[open]")?.addEventListener("close", async () => {
    await historySettled();
    openViewer(entry, true);
    startEditing();
  }, {once: true});
});

export function addNewTextFileButton() {
  byId("make-directory").after(make("button", {id: "make-text", title: "Create a text file", onclick: askNewTextFile}, icon("new-file"), "New file"));
}
