// Uploads one file by tus 1.0 (/v1/uploads). After any failure, the next request asks how many bytes are durable, and the
// upload continues there: at another leader, after hours, or after the page was closed and the file is chosen again.

import {identity, itemName, pause, Problem, problemOf, request} from "../api/client.js";

const PIECE_BYTES = 64 * 1024 * 1024;
const PAUSE_MS_MAX = 5000;
const TUS = {"Tus-Resumable": "1.0.0"};

const ITEM = "raftfs-upload ", END = itemName("");
const sending = new Set(); // addresses of the uploads that this page sends

/** Return the key under which the browser remembers an unfinished upload. */
const placeOf = (file, path) => itemName(ITEM + JSON.stringify([path, file.size, file.lastModified]));

/** Return the uploads that were begun in this browser: {address, path, file}. `file` has only size and time. */
export function begunUploads() {
  const found = [];
  for (const [item, address] of Object.entries(localStorage)) {
    if (!item.startsWith(ITEM) || !item.endsWith(`]${END}`)) continue;
    const [path, size, lastModified] = JSON.parse(item.slice(ITEM.length, item.length - END.length));
    found.push({address, path, file: {size, lastModified}});
  }
  return found;
}

/** Return true if this page is sending an upload. */
export const isSending = address => sending.has(address);

/** Delete an upload that will not be continued. */
export function dropUpload({address, path, file}) {
  if (isSending(address)) return;
  localStorage.removeItem(placeOf(file, path));
  request("DELETE", address, {headers: TUS}).catch(() => {}); // if this fails, it expires
}

/** Return the content type that the browser derives from the file's name. Text counts as UTF-8, as in
 *  raftfs/client/http/encoding.py. */
export const typeOf = file => /^text\/(?!css$|html$|xml$)[^;]+$/.test(file.type) ? `${file.type}; charset=utf-8` : file.type;

async function begin(file, path, condition) {
  const headers = {...TUS, ...condition, "Upload-Length": String(file.size)};
  if (file.type) headers["Upload-Metadata"] = `filetype ${btoa(typeOf(file))}`;
  const answer = await request("POST", `v1/uploads?parents&path=${encodeURIComponent(path)}`, {headers});
  return new URL(answer.headers.get("Location"), answer.url).href;
}

/** Return how many bytes are durable; null if the upload is unknown. */
export async function durable(upload, signal) {
  try {
    const answer = await request("HEAD", upload, {headers: TUS, signal});
    return Number(answer.headers.get("Upload-Offset"));
  } catch (error) {
    if (error.status === 404) return null;
    throw error;
  }
}

/** Send bytes, and return how many of the file are durable then. fetch would not report the progress. */
function bring(upload, piece, offset, progress, signal) {
  return new Promise((resolve, reject) => {
    const sending = new XMLHttpRequest(), headers = {...identity(), ...TUS, "Upload-Offset": String(offset)};
    const stop = () => sending.abort();
    sending.open("PATCH", upload);
    sending.setRequestHeader("Content-Type", "application/offset+octet-stream");
    for (const [name, value] of Object.entries(headers)) sending.setRequestHeader(name, value);
    sending.upload.onprogress = event => progress(offset + event.loaded);
    sending.onload = () => sending.status === 204
      ? resolve(Number(sending.getResponseHeader("Upload-Offset")))
      : reject(problemOf(sending.status, sending.getResponseHeader("Raftfs-Error"), sending.responseText));
    sending.onerror = () => reject(new Problem("the connection was lost"));
    sending.onabort = () => reject(signal.reason);
    sending.onloadend = () => signal.removeEventListener("abort", stop);
    signal.addEventListener("abort", stop);
    sending.send(piece);
  });
}

/** Throw a Problem if the file on the user's disk cannot be read any more. */
async function checkReadable(file) {
  try {
    await file.slice(0, 1).arrayBuffer();
  } catch {
    throw new Problem("the file can no longer be read: it was changed or moved");
  }
}

/** Upload a file to a path. `condition`: headers that say what may be replaced. `progress(bytes, waiting)` is called during the
 *  upload; `waiting` is the reason for a pause. Aborting by `signal` deletes the sent bytes. Throws Problem. */
export async function send(file, path, {condition, progress, signal}) {
  const place = placeOf(file, path);
  let upload = localStorage.getItem(place), wait = 100;
  let offset = upload ? await durable(upload, signal) : null;
  if (offset === null || offset === file.size) { // it had become a file, which may have changed since
    upload = await begin(file, path, condition);
    localStorage.setItem(place, upload);
    offset = 0;
  }
  sending.add(upload);
  try {
    while (offset < file.size) {
      signal.throwIfAborted();
      progress(offset, "");
      try {
        offset = await bring(upload, file.slice(offset, offset + PIECE_BYTES), offset, at => progress(at, ""), signal);
        wait = 100;
      } catch (error) {
        if (!error.passes && error.status !== 409) throw error; // 409: the server has another number of bytes than expected
        await checkReadable(file);
        progress(offset, error.message);
        await pause(wait);
        wait = Math.min(wait * 2, PAUSE_MS_MAX);
        offset = await durable(upload, signal).catch(problem => { if (problem.passes) return offset; throw problem; });
        if (offset === null) throw new Problem("the upload has expired");
      }
    }
    localStorage.removeItem(place);
  } catch (error) {
    sending.delete(upload);
    if (signal.aborted) dropUpload({address: upload, path, file});
    else if (error.status && !error.passes && error.status !== 401) localStorage.removeItem(place);
    throw error;
  } finally {
    sending.delete(upload);
  }
}
