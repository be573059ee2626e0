// Sharing: makes a link with which people without a token read a file, or a directory with everything below it.

import {addAction} from "../files/actions.js";
import {post} from "../api/client.js";
import {copyField} from "../common/copy_field.js";
import {make} from "../common/dom.js";
import {moment} from "../common/format.js";
import {askForm} from "../common/form_dialog.js";
import {may} from "../api/permissions.js";
import {canMakeSecrets, makeLink} from "../api/secrets.js";
import {labelled} from "../common/tables.js";

const DAY_S = 86400;
const LASTING = {"1 day": 1, "7 days": 7, "30 days": 30, "1 year": 365};
const USUAL = "7 days";

/** Show a new link. It cannot be shown again, but there can be others. */
const showLink = (name, link, password, expires_ms) => askForm(`Share link for ${name}`, "Done", null, copyField("Link", link),
  make("p", {class: "soft"}, password ? "Recipients also need the password. " : "", `The link expires ${moment(expires_ms)}. To view or revoke links, go to `,
    make("a", {href: "#shared"}, "Shared"), "."));

function askToShare([{path, name, type}]) {
  if (!canMakeSecrets()) {
    askForm(`Share ${name}`, "Close", null,
      make("p", {}, "Creating share links in the browser requires HTTPS. Use ", make("code", {}, "raftfs share"), " instead."));
    return;
  }
  const lasting = make("select", {}, ...Object.keys(LASTING).map(each => make("option", {selected: each === USUAL}, each)));
  const password = make("input", {autocomplete: "off", spellcheck: "false", maxlength: 200, placeholder: "optional"});
  async function create() {
    const {link, sha256} = await makeLink();
    const share = await post("v1/shares", {path, sha256, expires_s: LASTING[lasting.value] * DAY_S, password: password.value || null});
    showLink(name, link, password.value, share.expires_ms); // earlier than requested if the caller's token expires before
  }
  askForm(`Share ${name}`, "Create link", create,
    make("p", {}, `Anyone with the link can read ${type === "directory" ? "everything in this folder" : "this file"} without an access token.`),
    labelled("Expires after", lasting), labelled("Password", password));
  lasting.focus();
}

export const addSharing = () => addAction({
  label: "Share", icon: "share", applies: entries => entries.length === 1 && may("writer", entries[0].path), run: askToShare,
});
