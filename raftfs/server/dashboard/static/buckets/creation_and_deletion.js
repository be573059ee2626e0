// The dialogs that create and delete a bucket.

import {getJson, request} from "../api/client.js";
import {hasRole, hasRoleAnywhere} from "../api/permissions.js";
import {SETTINGS_URL} from "../admin/history_settings.js";
import {checkbox} from "../common/checkbox.js";
import {make} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {formatAge, formatFileCount, formatQuantity} from "../common/format.js";
import {notify} from "../common/notifications.js";
import {labelled} from "../common/tables.js";
import {bucketUrl, fetchBucket} from "./requests.js";
import {VERSIONING_IS_PERMANENT} from "./versioning.js";

const NAME_RULE = "3 to 63 lowercase letters, digits, hyphens and dots, starting and ending with a letter or digit";

async function create(name, settings, created) {
  await request("PUT", bucketUrl(name), {json: settings});
  notify(`Created bucket ${name}`);
  created();
}

export function askNewBucket(suggestion, created) {
  const field = make("input", {required: true, value: suggestion, autocomplete: "off", autocapitalize: "off", spellcheck: "false",
    pattern: "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]", title: NAME_RULE});
  const versioning = checkbox("Versioning", false, VERSIONING_IS_PERMANENT);
  const lock = checkbox("Object lock", false, "Protects versions from permanent deletion, and enables versioning.");

  async function submit() {
    const name = field.value;
    if (!lock.input.checked) return create(name, versioning.input.checked ? {versioning: "Enabled"} : {}, created);
    if (!hasRole("admin", `/${name}`)) throw new Error(`Only an administrator of /${name} can enable object lock for it.`);
    showForm(`Create ${name} with object lock?`, "Enable object lock", () => create(name, {object_lock: {}}, created),
      make("p", {class: "warn"}, "Neither object lock nor versioning can be disabled afterwards."),
      make("p", {}, "The bucket has no default retention until you set one."));
  }
  showForm("New bucket", "Create", submit, labelled("Name", field), make("p", {class: "soft"}, `Use ${NAME_RULE}.`),
    versioning.element, hasRoleAnywhere("admin") ? lock.element : null);
  field.focus();
}

async function remove(name, query, deleted) {
  await request("DELETE", bucketUrl(name) + query);
  notify(`Deleted bucket ${name}`);
  deleted(name);
}

function describeRecovery({history_age_s}) {
  if (!history_age_s) return "The cluster keeps no history, so this cannot be undone.";
  return `You can restore the bucket from the trash for ${formatAge(history_age_s)}, but not its share links or any public access. ` +
    "After that, its versions are deleted permanently.";
}

function askToDeleteContents({name, quota}, recovery, deleted) {
  let contents = `${formatFileCount(quota.files)} and ${formatQuantity(quota.kept_files, "kept version")}`;
  if (!quota.files && !quota.kept_files) contents = "empty folders or old versions";
  const field = make("input", {required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false"});
  async function submit() {
    if (field.value !== name) throw new Error(`To delete the bucket, enter its name: ${name}`);
    await remove(name, "?force", deleted);
  }
  showForm(`Delete ${name} and its contents?`, "Delete everything", submit,
    make("p", {class: "warn"}, `The bucket contains ${contents}.`), make("p", {}, recovery), labelled("Enter the bucket's name to confirm", field));
}

export async function askToDelete(bucket, deleted) {
  const {name, quota} = bucket;
  const recovery = describeRecovery(await getJson(SETTINGS_URL));
  if (quota.files || quota.kept_files) return askToDeleteContents(bucket, recovery, deleted);
  async function submit() {
    try {
      await remove(name, "", deleted);
    } catch (error) {
      if (error.code !== "directory_not_empty") throw error;
      askToDeleteContents(await fetchBucket(name), recovery, deleted);
    }
  }
  showForm(`Delete ${name}?`, "Delete", submit, make("p", {}, "The bucket has no files."), make("p", {}, recovery));
}
