// Who can read a bucket without an access token: its ACL, policy and public shares, and its public access block.

import {encodePath, getJson, postJson, request} from "../api/client.js";
import {isInside} from "../api/paths.js";
import {hasAccessControl, hasRole} from "../api/permissions.js";
import {fetchNow} from "../admin/live_page.js";
import {checkbox} from "../common/checkbox.js";
import {make} from "../common/dom.js";
import {editedFields, requireUnchanged} from "../common/edits.js";
import {showForm} from "../common/form_dialog.js";
import {formatTime} from "../common/format.js";
import {notify} from "../common/notifications.js";
import {ACTION_SEARCH_MS, describeDoubt, fetchPublicAccess, findCommand, nameSources} from "../files/public_sources.js";
import {fetchBucket, updateBucket} from "./requests.js";

const BLOCK_OPTIONS = [
  {field: "block_public_acls", label: "Reject new public ACLs", s3Name: "BlockPublicAcls"},
  {field: "ignore_public_acls", label: "Ignore existing public ACLs", s3Name: "IgnorePublicAcls"},
  {field: "block_public_policy", label: "Reject new public policies", s3Name: "BlockPublicPolicy"},
  {field: "restrict_public_buckets", label: "Ignore an existing public policy", s3Name: "RestrictPublicBuckets"},
];
const ROOT_ADVICE = "The share of / can be revoked on the Shared page.";
const NOTHING_BLOCKED = Object.fromEntries(BLOCK_OPTIONS.map(({field}) => [field, false]));

/** Return the public share of the whole bucket, if the caller can revoke it. */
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

/** Return true if "Make private" ends a source. It does not end a share of /. */
const belongsToBucket = (source, path) => isInside(source.path, path);

const sourcesOfBucket = ({path, inEffect, suspended}) => [...inEffect, ...suspended].filter(source => belongsToBucket(source, path));

function describeRemainder({path, inEffect}) {
  const remaining = inEffect.filter(source => !belongsToBucket(source, path));
  return remaining.length ? make("p", {class: "warn"}, "The bucket will stay public through ", nameSources(remaining), ". ", ROOT_ADVICE) : null;
}

const ignoring = (...codes) => error => {
  if (!codes.includes(error.code)) throw error;
};

/** Remove the ACL public-read of the bucket and of everything in it. */
async function removeAcls(path) {
  // A conflict means that the ACL is removed, but that something else keeps the path public.
  const remove = one => postJson("v1/public", {path: one, public: false}).catch(ignoring("not_found", "conflict"));
  await remove(path);
  let cursor = null;
  do {
    const page = await getJson(`v1/public-entries${encodePath(path)}${cursor ? `?cursor=${encodeURIComponent(cursor)}` : ""}`);
    for (const entry of page.entries.filter(one => one.public)) await remove(entry.path);
    cursor = page.next;
  } while (cursor);
}

const hasDenial = policy => policy !== null && [JSON.parse(policy).Statement].flat().some(({Effect}) => Effect === "Deny");

/** Deleting a Deny exposes what it hides, so that is done only if nothing else could then allow access. */
function keepsPolicy(policy, sources) {
  const allows = sources.some(({type}) => type === "policy");
  return hasDenial(policy) && (!allows || sources.some(({path, name}) => path === "/" && name !== null));
}

/** End all public access to a bucket, in the order of the library's `buckets.make_private`, and return what remains. */
async function endPublicAccess({name, policy}) {
  const path = `/${name}`;
  const fetchSources = async () => (await getJson(`v1/public${encodePath(path)}`)).sources;
  const deletePolicy = () => request("DELETE", `v1/policies/${encodeURIComponent(name)}`);
  const present = (await fetchBucket(name)).policy;
  if (present !== null) requireUnchanged("the bucket policy", policy, present); // an earlier attempt may have deleted it
  const sources = await fetchSources();
  for (const share of sources.filter(one => one.name !== null && one.type !== "policy" && belongsToBucket(one, path))) {
    await request("DELETE", `v1/shares/${encodeURIComponent(share.name)}`).catch(ignoring("not_found"));
  }
  if (!hasDenial(present)) await deletePolicy();
  await removeAcls(path);
  if (hasDenial(present) && !keepsPolicy(present, sources)) await deletePolicy();
  return (await fetchSources()).filter(source => !source.is_suspended);
}

async function askToMakePrivate(bucket, changed) {
  const {name, policy} = bucket;
  const access = await fetchPublicAccess(`/${name}`);
  const sources = [...access.inEffect, ...access.suspended];
  const shares = sourcesOfBucket(access).filter(source => source.name !== null && source.type !== "policy");
  async function makePrivate() {
    const remaining = await endPublicAccess(bucket);
    if (remaining.length) notify([`${name} is still public, through `, nameSources(remaining)], {bad: true});
    else notify(`Made ${name} private`);
    changed();
  }
  const deletesPolicy = policy && (access.failure || !keepsPolicy(policy, sources));
  showForm(`Make ${name} private?`, "Make private", makePrivate,
    make("p", {}, "The ACL public-read will be removed from the bucket and from all of its objects."),
    shares.length ? make("p", {}, "This revokes ", nameSources(shares), ".") : null,
    access.failure ? make("p", {}, "This revokes all public shares in the bucket.") : null,
    deletesPolicy ? make("p", {class: "warn"}, "This bucket policy will be deleted:") : null,
    deletesPolicy ? policyText(policy) : null,
    describeRemainder(access),
    make("p", {class: "soft"}, "Share links keep working."));
}

function describePublicAccess(bucket, access) {
  const {path, inEffect, suspended} = access;
  const lines = [];
  if (inEffect.length) {
    lines.push(make("b", {class: "warn"}, "Public, through ", nameSources(inEffect, path)));
    if (inEffect.some(source => !belongsToBucket(source, path))) lines.push(ROOT_ADVICE);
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
  if (ownAcl?.expires_ms) lines.push(`The public share expires ${formatTime(ownAcl.expires_ms)}.`);
  if (bucket.policy) actions.push(["Show policy", showPolicy]);
  if (hasRole("writer", path)) {
    const mayBePublic = access.failure ? bucket.is_public : !access.isComplete || sourcesOfBucket(access).length > 0;
    if (ownAcl || bucket.policy || mayBePublic) actions.push(["Make private", askToMakePrivate]);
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
