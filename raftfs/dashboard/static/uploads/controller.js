// Uploads chosen or dropped files into the open directory.

import {Problem} from "../api/client.js";
import {makeDirectories} from "../files/operations.js";
import {startChoosing} from "./file_chooser.js";
import {dropped} from "./dropped_files.js";
import {openDirectory, refresh} from "../files/file_browser.js";
import {offerInterrupted} from "./interrupted.js";
import {attempt} from "../common/notifications.js";
import {join} from "../api/paths.js";
import {may} from "../api/permissions.js";
import {Upload} from "./upload.js";
import {isBusy, showUpload, startPanel} from "./progress_panel.js";
import {enqueue} from "./queue.js";

const LIST_MS = 300; // the list is read anew at most this often

let reading = 0;

function changed(upload) {
  if (upload.state === "waiting") enqueue(upload);
  if (upload.state === "done") reading ||= setTimeout(() => { reading = 0; refresh(); }, LIST_MS);
  showUpload(upload);
}

/** Upload a promise of [{file, path}], with paths relative to the open directory. Without a file, it is an empty directory. */
const upload = found => attempt("Could not upload", async () => {
  const directory = openDirectory(); // the user may open another one while folders are read
  if (!may("writer", directory)) throw new Problem(`you do not have write permission for ${directory}`);
  const given = (await found).map(({file, path}) => ({file, path: join(directory, path)}));
  for (const {file, path} of given) if (file) changed(new Upload(file, path, changed));
  await makeDirectories(given.filter(({file}) => !file).map(({path}) => path));
  refresh();
});

/** Accept files from the button, and dropped ones. */
export function startUploads() {
  startChoosing(upload);
  const carries = event => event.dataTransfer?.types.includes("Files");
  const mark = on => document.body.classList.toggle("dropping", on);
  addEventListener("dragover", event => { if (carries(event)) { event.preventDefault(); mark(true); } });
  addEventListener("dragleave", event => { if (!event.relatedTarget) mark(false); });
  addEventListener("drop", event => {
    if (!carries(event)) return;
    event.preventDefault();
    mark(false);
    upload(dropped(event.dataTransfer));
  });

  addEventListener("beforeunload", event => { if (isBusy()) event.preventDefault(); });
  startPanel();
}

/** Offer to continue the interrupted uploads of other pages, after the login. */
export const offerUploads = () => offerInterrupted(changed);
