// The dialogs that create, disable, enable and revoke a credential. Each calls `changed()` afterwards.

import {ownName} from "../account/login.js";
import {postJson, getJson, request} from "../api/client.js";
import {hasAccessControl} from "../api/permissions.js";
import {canGenerateSecrets, generateS3Key, generateToken} from "../api/secrets.js";
import {lifetimeField} from "../common/amount_fields.js";
import {copyField} from "../common/copy_field.js";
import {make} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {formatQuantity} from "../common/format.js";
import {grantFields} from "../common/grant_fields.js";
import {notify} from "../common/notifications.js";
import {s3KeyFields} from "../common/s3_key_fields.js";
import {labelled} from "../common/tables.js";
import {KINDS} from "./credentials.js";

export const noAuthWarning = () => hasAccessControl() ? null : make("p", {class: "problem"},
  "Access control is disabled on this cluster, so every client that reaches a node has full access. Tokens, keys and certificates " +
  "have no effect there until you add an [auth] table to the configuration of every node. Only S3 gateways check keys.");

async function setEnabled({kind, name}, enabled) {
  const id = encodeURIComponent(name);
  if (kind === "user") await request("PUT", `v1/users/${id}`, {json: {enabled}});
  else await request("PATCH", `v1/service-accounts/${id}`, {json: {enabled}});
}

export function askToDisable(credential, changed) {
  const {name, kind, accounts} = credential;
  const isOwn = [credential, ...accounts].some(each => each.name === ownName());
  showForm(`Disable ${name}?`, "Disable", async () => {
    await setEnabled(credential, false);
    notify(`Disabled ${name}`);
    changed();
  }, noAuthWarning(), make("p", {}, `Requests with this ${KINDS[kind].noun} will be rejected until it is enabled again. Its share links end permanently.`),
  accounts.length ? make("p", {}, `This also applies to its ${formatQuantity(accounts.length, "service account")}.`) : null,
  isOwn ? make("p", {class: "warn"}, "You will be signed out, and only another administrator can enable it again.") : null);
}

export function askToEnable(credential, changed) {
  const {name, kind, accounts, owner} = credential;
  let effect = `Requests with this ${KINDS[kind].noun} will be accepted again, with the same secret.`;
  if (owner?.disabled) effect = `Its requests will still be rejected until ${owner.name} is enabled, too.`;
  showForm(`Enable ${name}?`, "Enable", async () => {
    await setEnabled(credential, true);
    notify(`Enabled ${name}`);
    changed();
  }, make("p", {}, effect), accounts.length ? make("p", {}, "So will those of its service accounts that are not disabled themselves.") : null);
}

/** Warn if revoking `name` ends the caller's own access, or would if its descendants were included. */
function signOutWarning(name, all) {
  const own = all.find(each => each.name === ownName());
  const warn = text => make("p", {class: "warn"}, `${text} You will be signed out, and need another credential to sign in again.`);
  if (own?.name === name) return warn(`You are signed in with this ${KINDS[own.kind].noun}.`);
  if (own?.parent === name) return warn("You are signed in with one of its service accounts.");
  if (!own?.ancestors?.includes(name)) return null;
  return make("p", {class: "warn"}, "You are signed in with one of its descendants. If you revoke them too, you will be signed out.");
}

/** `all`: the listed credentials, among which are its descendants. */
export async function askToRevoke({name, kind, accounts}, all, changed) {
  const id = encodeURIComponent(name);
  // A token must be revocable even if its shares cannot be listed.
  const shares = await getJson(`v1/shares?token=${id}`, {retryMs: 0}).then(found => found.shares, () => null);
  const publicPaths = (shares ?? []).filter(share => share.type === "public").map(share => share.path);
  const sharesText = formatQuantity(publicPaths.length, "public share");
  const box = publicPaths.length ? make("input", {type: "checkbox"}) : null;
  const tokens = all.filter(one => one.ancestors?.includes(name) && one.name !== name).length;
  const descendantsBox = tokens ? make("input", {type: "checkbox"}) : null;
  showForm(`Revoke ${name}?`, "Revoke", async () => {
    if (descendantsBox?.checked) {
      await request("DELETE", `v1/tokens/${id}?descendants`);
      notify(`Revoked ${name} and its descendants`);
    } else {
      await request("DELETE", `v1/tokens/${id}${box?.checked ? "?shares" : ""}`);
      notify(`Revoked ${name}${box?.checked ? ` and ${sharesText}` : ""}`);
    }
    await changed();
  }, make("p", {}, `All further requests with this ${KINDS[kind].noun} will be rejected, and its share links end. This cannot be undone.`),
  accounts.length ? make("p", {}, "Its service accounts will be revoked, too.") : null,
  signOutWarning(name, all),
  shares ? null : make("p", {}, "Its public shares could not be listed. Check them on the Shared page."),
  box && make("label", {}, box, ` Also revoke the ${sharesText} that it created (do this if it was stolen): ${publicPaths.join(", ")}`),
  descendantsBox && make("label", {}, descendantsBox,
    ` Also revoke all its descendants: ${formatQuantity(tokens, "token")}, and any shares and bindings (do this if it was stolen)`));
}

/** Show a new secret. It cannot be displayed again later. */
function showSecret(name, kind, secret) {
  const isS3Key = kind === "s3";
  showForm(`Created ${KINDS[kind].noun} ${name}`, "Done", null, noAuthWarning(),
    make("p", {}, `Copy the ${isS3Key ? "secret access key" : "token"} now. It will not be shown again.`),
    isS3Key ? s3KeyFields(name, secret) : copyField("Secret", secret));
}

export function askNewCredential(changed) {
  const kinds = canGenerateSecrets() ? ["token", "s3", "certificate"] : ["certificate"];
  const name = make("input", {required: true, autocomplete: "off"}); // the server checks it, as the data format decides what is valid
  const kind = make("select", {}, kinds.map(value => make("option", {value}, KINDS[value].label)));
  const grants = grantFields();
  const lifetime = lifetimeField("Expires after", {empty: "never"});
  async function create() {
    const {secret, fields} = await {token: generateToken, s3: generateS3Key, certificate: () => ({fields: {certificate: true}})}[kind.value]();
    await postJson("v1/tokens", {name: name.value, grants: grants.read(), expires_s: lifetime.read(), ...fields});
    changed();
    if (secret) showSecret(name.value, kind.value, secret); else notify(`Authorized certificate ${name.value}`);
  }
  showForm("New credential", "Create", create, noAuthWarning(),
    canGenerateSecrets() ? null : make("p", {class: "soft"}, "Creating tokens and S3 keys in the browser requires HTTPS. Use raftfs token create instead."),
    labelled("Name", name), labelled("Type", kind), ...grants.fields, lifetime.element);
  name.focus();
}
