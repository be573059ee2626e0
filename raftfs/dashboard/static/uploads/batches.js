// Sends many small files in one request, a transaction, as the library does for a tree. It succeeds as a whole or not at all;
// if one file is refused, the others are sent again without it.
//
// Each file is written only if its path is free. After a conflict, the page finds out which files exist and asks the
// user about them.

import {request} from "../api/client.js";
import {ANYTHING, NOTHING} from "./upload.js";
import {typeOf} from "./tus.js";

const FILES_MAX = 100;
const BYTES_MAX = 256 * 1024; // of all together, so that a slow connection sends them in time
const PATIENCE_MS = 3600 * 1000;
const FULL = [413, 507]; // the next file would not fit, either

/** Size limit for a file in a transaction. */
export const SMALL_BYTES_MAX = 32 * 1024;

/** Take files from the beginning of a list that fit into one request. */
export function takeTogether(waiting) {
  let number = 0;
  for (let bytes = 0; number < Math.min(waiting.length, FILES_MAX); number++) {
    bytes += waiting[number].file.size;
    if (number && bytes > BYTES_MAX) break;
  }
  return waiting.splice(0, number);
}

async function change({file, path, replaces}) {
  const data = btoa(String.fromCharCode(...new Uint8Array(await file.arrayBuffer())));
  const condition = replaces === ANYTHING ? {} : typeof replaces === "number" ? {if_match: replaces} : {if_absent: true};
  return {op: "write", path, data, content_type: typeOf(file) || null, parents: true, ...condition};
}

/** Return the operations that write the files; files that cannot be read fail. */
async function read(uploads) {
  const changes = await Promise.all(uploads.map(upload => change(upload).catch(() => {
    upload.become("failed", "cannot read the file: it was changed or moved, or it is a folder");
  })));
  return {changes: changes.filter(Boolean), uploads: uploads.filter((_, i) => changes[i])};
}

/** Check the paths of all files: if there is an entry, the user has to be asked. */
const lookAtAll = uploads => Promise.all(uploads.map(upload => upload.look().catch(error => upload.become("failed", error.message))));

/** Send them. `signal` cancels all. Afterwards each is done, has failed, needs an answer of the user, or waits to be sent
 *  again. */
export async function sendTogether(given, signal) {
  const {changes, uploads} = await read(given);
  if (!uploads.length) return;
  const waits = error => { for (const upload of uploads) upload.problem = error.message; };
  try {
    await request("POST", "v1/transactions", {json: {do: changes}, signal, waits, patience: PATIENCE_MS});
    for (const upload of uploads) upload.become("done");
  } catch (error) {
    if (signal.aborted) return;
    const [, number, detail] = /^do\[(\d+)\]: (.*)$/s.exec(error.message) ?? [], culprit = uploads[number];
    if (!culprit || FULL.includes(error.status)) {
      for (const upload of uploads) upload.become("failed", detail ?? error.message);
      return;
    }
    if (culprit.replaces !== ANYTHING && ["already_exists", "precondition_failed"].includes(error.code)) await lookAtAll(uploads);
    if (culprit.state === "sending") culprit.become("failed", detail);
    for (const upload of uploads) if (upload.state === "sending") upload.become("waiting");
  }
}
