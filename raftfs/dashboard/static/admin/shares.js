// What is shared with people who have no token: the links, and the paths that everybody may read.

import {read, request} from "../api/client.js";
import {make, nameOf} from "../common/dom.js";
import {moment} from "../common/format.js";
import {invite} from "../common/empty_state.js";
import {askForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {fillTable, loadTable, tableView} from "../common/tables.js";
import {pathAddress} from "../common/views.js";

const body = make("tbody");

const audience = ({type, password}) => type === "public" ? "anyone" : `anyone with the link${password ? " and the password" : ""}`;

function row(share) {
  const {path, maker, created_ms, expires_ms} = share;
  return make("tr", {}, make("th", {scope: "row"}, make("a", {href: pathAddress(path)}, nameOf(path))), make("td", {}, audience(share)),
    make("td", {}, moment(created_ms), maker && ` by ${maker}`), make("td", {}, expires_ms === null ? "never" : moment(expires_ms)),
    make("td", {}, make("button", {"aria-label": `Revoke the share of ${path}`, onclick: () => askToRevoke(share)}, "Revoke")));
}

const show = () =>
  loadTable(body, "Could not load the shares", async () => fillTable(body, (await read("v1/shares")).shares.map(row)));

function askToRevoke({name, path, type}) {
  askForm(`Stop sharing ${path}?`, "Revoke", async () => {
    await request("DELETE", `v1/shares/${encodeURIComponent(name)}`);
    notify(`${path} is no longer shared`);
    await show();
  }, make("p", {}, type === "public" ? "Reading it will require an access token again."
    : "The share link will stop working. You can create a new one at any time."));
}

export const sharedView = tableView("shared", "Shared", null, ["Path", "Access", "Created", "Expires", ""], body,
  invite("share", "Nothing is shared", "Select a file or folder and choose Share to create a link that others can open without an access token.",
    make("a", {class: "button", href: "#/"}, "Go to Files")));

export const openShared = show;
