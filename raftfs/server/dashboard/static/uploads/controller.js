// Uploads chosen or dropped files into the open directory.

import {ApiError} from "../api/client.js";
import {byId} from "../common/dom.js";
import {createDirectories} from "../files/operations.js";
import {startFileChooser} from "./file_chooser.js";
import {readDroppedFiles} from "./dropped_files.js";
import {currentDirectory, refresh} from "../files/file_browser.js";
import {offerInterrupted} from "./interrupted.js";
import {notify, tryOrNotify} from "../common/notifications.js";
import {join} from "../api/paths.js";
import {hasRole} from "../api/permissions.js";
import {Upload} from "./upload.js";
import {hasActiveUploads, showUpload, startUploadPanel} from "./progress_panel.js";
import {enqueue} from "./queue.js";

const REFRESH_DELAY_MS = 300; // the minimum interval between reloads of the list

let refreshTimer = 0;

function onUploadChanged(upload) {
  if (upload.state === "waiting") enqueue(upload);
  if (upload.state === "done") refreshTimer ||= setTimeout(() => { refreshTimer = 0; refresh(); }, REFRESH_DELAY_MS);
  showUpload(upload);
}

/** Upload a promise of [{file, path}], relative to the open directory. An item without a file is an empty directory. */
const uploadAll = found => tryOrNotify("Could not upload", async () => {
  const directory = currentDirectory(); // the user may navigate away while folders are being read
  if (!hasRole("put", directory)) throw new ApiError(`you do not have write permission for ${directory}`);
  const given = (await found).map(({file, path}) => ({file, path: join(directory, path)}));
  for (const {file, path} of given) if (file) onUploadChanged(new Upload(file, path, onUploadChanged));
  await createDirectories(given.filter(({file}) => !file).map(({path}) => path));
  refresh();
});

/** The file browser remembers its directory while another view or the viewer is shown. */
const isDirectoryShown = () => byId("files").checkVisibility() && !byId("viewer")?.checkVisibility();

export function startUploads() {
  startFileChooser(uploadAll);
  const hasFiles = event => event.dataTransfer?.types.includes("Files");
  const mark = on => document.body.classList.toggle("dropping", on);
  addEventListener("dragover", event => { if (hasFiles(event)) { event.preventDefault(); mark(isDirectoryShown()); } });
  addEventListener("dragleave", event => { if (!event.relatedTarget) mark(false); });
  addEventListener("drop", event => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    mark(false);
    if (isDirectoryShown()) uploadAll(readDroppedFiles(event.dataTransfer));
    else notify("Nothing was uploaded. Open a folder in Files, and drop the files there.", {bad: true});
  });

  addEventListener("beforeunload", event => { if (hasActiveUploads()) event.preventDefault(); });
  startUploadPanel();
}

/** Offer to resume the uploads that other pages left unfinished. Call this after sign-in. */
export const offerToResumeUploads = () => offerInterrupted(onUploadChanged);
