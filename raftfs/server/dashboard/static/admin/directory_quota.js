// The recursive size of a directory, and its quota.

import {encodePath, getJson, request} from "../api/client.js";
import {amountField, countOf, SIZE} from "../common/amount_fields.js";
import {escapeInvisible, make} from "../common/dom.js";
import {editedFields} from "../common/edits.js";
import {formatBytes, formatCount, formatFileCount, formatQuantity} from "../common/format.js";
import {showForm} from "../common/form_dialog.js";
import {isPanelOpen} from "../files/details_panel.js";
import {parent} from "../api/paths.js";
import {hasRole} from "../api/permissions.js";

const CONCURRENCY = 2; // a list needs one request per directory
const CACHE_TTL_MS = 10000;

export const quotaUrl = path => `v1/quotas${encodePath(path)}`;

const sizeCache = new Map(); // by path: {text, time}
const wanted = new Set(); // paths whose size must be fetched, oldest first
const fetching = new Set();
let panelSection = null; // {path, reload} of the details panel

const sizeElements = path => document.querySelectorAll(`[data-size-of="${CSS.escape(path)}"]`);

async function fetchSize(path) {
  if (!sizeElements(path).length) {
    sizeCache.delete(path);
    return;
  }
  let text = "";
  try {
    text = formatBytes((await getJson(quotaUrl(path), {retryMs: 0})).bytes);
    sizeCache.set(path, {text, time: performance.now()});
  } catch { // the directory was removed, or a later request will succeed
    sizeCache.delete(path);
  }
  for (const element of sizeElements(path)) element.textContent = text;
}

async function fetchNextSize() {
  const path = [...wanted].findLast(each => !fetching.has(each)); // newest first, because the user has scrolled there
  if (fetching.size === CONCURRENCY || path === undefined) return;
  wanted.delete(path);
  fetching.add(path);
  await fetchSize(path);
  fetching.delete(path);
  fetchNextSize();
}

function requestSize(path) {
  wanted.add(path);
  setTimeout(fetchNextSize);
}

/** Create an element that shows the size of a directory once it has been fetched. */
export function directorySize(path) {
  const cached = sizeCache.get(path);
  if (!cached || performance.now() - cached.time > CACHE_TTL_MS) requestSize(path);
  return make("span", {"data-size-of": path}, cached?.text ?? "");
}

/** Fetch the sizes on the page again if `hasChanged(path)`. */
export function updateSizes(hasChanged) {
  for (const [path, cached] of sizeCache) if (hasChanged(path)) cached.time = -Infinity;
  const shownPaths = Array.from(document.querySelectorAll("[data-size-of]"), element => element.dataset.sizeOf);
  for (const path of [...shownPaths, ...fetching]) if (hasChanged(path)) requestSize(path);
  if (panelSection && isPanelOpen() && hasChanged(panelSection.path)) panelSection.reload();
}

const hasLimit = quota => quota.files_max !== null || quota.bytes_max !== null;

/** Return the {files, bytes} that count toward the limits of a quota. */
export function countedUsage(quota) {
  if (!quota.counts_kept) return quota;
  return {files: quota.files + quota.kept_files, bytes: quota.bytes + quota.kept_bytes};
}

export function describeLimits(quota) {
  if (!hasLimit(quota)) return "None";
  const used = countedUsage(quota);
  const limits = [];
  if (quota.files_max !== null) limits.push(`${formatCount(used.files)} of ${formatFileCount(quota.files_max)}`);
  if (quota.bytes_max !== null) limits.push(`${formatBytes(used.bytes)} of ${formatBytes(quota.bytes_max)}`);
  return `${limits.join(" and ")} used, ${quota.counts_kept ? "including" : "not counting"} kept versions`;
}

const describeKept = quota => `${formatQuantity(quota.kept_files, "kept version")} (${formatBytes(quota.kept_bytes)})`;

/** Prompt for the quota of a directory, and call `changed(quota)` with the result. */
export function askQuota(path, quota, changed) {
  const size = amountField("Maximum size", quota.bytes_max, SIZE, {empty: "unlimited"});
  const files = amountField("Maximum number of files", quota.files_max, countOf("file"), {empty: "unlimited"});
  showForm(`Quota for ${path}`, "Save", async () => {
    const entered = {bytes_max: size.read(), files_max: files.read()};
    // The request replaces both limits, so one that was not edited gets its current value.
    const {files_max, bytes_max} = await getJson(quotaUrl(path));
    const json = {files_max, bytes_max, ...editedFields(quota, entered)};
    changed(await (await request("PUT", quotaUrl(path), {json})).json());
  }, size.element, files.element,
  quota.kept_files ? make("p", {class: "soft"}, `Once saved, the limits also count the folder's ${describeKept(quota)}.`) : null);
  size.input.focus();
  size.input.select();
}

export async function quotaSection({path, type}) {
  panelSection = null;
  if (type !== "directory") return null;
  const text = make("p"), of = limit => limit === null ? "" : ` of ${limit}`;
  let quota;
  function show(found) {
    quota = found;
    text.textContent = `${formatFileCount(quota.files)}${of(quota.files_max === null ? null : formatCount(quota.files_max))}, `
      + `${formatBytes(quota.bytes)}${of(quota.bytes_max === null ? null : formatBytes(quota.bytes_max))}`;
    if (quota.kept_files) text.append(`, plus ${describeKept(quota)}`);
    if (quota.unfinished_bytes) text.append(`, plus ${formatBytes(quota.unfinished_bytes)} of unfinished uploads`);
  }
  let generation = 0; // only the latest of several concurrent requests counts
  async function load() {
    const current = ++generation;
    const found = await getJson(quotaUrl(path));
    if (current === generation || !quota) show(found);
  }
  const showFailure = error => { text.textContent = escapeInvisible(`The size is unknown: ${error.message}`); };
  panelSection = {path, reload: () => load().catch(showFailure)};
  await load();
  const button = hasRole("admin", parent(path)) ? make("button", {onclick: () => askQuota(path, quota, show)}, "Quota") : null;
  return make("div", {class: "fields quota"}, text, button);
}
