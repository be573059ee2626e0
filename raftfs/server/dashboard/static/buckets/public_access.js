// Who can read a bucket without an access token: its ACL, policy and public shares, and its public access block.

import {postJson, request} from "../api/client.js";
import {isInside} from "../api/paths.js";
import {hasAccessControl, hasRole} from "../api/permissions.js";
import {fetchNow} from "../admin/live_page.js";
import {checkbox} from "../common/checkbox.js";
import {make} from "../common/dom.js";
import {editedFields, requireUnchanged} from "../common/edits.js";
import {showForm} from "../common/form_dialog.js";
import {formatTime} from "../common/format.js";
import {notify} from "../common/notifications.js";
import {ACTION_SEARCH_MS, describeDoubt, fetchPublicAccess, findCommand, isObjectAcl, nameSources, revokeAclsCommand} from "../files/public_sources.js";
import {fetchBucket, updateBucket} from "./requests.js";

const BLOCK_OPTIONS = [
  {field: "block_public_acls", label: "Reject new public ACLs", s3Name: "BlockPublicAcls"},
  {field: "ignore_public_acls", label: "Ignore existing public ACLs", s3Name: "IgnorePublicAcls"},
  {field: "block_public_policy", label: "Reject new public policies", s3Name: "BlockPublicPolicy"},
  {field: "restrict_public_buckets", label: "Ignore an existing public policy", s3Name: "RestrictPublicBuckets"},
];
const NOTHING_BLOCKED = Object.fromEntries(BLOCK_OPTIONS.map(({field}) => [field, false]));

/** Return the share that is the bucket's ACL public-read, if the caller can revoke it. It has the ACL's expiry. */
export async function fetchOwnAcl(bucket) {
  const path = `/${bucket.name}`;
  if (!bucket.public || !hasRole("writer", path)) return null;
  const {shares} = await fetchNow("v1/shares");
  return shares.find(share => share.path === path && share.type === "public" && share.listing && !share.policy) ?? null;
}

const policyText = policy => make("pre", {class: "bucket-policy", tabindex: 0, role: "region", "aria-label": "Bucket policy"}, policy);

function showPolicy({name, policy}) {
  showForm(`Bucket policy of ${name}`, "Close", null, policy ? policyText(policy) : make("p", {}, "The policy has been removed."),
    make("p", {class: "soft"}, "To replace it, use an S3 client or ", make("code", {}, "raftfs bucket set --policy"), "."));
}

function askToPublish({name}, changed) {
  async function publish() {
    const {expires_ms} = await postJson("v1/shares", {path: `/${name}`, public: true});
    notify(`Made ${name} public${expires_ms ? ` until ${formatTime(expires_ms)}` : ""}`);
    changed();
  }
  showForm(`Make ${name} public?`, "Make public", publish,
    make("p", {class: "warn"}, "Anyone who can reach the cluster will be able to list and read all files in this bucket, without an access token."));
}

/** Return true if "Make private" ends a source. It ends neither the ACLs of objects nor a share of /. */
const belongsToBucket = (source, path) => isInside(source.path, path) && !isObjectAcl(source);

const sourcesOfBucket = ({path, inEffect, suspended}) => [...inEffect, ...suspended].filter(source => belongsToBucket(source, path));

/** Say how to end the sources that "Make private" does not end. */
function adviseEnding(sources, path) {
  const advice = [];
  if (sources.some(isObjectAcl)) advice.push("Other objects may have an ACL too. ", revokeAclsCommand(path), " removes those ACLs. ");
  if (sources.some(source => source.path === "/")) advice.push("The share of / can be revoked on the Shared page.");
  return advice;
}

function describeRemainder(access) {
  const {path} = access;
  const remaining = access.inEffect.filter(source => !belongsToBucket(source, path));
  if (remaining.length) return make("p", {class: "warn"}, "The bucket will stay public through ", nameSources(remaining), ". ", adviseEnding(remaining, path));
  return access.isComplete ? null : make("p", {}, "It is unknown whether something else keeps the bucket public: ", describeDoubt(access), ".");
}

async function reportMadePrivate(name) {
  const {inEffect, isComplete} = await fetchPublicAccess(`/${name}`, {searchMs: ACTION_SEARCH_MS});
  if (inEffect.length) notify([`${name} is still public, through `, nameSources(inEffect)], {bad: true});
  else if (isComplete) notify(`Made ${name} private`);
  else notify(`Ended the public access of ${name} itself. It is unknown whether objects in it are still public.`);
}

async function askToMakePrivate(bucket, changed) {
  const {name, policy} = bucket;
  const [acl, access] = await Promise.all([fetchOwnAcl(bucket), fetchPublicAccess(`/${name}`, {searchMs: ACTION_SEARCH_MS})]);
  const shares = sourcesOfBucket(access).filter(({type}) => type === "share");
  let isPolicyLeft = true; // a second attempt continues after the step that succeeded
  async function makePrivate() {
    if (isPolicyLeft) {
      requireUnchanged("the bucket policy", policy, (await fetchBucket(name)).policy);
      await request("DELETE", `v1/policies/${encodeURIComponent(name)}`); // ends the public shares too, even without a policy
      isPolicyLeft = false;
    }
    if (acl) {
      await request("DELETE", `v1/shares/${encodeURIComponent(acl.name)}`).catch(error => {
        if (error.code !== "not_found") throw error;
      });
    }
    await reportMadePrivate(name);
    changed();
  }
  showForm(`Make ${name} private?`, "Make private", makePrivate,
    acl ? make("p", {}, "The ACL public-read will be removed.") : null,
    shares.length ? make("p", {}, "This revokes ", nameSources(shares), ".") : null,
    access.failure ? make("p", {}, "This revokes all public shares in the bucket.") : null,
    policy ? make("p", {class: "warn"}, "This bucket policy will be deleted:") : null,
    policy ? policyText(policy) : null,
    describeRemainder(access),
    make("p", {class: "soft"}, "Share links keep working."));
}

