// Access: the tokens, S3 keys and client certificates that the caller may revoke, and a form for new ones.

import {post, read, request} from "./api.js";
import {copyField} from "./copyfield.js";
import {make} from "./dom.js";
import {count, moment} from "./format.js";
import {invite} from "./invites.js";
import {askForm} from "./nameform.js";
import {notify} from "./notices.js";
import {isGuarded} from "./rights.js";
import {canMakeSecrets, makeS3Key, makeToken} from "./secrets.js";
import {fillTable, labelled, lasting, loadTable, tableView} from "./tables.js";

const KINDS = {token: "Token", s3: "S3 key", certificate: "Client certificate"};
const WORDS = {token: "token", s3: "S3 key", certificate: "certificate"};

const body = make("tbody");
const unguarded = () => isGuarded() ? null : make("p", {class: "problem"},
  "This cluster runs without access control: every client may do everything, and tokens, keys and certificates protect nothing " +
  "until the configuration of each node has the table [auth].");
const warning = make("div");

const rightsText = grants => grants.map(grant => `${grant.role}:${grant.prefix}`).join(" ") || "see the status of the cluster";

function row(one) {
  const kind = one.s3 ? "s3" : one.type;
  return make("tr", {}, make("th", {scope: "row"}, one.name), make("td", {}, KINDS[kind]), make("td", {}, rightsText(one.grants)),
    make("td", {}, one.expires_ms === null ? "never" : moment(one.expires_ms)),
    make("td", {}, make("button", {"aria-label": `Revoke ${one.name}`, onclick: () => askToRevoke(one.name, kind)}, "Revoke")));
}

const show = () => loadTable(body, "The tokens are not shown", async () => {
  warning.replaceChildren(...[unguarded()].filter(Boolean));
  fillTable(body, (await read("v1/tokens")).tokens.map(row));
});

async function askToRevoke(name, kind) {
  const id = encodeURIComponent(name);
  // A token must be revocable even if its shares cannot be listed.
  const shares = await read(`v1/shares?token=${id}`, {patience: 0}).then(found => found.shares.length, () => 0);
  const sharesText = shares === 1 ? "1 share" : `${count(shares)} shares`;
  const box = shares ? make("input", {type: "checkbox", checked: true}) : null;
  askForm(`Revoke ${name}?`, "Revoke", async () => {
    await request("DELETE", `v1/tokens/${id}${box?.checked ? "?shares" : ""}`);
    notify(`Revoked ${name}${box?.checked ? ` and ${sharesText}` : ""}`);
    await show();
  }, make("p", {}, `Clients with this ${WORDS[kind]} are refused from the next request on. It cannot be undone.`),
  box && make("label", {}, box, ` Also revoke the ${sharesText} that it created (do this if it was stolen)`));
}

/** Show a new secret. It cannot be shown again. */
function showSecret(name, kind, secret) {
  askForm(`${name} is let in`, "I have it", null, unguarded(),
    make("p", {}, kind === "s3" ? `The id of the key is ${name}. This is its secret, which cannot be shown again:`
      : "This is the token, which cannot be shown again:"), copyField("Secret", secret));
}

/** Make the fields of one right: a role, and the path where it holds. */
function grantFields(role = "reader", prefix = "/") {
  const roles = make("select", {"aria-label": "Role"}, ...["reader", "writer", "admin"].map(each => make("option", {selected: each === role}, each)));
  const path = make("input", {"aria-label": "Path", value: prefix, required: true, pattern: "/.*", title: "a path, which begins with /"});
  return make("div", {class: "fields grant"}, roles, " at ", path,
    make("button", {type: "button", class: "quiet", onclick: event => event.target.parentElement.remove()}, "Remove"));
}

function askNew() {
  const kinds = canMakeSecrets() ? KINDS : {certificate: KINDS.certificate};
  const name = make("input", {required: true, autocomplete: "off", pattern: "[A-Za-z0-9._@\\-]{1,63}", title: "up to 63 letters, digits and . _ @ -"});
  const kind = make("select", {}, ...Object.entries(kinds).map(([value, label]) => make("option", {value}, label)));
  const grants = make("div", {role: "group", "aria-label": "Rights"}, grantFields());
  const {field, seconds} = lasting();
  async function create() {
    const {secret, fields} = await {token: makeToken, s3: makeS3Key, certificate: () => ({fields: {certificate: true}})}[kind.value]();
    const given = Array.from(grants.children, each => ({
      role: each.querySelector("select").value, prefix: each.querySelector("input").value,
    }));
    await post("v1/tokens", {name: name.value, grants: given, expires_s: seconds(), ...fields});
    show();
    if (secret) showSecret(name.value, kind.value, secret); else notify(`${name.value} is let in`);
  }
  askForm("New access", "Make it", create, unguarded(),
    canMakeSecrets() ? null : make("p", {class: "soft"}, "This page came without TLS, so it makes no secrets. raftfs token create does."),
    labelled("Name", name), labelled("Kind", kind), grants,
    make("button", {type: "button", onclick: () => grants.append(grantFields())}, "Another right"), labelled("Ends after days", field));
  name.focus();
}

export const tokensView = tableView("tokens", "Access", make("button", {class: "main", onclick: askNew}, "New"),
  ["Name", "Kind", "May", "Ends", ""], body,
  invite("key", "Nobody has a token yet", "A token lets a person or a program in, with rights for the paths that you choose, until you revoke it.",
    make("button", {onclick: askNew}, "Make a token")));
tokensView.querySelector("header").after(warning);

export const openTokens = show;
