// Sign-in. The token is stored only in this tab. Clusters without access control need no sign-in.

import {byId} from "./dom.js";
import {getJson, session, token} from "../api/client.js";
import {homeDirectory, setPermissions} from "../api/permissions.js";

const dialog = byId("login");

/** Load the caller's permissions, and show their name if access control is enabled. Throws ApiError. */
async function loadAccount() {
  const who = await getJson("v1/whoami");
  setPermissions(who);
  byId("account").textContent = who.name || "";
  byId("account").hidden = !who.name;
  byId("logout").hidden = !token.get();
}

async function submitLogin(event) {
  event.preventDefault();
  const given = byId("token").value.trim(), problem = byId("login-problem");
  problem.hidden = true;
  try {
    await getJson("v1/whoami", {headers: {Authorization: `Bearer ${given}`}, retryMs: 0});
  } catch (error) {
    problem.textContent = error.status ? error.message : "The token is not valid, or the server is not responding.";
    problem.hidden = false;
    return;
  }
  byId("token").value = "";
  dialog.close();
  token.set(given);
}

dialog.querySelector("form").addEventListener("submit", submitLogin);
dialog.addEventListener("cancel", event => event.preventDefault()); // the page is unusable without signing in
session.addEventListener("unauthorized", () => { if (!dialog.open) dialog.showModal(); });
session.addEventListener("login", () => loadAccount().catch(() => {}));
byId("logout").addEventListener("click", () => { token.clear(); location.reload(); });

/** Return the first directory to show, after waiting for the sign-in if one is required. */
export async function initialDirectory() {
  for (;;) {
    try {
      await loadAccount();
      return homeDirectory();
    } catch (error) {
      if (error.status !== 401) return "/"; // other parts of the page show the error
      await new Promise(resolve => session.addEventListener("login", resolve, {once: true}));
    }
  }
}
