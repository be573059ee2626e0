// The panel of uploads: their progress together, and a line for each that may need a decision.

import {at, make} from "../common/dom.js";
import {bytes, bytesPerSecond, count, filesText, timeLeft} from "../common/format.js";
import {uploadLine} from "./progress_row.js";
import {stopTogether} from "./queue.js";
import {SMALL_BYTES_MAX} from "./batches.js";

const PAINT_MS = 200;
const DONE_MS = 4000; // time for which it shows that all are done
const LINES_MAX = 30;

const uploads = new Set(); // all since the panel was last empty
const lines = new Map();
let painting = 0;
let begun = 0;

const title = make("h2", {id: "uploads-title"});
const numbers = make("span", {class: "soft"});
const bar = make("progress", {max: 1, value: 0, "aria-label": "All uploads"});
const list = make("ul");
const more = make("p", {class: "soft"});

const inState = (...states) => [...uploads].filter(upload => states.includes(upload.state));
const forAll = (states, run) => () => { for (const upload of inState(...states)) run(upload); };

const buttons = {
  replace: make("button", {onclick: forAll(["waiting", "sending", "asking"], upload => upload.replaceAny())}, "Replace all"),
  skip: make("button", {onclick: forAll(["asking"], upload => upload.cancel())}, "Skip all"),
  again: make("button", {onclick: forAll(["failed"], upload => upload.again())}, "Retry all"),
  cancel: make("button", {onclick() {
    forAll(["waiting", "sending", "asking", "failed", "interrupted"], upload => upload.cancel())();
    stopTogether();
  }}, "Cancel all"),
};

/** Return true if closing the page would interrupt an upload. */
export const isBusy = () => inState("waiting", "sending", "asking").length > 0;

function headline(asking, failed, moving, interrupted) {
  if (moving) return `Uploading ${filesText(uploads.size)}`;
  if (asking) return `${filesText(asking)} already ${asking === 1 ? "exists" : "exist"}`;
  if (failed) return `${filesText(failed)} failed to upload`;
  if (interrupted) return interrupted === 1 ? "An upload was interrupted" : `${count(interrupted)} uploads were interrupted`;
  return `${filesText(uploads.size)} uploaded`;
}

function paintLines() {
  const wanted = [...inState("asking", "failed", "interrupted"), ...inState("sending").filter(upload => upload.file.size > SMALL_BYTES_MAX)];
  const shown = wanted.slice(0, LINES_MAX);
  for (const [upload, line] of lines) if (!shown.includes(upload)) { line.element.remove(); lines.delete(upload); }
  for (const [i, upload] of shown.entries()) {
    if (!lines.has(upload)) lines.set(upload, uploadLine(upload));
    const {element, update} = lines.get(upload);
    update();
    if (list.children[i] !== element) list.insertBefore(element, list.children[i] ?? null);
  }
  more.textContent = `and ${count(wanted.length - shown.length)} more`;
  more.hidden = wanted.length === shown.length;
}

function paint() {
  painting = 0;
  let size = 0, sent = 0, moved = 0;
  for (const upload of uploads) {
    size += upload.file.size;
    sent += upload.sent;
    moved += upload.sent - (upload.before ?? upload.sent);
  }
  const asking = inState("asking").length, failed = inState("failed").length, moving = inState("waiting", "sending").length;
  const interrupted = inState("interrupted").length;
  const rate = moved / (performance.now() - begun) * 1000, text = headline(asking, failed, moving, interrupted);
  if (title.textContent !== text) title.textContent = text;
  numbers.textContent = moving
    ? `${count(inState("done").length)} done, ${bytes(sent)} of ${bytes(size)}, ${bytesPerSecond(rate)}${rate ? `, ${timeLeft((size - sent) / rate)} left` : ""}`
    : "";
  bar.value = size ? sent / size : 0;
  bar.hidden = !moving;
  buttons.replace.hidden = buttons.skip.hidden = asking < 2;
  buttons.again.hidden = failed < 2;
  buttons.cancel.hidden = !(moving || asking + failed + interrupted > 1);
  paintLines();
  at("uploads").hidden = !uploads.size;
  if (moving) paintSoon();
  else if (uploads.size && !asking && !failed && !interrupted) setTimeout(clear, DONE_MS);
}

/** Remove the finished uploads, if no new ones were added. */
function clear() {
  if (inState("done").length !== uploads.size) return;
  uploads.clear();
  paintSoon();
}

function paintSoon() { painting ||= setTimeout(paint, PAINT_MS); }

/** Show an upload, or its new state. */
export function showUpload(upload) {
  if (!uploads.size) begun = performance.now();
  if (upload.state === "cancelled") uploads.delete(upload); else uploads.add(upload);
  paintSoon();
}

export function startPanel() {
  at("uploads").append(
    make("header", {}, make("div", {role: "status"}, title), numbers, make("span", {class: "space"}), ...Object.values(buttons)), bar, list, more);
}
