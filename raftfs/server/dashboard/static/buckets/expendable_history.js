// Whether the history of an unversioned bucket is pruned early when a disk runs low.

import {request} from "../api/client.js";
import {hasRole} from "../api/permissions.js";
import {make} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {bucketUrl} from "./requests.js";

const EXPENDABLE = "When a disk runs low, the oldest replaced and deleted files are deleted permanently, unless a snapshot, policy or lock keeps them.";
const RETAINED = "Replaced and deleted files stay for their whole retention period, even if they fill the disks.";

const isVersioned = bucket => Boolean(bucket.versioning || bucket.errors.versioning);

export const isHistoryExpendable = bucket => Boolean(bucket.expendable_history) && !isVersioned(bucket);

const askToSet = isExpendable => ({name}, changed) => {
  async function save() {
    await request("PATCH", bucketUrl(name), {json: {expendable_history: isExpendable}});
    notify(`Saved the history setting of ${name}`);
    changed();
  }
  const action = isExpendable ? "Turn on" : "Turn off";
  showForm(`${action} expendable history for ${name}?`, action, save, make("p", {}, isExpendable ? EXPENDABLE : RETAINED));
};

export function expendableHistorySetting({bucket, path}) {
  const isOn = isHistoryExpendable(bucket);
  const canEdit = hasRole("writer", path) && !isVersioned(bucket);
  return {
    title: "Expendable history",
    field: "expendable_history",
    lines: [isOn ? "On" : "Off"],
    hint: isOn ? EXPENDABLE : RETAINED,
    actions: canEdit ? [[isOn ? "Turn off" : "Turn on", askToSet(!isOn)]] : [],
  };
}
