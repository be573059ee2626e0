// Polls the cluster status every two seconds while the page is visible, and passes it to the listeners.

import {ApiError, getJson, isSignedOut, session} from "../api/client.js";
import {byId, make} from "../common/dom.js";

const POLL_INTERVAL_MS = 2000;
const TIMEOUT_S = 5;
const RETRY_MS = 0; // no retries, because the next poll follows soon

const listeners = [], failureListeners = [];
let members = [];
let timer = 0;

/** Call `listener` with each response from /v1/cluster. */
export const onStatus = listener => listeners.push(listener);

export const onStatusFailure = listener => failureListeners.push(listener);

function classifyStatus(status) {
  const missing = status.members.filter(member => !member.reachable).length;
  if (!status.leader || !status.quorum) return ["bad", "No quorum: read-only, data may be stale"];
  if (missing) return ["warn", `Degraded: ${missing} of ${status.members.length} members unavailable`];
  return ["good", "Online"];
}

function showState(severity, ...text) {
  const state = byId("state");
  state.className = `state ${severity}`;
  if (state.textContent !== text.map(part => part.textContent ?? part).join("")) state.replaceChildren(...text);
}

/** Report that this server is not responding, and link to the other nodes. */
function showUnreachable() {
  const others = members.filter(member => /^https?:/.test(member.url) && new URL(member.url).origin !== location.origin);
  const links = others.flatMap(member => [" ", make("a", {href: member.url}, member.id)]);
  showState("bad", "This server is not responding.", ...(links.length ? [" Try another:", ...links] : []));
}

async function poll() {
  clearTimeout(timer);
  try {
    const status = await getJson("v1/cluster", {retryMs: RETRY_MS, timeoutS: TIMEOUT_S});
    members = status.members;
    byId("cluster").textContent = status.cluster_id;
    showState(...classifyStatus(status));
    for (const listener of listeners) listener(status);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.status === 401) showState("warn", "Not signed in");
    else if (error.status) showState("bad", error.message);
    else showUnreachable();
    for (const listener of failureListeners) listener();
  } finally {
    clearTimeout(timer);
    if (!document.hidden && !isSignedOut()) timer = setTimeout(poll, POLL_INTERVAL_MS);
  }
}

export function watchCluster() {
  document.addEventListener("visibilitychange", () => { if (!document.hidden) poll(); });
  session.addEventListener("login", poll);
  poll();
}
