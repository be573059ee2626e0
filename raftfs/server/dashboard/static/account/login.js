// Sign-in and sign-out, which apply to all tabs. Clusters without access control need no sign-in.

import {getJson, nextSignIn, request, session, storageKey, token} from "../api/client.js";
import {homeDirectory, setPermissions} from "../api/permissions.js";
import {canGenerateSecrets} from "../api/secrets.js";
import {keepOpen} from "../common/dialogs.js";
import {byId, escapeInvisible, make} from "../common/dom.js";
import {notify} from "../common/notifications.js";
import {actOnce} from "../common/waiting.js";
import {finishSignIn, loadProviders, startSignIn} from "./single_sign_on.js";

const SIGN_OUT_PROBLEM_KEY = storageKey("raftfs-sign-out-problem");
const SIGN_OUT_TIMEOUT_MS = 10000;
const INVALID_TOKEN = "This access token is not valid. Check that you have copied all of it, and that it has not expired or been revoked.";

const dialog = byId("login");
let account = null; // the last response from /v1/whoami
let isStarted = false; // the page has been built for that account
let isChangingSession = false; // requests are expected to get status 401 meanwhile

/** Return true if the caller has a session from single sign-on, and not an access token or a certificate. */
export const hasSession = () => account?.kind === "session";

/** Return the name of the caller's token, or null without access control. */
export const ownName = () => account.name;

/** Return the identity of the person who has signed in with single sign-on, if any. */
export const ownPerson = () => account.person;

export const ownGrants = () => account.grants;

/** Return true if leaving the page would lose an editor's text or interrupt an upload. */
const hasUnsavedWork = () => !dispatchEvent(new Event("beforeunload", {cancelable: true}));

/** Load the caller's permissions, and show their name if access control is enabled. Throws ApiError. */
async function loadAccount() {
  account = await getJson("v1/whoami");
  setPermissions(account);
  const name = escapeInvisible(account.display_name ?? account.person ?? account.name ?? "");
  byId("account").textContent = name;
  byId("account").title = `Signed in as ${escapeInvisible(account.person ?? name)}`;
  byId("account").hidden = !name;
  byId("logout").hidden = !token.get();
}

/** Show a message in the dialog, or remove it if `text` is empty. */
function showProblem(text) {
  byId("login-problem").textContent = escapeInvisible(text);
  byId("login-problem").hidden = !text;
}

async function signInWith({name, title}) {
  showProblem("");
  const target = hasUnsavedWork() ? open() : window;
  if (!target) return showProblem("Allow pop-ups for this page, or sign in from another tab. Your unsaved work stays here.");
  if (target !== window) target.opener = null; // the provider's page must not be able to navigate this one
  try {
    await startSignIn(name, target);
  } catch (error) {
    if (target !== window) target.close();
    showProblem(`Could not sign in with ${title}: ${error.message}`);
  }
}

async function showProviders() {
  const providers = await loadProviders().catch(() => []); // tokens work without them
  const buttons = providers.map(provider => make("button",
    {type: "button", class: "main", disabled: !canGenerateSecrets(), onclick: () => signInWith(provider)}, `Sign in with ${provider.title}`));
  byId("providers").replaceChildren(...buttons);
  if (!canGenerateSecrets()) byId("providers").append(make("p", {class: "soft"}, "Single sign-on requires HTTPS."));
  byId("providers").hidden = !providers.length;
  byId("login-submit").classList.toggle("main", !providers.length);
}

function askToSignIn() {
  if (dialog.open || isChangingSession) return;
  byId("login-expired").hidden = !token.get();
  dialog.showModal();
  showProviders();
}

async function submitToken(event) {
  event.preventDefault();
  const given = byId("token").value.trim();
  if (/[^ -~]/.test(given)) return showProblem(INVALID_TOKEN); // a header cannot carry it
  showProblem("");
  try {
    await getJson("v1/whoami", {headers: {Authorization: `Bearer ${given}`}, retryMs: 0});
  } catch (error) {
    return showProblem(error.code === "unauthorized" ? INVALID_TOKEN : `Could not sign in: ${error.message}`);
  }
  token.set(given);
}

const describeAccount = () => JSON.stringify([account?.person ?? account?.name, account?.kind, account?.grants]);

/** Continue with a new token. The page is built for one caller's permissions, so start over if they differ. */
async function onSignIn() {
  byId("token").value = "";
  showProblem("");
  dialog.close();
  if (!isStarted) return;
  const before = describeAccount();
  await loadAccount().catch(() => {}); // other parts of the page show the error
  if (describeAccount() !== before && !hasUnsavedWork()) location.reload();
}

/** Remove everything that the signed-out user could see, except for their unsaved work. */
function onSignOut() {
  if (hasUnsavedWork()) askToSignIn(); else location.reload();
}

async function signOut() {
  const headers = {Authorization: `Bearer ${token.get()}`};
  token.clear(); // first, in case the tab is closed before the server responds
  byId("logout").hidden = true;
  if (hasSession()) {
    isChangingSession = true;
    await request("DELETE", "v1/session", {headers, signal: AbortSignal.timeout(SIGN_OUT_TIMEOUT_MS)}).catch(error => {
      if (error.status === 401) return; // it has already ended
      const reason = error.status ? error.message : "the server is not responding";
      const problem = `You are signed out in this browser, but the session could not be revoked and stays valid until it expires: ${reason}`;
      if (hasUnsavedWork()) showProblem(problem); else sessionStorage.setItem(SIGN_OUT_PROBLEM_KEY, problem);
    });
    isChangingSession = false;
  }
  onSignOut();
}

dialog.querySelector("form").addEventListener("submit", actOnce(submitToken));
keepOpen(dialog, true); // the page is unusable without signing in
session.addEventListener("unauthorized", askToSignIn);
session.addEventListener("login", onSignIn);
session.addEventListener("logout", onSignOut);
byId("logout").addEventListener("click", signOut);

/** Finish the sign-in or sign-out that caused this page load. Return its error message, or "". */
async function finishSessionChange() {
  const problem = sessionStorage.getItem(SIGN_OUT_PROBLEM_KEY) ?? "";
  sessionStorage.removeItem(SIGN_OUT_PROBLEM_KEY);
  isChangingSession = true;
  try {
    await finishSignIn();
    return problem;
  } catch (error) {
    return `Could not sign in: ${error.message}`;
  } finally {
    isChangingSession = false;
  }
}

async function waitForAccount() {
  for (let problem = await finishSessionChange(); ; problem = "") {
    const signedIn = nextSignIn();
    try {
      await loadAccount();
      if (problem) notify(problem, {bad: true});
      return;
    } catch (error) {
      if (error.status !== 401) return; // other parts of the page show the error
      if (problem) showProblem(problem);
      await signedIn;
    }
  }
}

/** Return the first directory to show, after waiting for the sign-in if one is required. */
export async function initialDirectory() {
  await waitForAccount();
  isStarted = true;
  return homeDirectory();
}
