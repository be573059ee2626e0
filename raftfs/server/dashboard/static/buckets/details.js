// The page of one bucket: its usage, and each setting with the buttons that the caller may use.

import {hasRole} from "../api/permissions.js";
import {askQuota, describeLimits} from "../admin/directory_quota.js";
import {SETTINGS_URL} from "../admin/history_settings.js";
import {fetchNow, figures, panel} from "../admin/live_page.js";
import {askRetention, describeRetention} from "../admin/object_lock.js";
import {make} from "../common/dom.js";
import {emptyState} from "../common/empty_state.js";
import {formatBytes, formatCount, formatTime} from "../common/format.js";
import {notify, tryOrNotify} from "../common/notifications.js";
import {pathUrl} from "../common/views.js";
import {fetchPublicAccess, POLL_SEARCH_MS} from "../files/public_sources.js";
import {corsSetting} from "./cors.js";
import {askToDelete} from "./creation_and_deletion.js";
import {expendableHistorySetting} from "./expendable_history.js";
import {historyPolicySetting} from "./history_policy.js";
import {accessBlockSetting, fetchOwnAcl, publicAccessSetting} from "./public_access.js";
import {bucketUrl, fetchBucket} from "./requests.js";
import {versioningSetting} from "./versioning.js";

// Each setting is a function of {bucket, path, cluster, access, ownAcl}. It returns its `title`, its `lines`
// of text, an optional `hint`, its `field` in `bucket.errors`, and `actions`: pairs of a label and `ask(bucket, changed)`.

function objectLockSetting({bucket, path}) {
  const lock = bucket.object_lock;
  const ask = (_, changed) => askRetention(path, changed);
  return {
    title: "Object lock",
    lines: lock ? ["Enabled", `Default retention: ${describeRetention(lock)}`] : ["Off"],
    actions: hasRole("admin", path) ? [[lock ? "Edit" : "Enable", ask]] : [],
  };
}

function quotaSetting({bucket, path}) {
  const ask = ({quota}, changed) => askQuota(path, quota, () => {
    notify(`Saved the quota of ${bucket.name}`);
    changed();
  });
  return {title: "Quota", lines: [describeLimits(bucket.quota)], actions: hasRole("admin", "/") ? [["Edit", ask]] : []};
}

function tagsSetting({bucket}) {
  const lines = Object.entries(bucket.tags ?? {}).map(([key, value]) => `${key}=${value}`);
  return {title: "Tags", field: "tags", lines: lines.length ? lines : ["None"], actions: []};
}

const SETTINGS = [versioningSetting, historyPolicySetting, expendableHistorySetting, objectLockSetting, quotaSetting,
  publicAccessSetting, accessBlockSetting, corsSetting, tagsSetting];

/** Create the listener of a button. It loads the bucket again, because a button outlives the reloads of the page. */
const withCurrentBucket = (name, ask, done) => () => tryOrNotify(`Could not load ${name}`, async () => ask(await fetchBucket(name), done));

function settingRow({title, field, lines, hint, actions}, bucket, changed) {
  const error = bucket.errors[field];
  const value = error ? make("p", {class: "bad"}, `Error: ${error}`) : lines.map(line => make("p", {}, line));
  const buttons = actions.map(([label, ask]) =>
    make("button", {"aria-label": `${label}: ${title}`, onclick: withCurrentBucket(bucket.name, ask, changed)}, label));
  return make("li", {}, make("h3", {}, title), make("div", {}, value, hint ? make("p", {class: "soft"}, hint) : null),
    make("div", {class: "buttons"}, buttons));
}

function overviewPanel({name, quota, created_ms}, deleted) {
  const path = `/${name}`;
  const deleteButton = make("button", {onclick: withCurrentBucket(name, askToDelete, deleted)}, "Delete bucket");
  const buttons = make("div", {class: "buttons"},
    make("a", {class: "button", href: pathUrl(path)}, "Open files"), hasRole("writer", path) ? deleteButton : null);
  return panel(name, buttons, figures(
    ["Files", formatCount(quota.files)], ["Size", formatBytes(quota.bytes)],
    ["Kept versions", formatCount(quota.kept_files)], ["Size of kept versions", formatBytes(quota.kept_bytes)],
    ["Created", formatTime(created_ms)]));
}

/** Load the page. `changed()` is called after a setting has changed, and `deleted(name)` after the bucket's deletion. */
export async function bucketPanels(name, changed, deleted) {
  const backLink = make("p", {}, make("a", {href: "#buckets"}, "All buckets"));
  let bucket;
  try {
    bucket = await fetchNow(bucketUrl(name));
  } catch (error) {
    if (error.code !== "not_found") throw error;
    return [backLink, panel(name, null, emptyState("database", "This bucket does not exist", "It may have been deleted or renamed."))];
  }
  const path = `/${bucket.name}`;
  const [cluster, access, ownAcl] = await Promise.all([
    fetchNow(SETTINGS_URL), fetchPublicAccess(path, {searchMs: POLL_SEARCH_MS}), fetchOwnAcl(bucket)]);
  const facts = {bucket, path, cluster, access, ownAcl};
  const rows = SETTINGS.map(setting => settingRow(setting(facts), bucket, changed));
  return [backLink, overviewPanel(bucket, deleted), panel("Settings", null, make("ul", {class: "bucket-settings"}, rows))];
}
