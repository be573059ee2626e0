// The history policy of a bucket. Lowering or removing it deletes versions, so that needs a confirmation.

import {encodePath, getJson, request} from "../api/client.js";
import {hasRole} from "../api/permissions.js";
import {amountField, countOf, DURATION} from "../common/amount_fields.js";
import {checkbox} from "../common/checkbox.js";
import {make} from "../common/dom.js";
import {editedFields, requireUnchanged} from "../common/edits.js";
import {showForm} from "../common/form_dialog.js";
import {formatAge, formatQuantity} from "../common/format.js";
import {notify} from "../common/notifications.js";

const UNLIMITED = {age_s: null, versions: null};
const SUBJECT = "the history policy";

const policyUrl = path => `v1/history-policies${encodePath(path)}`;

export function describePolicy(policy) {
  if (!policy) return "None";
  const {age_s, versions} = policy;
  if (age_s === null && versions === null) return "Unlimited";
  const count = versions === null ? "All versions" : formatQuantity(versions, "version");
  return age_s === null ? count : `${count} for ${formatAge(age_s)}`;
}

/** Return true if the policy `next` keeps less than `current`. Either is null if there is no policy. */
function keepsLess(next, current) {
  if (!current) return false;
  if (!next) return true;
  return Object.keys(UNLIMITED).some(limit => (next[limit] ?? Infinity) < (current[limit] ?? Infinity));
}

/** Set the bucket's own policy, or remove it if `policy` is null. */
async function save(name, policy, changed) {
  const url = policyUrl(`/${name}`);
  if (policy) await request("PUT", url, {json: policy});
  else await request("DELETE", url);
  notify(`Saved the history policy of ${name}`);
  changed();
}

function confirmLowering(name, current, policy, changed) {
  async function lower() {
    requireUnchanged(SUBJECT, current.policy, (await getJson(policyUrl(current.path))).policy);
    await save(name, policy, changed);
  }
  showForm(`Shorten the history of ${name}?`, "Shorten history", lower,
    make("p", {}, `The history policy changes from “${describePolicy(current.policy)}” to “${describePolicy(policy)}”.`),
    make("p", {class: "warn"}, `The bucket has ${formatQuantity(current.kept_files, "kept version")}. Versions beyond the new limits and ` +
      "the cluster's history will be deleted permanently. Raising the limits again does not bring them back."));
}

async function askPolicy({name}, changed) {
  const path = `/${name}`;
  const before = await getJson(policyUrl(path));
  const hadOwn = before.set_on === path;
  const shown = before.policy ?? UNLIMITED;
  const isInherited = before.policy && !hadOwn;
  const own = checkbox("This bucket has its own history policy", hadOwn, isInherited ? "Otherwise, the policy of / applies." : null);
  const age = amountField("Keep old versions for", shown.age_s, DURATION, {empty: "unlimited"});
  const versions = amountField("Old versions per file", shown.versions, countOf("version"), {empty: "unlimited"});
  const limits = make("fieldset", {class: "plain-fields"}, age.element, versions.element);
  const showLimits = () => { limits.hidden = limits.disabled = !own.input.checked; };
  own.input.addEventListener("change", showLimits);
  showLimits();

  async function submit() {
    const hasOwn = own.input.checked;
    const edited = hasOwn ? editedFields(shown, {age_s: age.read(), versions: versions.read()}) : {};
    const staysAsItIs = hasOwn === hadOwn && !Object.keys(edited).length;
    if (staysAsItIs) return;
    const current = await getJson(policyUrl(path));
    requireUnchanged(SUBJECT, before.set_on, current.set_on);
    const policy = hasOwn ? {...UNLIMITED, ...current.policy, ...edited} : null;
    if (keepsLess(policy, current.policy)) confirmLowering(name, current, policy, changed);
    else await save(name, policy, changed);
  }
  showForm(`History policy of ${name}`, "Save", submit, own.element, limits,
    make("p", {class: "soft"}, "A policy only extends the cluster's history. To delete versions sooner, use a lifecycle rule."));
}

export function historyPolicySetting({bucket, path, cluster}) {
  const history = `${formatQuantity(cluster.history_versions, "version")} for ${formatAge(cluster.history_age_s)}`;
  let hint = `The cluster's history also keeps ${history}.`;
  if (!bucket.history_policy) hint = `Old versions expire with the cluster's history, which keeps ${history}.`;
  const canEdit = hasRole("admin", path);
  return {title: "History policy", lines: [describePolicy(bucket.history_policy)], hint, actions: canEdit ? [["Edit", askPolicy]] : []};
}
