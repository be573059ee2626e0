// The used space of a directory with everything below it, and its limits.

import {encodePath, read, request} from "../api/client.js";
import {make} from "../common/dom.js";
import {bytes, count, filesText} from "../common/format.js";
import {askForm} from "../common/form_dialog.js";
import {parent} from "../api/paths.js";
import {may} from "../api/permissions.js";
import {labelled} from "../common/tables.js";

const MIB = 1024 * 1024;
const AT_ONCE = 2; // requests at the same time, as a list needs many
const FRESH_MS = 10000;

export const quotaOf = path => `v1/quotas${encodePath(path)}`;

const waiting = [];
const known = new Map(); // path: {text, time}
let running = 0;

async function next() {
  if (running === AT_ONCE || !waiting.length) return;
  running += 1;
  const {path, element} = waiting.pop(); // the last ones first, as the user has scrolled there
  try {
    if (element.isConnected) {
      element.textContent = bytes((await read(quotaOf(path), {patience: 0})).bytes);
      known.set(path, {text: element.textContent, time: performance.now()});
    }
  } catch { // it was removed, or the next request will tell
    known.delete(path);
    element.textContent = "";
  }
  running -= 1;
  next();
}

/** Make an element that shows the size of a directory as soon as it is known. */
export function directorySize(path) {
  const before = known.get(path), element = make("span", {}, before?.text ?? "");
  if (!before || performance.now() - before.time > FRESH_MS) {
    waiting.push({path, element});
    setTimeout(next);
  }
  return element;
}

/** Ask the user for the limits of a directory; `changed(quota)` is called with the result. */
export function askQuota(path, quota, changed) {
  const number = value => make("input", {type: "number", min: 0, placeholder: "unlimited", value});
  const files = number(quota.files_max), size = number(quota.bytes_max === null ? null : quota.bytes_max / MIB);
  size.step = "any";
  askForm(`Quota for ${path}`, "Save", async () => {
    const json = {files_max: files.value ? Number(files.value) : null, bytes_max: size.value ? Math.round(Number(size.value) * MIB) : null};
    changed(await (await request("PUT", quotaOf(path), {json})).json());
  }, labelled("Maximum number of files", files), labelled("Maximum size (MiB)", size));
  files.focus();
}

/** The part of the panel for a directory. */
export async function showQuota({path, type}) {
  if (type !== "directory") return null;
  const text = make("p"), of = most => most === null ? "" : ` of ${most}`;
  let quota;
  function show(found) {
    quota = found;
    text.textContent = `${filesText(quota.files)}${of(quota.files_max === null ? null : count(quota.files_max))}, `
      + `${bytes(quota.bytes)}${of(quota.bytes_max === null ? null : bytes(quota.bytes_max))}`;
  }
  show(await read(quotaOf(path)));
  const button = may("admin", parent(path)) ? make("button", {onclick: () => askQuota(path, quota, show)}, "Quota") : null;
  return make("div", {class: "fields quota"}, text, button);
}
