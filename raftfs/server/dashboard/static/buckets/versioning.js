// Enables and suspends the versioning of a bucket.

import {request} from "../api/client.js";
import {hasRole} from "../api/permissions.js";
import {make} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {bucketUrl} from "./requests.js";

export const VERSIONING_IS_PERMANENT = "Versioning can be suspended later, but not turned off.";

export const describeVersioning = bucket => bucket.errors.versioning ? "Error" : bucket.versioning ?? "Off";

async function save(name, versioning, changed) {
  await request("PATCH", bucketUrl(name), {json: {versioning}});
  notify(`${versioning} versioning for ${name}`);
  changed();
}

function askToEnable({name, versioning}, changed) {
  const effect = "The history policy becomes unlimited: every version is kept, and uses disk space, until a request or a lifecycle rule deletes it.";
  showForm(`Enable versioning for ${name}?`, "Enable versioning", () => save(name, "Enabled", changed),
    make("p", {}, effect), versioning ? null : make("p", {class: "warn"}, VERSIONING_IS_PERMANENT));
}

function askToSuspend({name}, changed) {
  showForm(`Suspend versioning for ${name}?`, "Suspend versioning", () => save(name, "Suspended", changed),
    make("p", {}, "New versions get the version ID null, and each replaces the previous null version. " +
      "Other versions and the history policy stay as they are."));
}

export function versioningSetting({bucket, path}) {
  const setting = {title: "Versioning", field: "versioning", lines: [describeVersioning(bucket)], actions: []};
  if (!hasRole("writer", path)) return setting;
  if (bucket.versioning !== "Enabled") setting.actions.push(["Enable", askToEnable]);
  else if (bucket.object_lock) setting.hint = "It cannot be suspended, because the bucket has object lock.";
  else setting.actions.push(["Suspend", askToSuspend]);
  return setting;
}