function describePublicAccess(bucket, access) {
  const {path, inEffect, suspended} = access;
  const lines = [];
  if (inEffect.length) {
    lines.push(make("b", {class: "warn"}, "Public, through ", nameSources(inEffect, path)));
    if (inEffect.some(source => !belongsToBucket(source, path))) lines.push(adviseEnding(inEffect, path));
  } else if (bucket.is_public) {
    lines.push(make("b", {class: "warn"}, "Public"));
    if (access.failure) lines.push(`The cause is unknown: ${access.failure}.`);
  } else if (access.isComplete) {
    return [suspended.length ? ["Private, despite ", nameSources(suspended, path)] : "Private"];
  } else {
    lines.push(["Unknown: ", ...describeDoubt(access), "."]);
  }
  if (suspended.length) lines.push(["Suspended: ", nameSources(suspended, path)]);
  return lines;
}

/** Return why the ACL public-read would be rejected or have no effect, or null. */
function findAclObstacle({public_access_block: block, ownership, errors}, cluster) {
  if (errors.public_access_block || errors.ownership) return "A malformed setting blocks all public access.";
  if (ownership === "BucketOwnerEnforced") return "The object ownership BucketOwnerEnforced disables ACLs.";
  if (cluster.ignore_public_acls) return "The cluster ignores all public ACLs.";
  if (block?.ignore_public_acls) return "The public access block ignores public ACLs.";
  if (block?.block_public_acls) return "The public access block rejects new public ACLs.";
  return null;
}

export function publicAccessSetting({bucket, path, cluster, access, ownAcl}) {
  const obstacle = findAclObstacle(bucket, cluster);
  const lines = describePublicAccess(bucket, access);
  const actions = [];
  if (ownAcl?.expires_ms) lines.push(`The ACL expires ${formatTime(ownAcl.expires_ms)}.`);
  if (bucket.policy) actions.push(["Show policy", showPolicy]);
  if (hasRole("writer", path)) {
    const mayHaveShares = access.failure ? bucket.is_public : sourcesOfBucket(access).length > 0;
    if (ownAcl || bucket.policy || mayHaveShares) actions.push(["Make private", askToMakePrivate]);
    if (!bucket.public && !obstacle) actions.push(["Make public", askToPublish]);
  }
  let hint = obstacle;
  if (!hasAccessControl()) hint = "Access control is disabled on this cluster, so every client of the HTTP API has full access.";
  return {title: "Public access", lines, hint, actions};
}

/** Warn if relaxing the block has activated suspended access. `before` is the answer from before, without a search. */
async function reportActivation(name, before) {
  const wasInEffect = new Set(before.inEffect.map(source => source.name));
  const wereAclsSuspended = before.isComplete; // otherwise they would have needed a search
  const after = await fetchPublicAccess(before.path, {searchMs: wereAclsSuspended ? ACTION_SEARCH_MS : null});
  const activated = before.failure ? [] : after.inEffect.filter(source => !wasInEffect.has(source.name));
  const isUnknown = before.failure || after.failure || (wereAclsSuspended && !after.isComplete);
  if (!activated.length && !isUnknown) return;
  const extent = activated.length ? ["including ", nameSources(activated)] : "if there was any";
  showForm(`Public access of ${name}`, "Close", null,
    make("p", {class: "warn"}, "Suspended public access is in effect now, ", extent, "."),
    make("p", {}, findCommand(before.path), " lists what is public."));
}

function askBlock({name, public_access_block, errors}, changed) {
  const before = {...NOTHING_BLOCKED, ...public_access_block};
  const boxes = BLOCK_OPTIONS.map(({field, label, s3Name}) => ({field, ...checkbox(label, before[field], s3Name)}));
  async function save() {
    const edited = editedFields(before, Object.fromEntries(boxes.map(({field, input}) => [field, input.checked])));
    if (!Object.keys(edited).length && !errors.public_access_block) return;
    const mayActivate = errors.public_access_block || edited.ignore_public_acls === false || edited.restrict_public_buckets === false;
    const accessBefore = mayActivate ? await fetchPublicAccess(`/${name}`) : null;
    await updateBucket(name, current => ({public_access_block: {...current.public_access_block, ...edited}}));
    notify(`Saved the public access block of ${name}`);
    changed();
    if (accessBefore) await reportActivation(name, accessBefore);
  }
  showForm(`Public access block of ${name}`, "Save", save, ...boxes.map(box => box.element),
    make("p", {class: "soft"}, "Ignored ACLs and policies are not deleted. They take effect again when you clear the option."));
}

export function accessBlockSetting({bucket, path}) {
  const lines = BLOCK_OPTIONS.filter(({field}) => bucket.public_access_block?.[field]).map(option => option.label);
  return {
    title: "Public access block",
    field: "public_access_block",
    lines: lines.length ? lines : ["Off"],
    actions: hasRole("writer", path) ? [["Edit", askBlock]] : [],
  };
}
