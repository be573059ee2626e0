// The button that makes a text file and opens it.

import {encodePath, request} from "../api/client.js";
import {settled} from "../common/dialogs.js";
import {at, icon, make} from "../common/dom.js";
import {openDirectory} from "./file_browser.js";
import {askName} from "../common/form_dialog.js";
import {join} from "../api/paths.js";
import {startEditing, view} from "../viewer/viewer.js";

const TYPES = {csv: "csv", markdown: "markdown", md: "markdown", txt: "plain"};

/** Make an empty file, and return its entry. Throws Problem if something is at the path. */
async function makeText(path) {
  const type = TYPES[path.slice(path.lastIndexOf(".") + 1).toLowerCase()];
  const headers = {"If-None-Match": "*", ...type && {"Content-Type": `text/${type}; charset=utf-8`}};
  return (await request("PUT", `v1/files${encodePath(path)}`, {body: new Uint8Array(), headers})).json();
}

const ask = () => askName("New text file name", "Create", "notes.txt", async name => {
  const entry = await makeText(join(openDirectory(), name));
  document.querySelector("dialog[open]")?.addEventListener("close", async () => {
    await settled();
    view(entry, true);
    startEditing();
  }, {once: true});
});

/** Offer the button. */
export function startNewText() {
  const label = "New text file";
  at("make-directory").after(make("button", {id: "make-text", "aria-label": label, title: label, onclick: ask}, icon("text")));
}
