// The Share action: creates a link that lets people without a token read a file or a directory tree.

import {addAction} from "../files/actions.js";
import {postJson} from "../api/client.js";
import {copyField} from "../common/copy_field.js";
import {make} from "../common/dom.js";
import {formatTime} from "../common/format.js";
import {showForm} from "../common/form_dialog.js";
import {hasRole} from "../api/permissions.js";
import {canGenerateSecrets, generateShareLink} from "../api/secrets.js";
import {reloadPanel} from "../files/details_panel.js";
import {refreshShareMarks} from "../files/share_marks.js";
import {labelled} from "../common/tables.js";

const DAY_S = 86400;
const LIFETIME_DAYS = {"1 day": 1, "7 days": 7, "30 days": 30, "1 year": 365};
const DEFAULT_LIFETIME = "7 days";

/** Show a new link. It cannot be displayed again later. */
const showLink = (name, link, password, expires_ms) => showForm(`Share link for ${name}`, "Done", null, copyField("Link", link),
  make("p", {class: "soft"}, password ? "Recipients also need the password. " : "",
  `The link expires ${formatTime(expires_ms)}. To view or revoke links, go to `,
    make("a", {href: "#shared"}, "Shared"), "."));

function askToShare([{path, name, type}]) {
  if (!canGenerateSecrets()) {
    showForm(`Share ${name}`, "Close", null,
      make("p", {}, "Creating share links in the browser requires HTTPS. Use ", make("code", {}, "raftfs share create"), " instead."));
    return;
  }
  const lifetime = make("select", {}, ...Object.keys(LIFETIME_DAYS).map(each => make("option", {selected: each === DEFAULT_LIFETIME}, each)));
  const password = make("input", {autocomplete: "off", spellcheck: "false", maxlength: 200, placeholder: "optional"});
  async function create() {
    const {link, sha256} = await generateShareLink();
    const share = await postJson("v1/shares", {path, sha256, expires_s: LIFETIME_DAYS[lifetime.value] * DAY_S, password: password.value || null});
    refreshShareMarks().then(reloadPanel);
    showLink(name, link, password.value, share.expires_ms); // earlier than requested if the caller's token expires first
  }
  showForm(`Share ${name}`, "Create link", create,
    make("p", {}, `Anyone with the link can read ${type === "directory" ? "everything in this folder" : "this file"} without an access token.`),
    labelled("Expires after", lifetime), labelled("Password", password));
  lifetime.focus();
}

export const addShareAction = () => addAction({
  label: "Share", icon: "share", applies: entries => entries.length === 1 && hasRole("publish", entries[0].path), run: askToShare,
});
