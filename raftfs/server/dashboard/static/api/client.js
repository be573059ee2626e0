// The HTTP client. It sends all requests except the bodies of uploads and downloads (tus.js, download.js). URLs are
// relative to the page, which a reverse proxy may serve below a path prefix.

const BASE_PATH = new URL(".", document.baseURI).pathname;

/** Return a browser storage key that is unique to this path prefix, because clusters on one host share the storage. */
export const storageKey = name => BASE_PATH === "/" ? name : `${name} ${BASE_PATH}`;

const TOKEN_KEY = storageKey("raftfs-token");
const RETRY_MS = 15000; // long enough for a leader election or a server restart
const TIMEOUT_S = 15; // the servers' default
const RESPONSE_MARGIN_S = 10; // a server that exceeds a request's timeout by this much is frozen or cut off

/** An error with the server's message. `status` is 0 if there was no response. */
export class ApiError extends Error {
  outcome = null; // of a single attempt: "applied", "not_applied" or "unknown"
  mayBeApplied = false; // the request was a write that has taken effect, or still can

  constructor(detail, status = 0, code = "") {
    super(detail);
    this.status = status;
    this.code = code;
  }

  /** True if a retry may succeed. */
  get isTransient() { return this.status === 0 || [429, 502, 503, 504].includes(this.status); }
}

/** Emits "unauthorized" when a request is rejected with status 401, "login" when any tab stores a new token, and
 *  "logout" when another tab removes it. */
export const session = new EventTarget();

export const nextSignIn = () => new Promise(resolve => session.addEventListener("login", resolve, {once: true}));

let isRejected = false;
session.addEventListener("unauthorized", () => { isRejected = true; });
session.addEventListener("login", () => { isRejected = false; });

/** Return true from a 401 until the next sign-in. Polling must pause, or each poll adds a line to the audit log. */
export const isSignedOut = () => isRejected;

export const token = {
  get: () => localStorage.getItem(TOKEN_KEY),
  set(value) {
    localStorage.setItem(TOKEN_KEY, value);
    session.dispatchEvent(new Event("login"));
  },
  clear: () => localStorage.removeItem(TOKEN_KEY),
};

addEventListener("storage", ({key}) => {
  if (key === TOKEN_KEY) session.dispatchEvent(new Event(token.get() ? "login" : "logout"));
});

// Local storage outlives the browser's process, but a cookie without an expiry date does not. Discard the token after
// a restart, so that the next user of the computer is not signed in. All ports of a host share their cookies.
const RUNNING_COOKIE = `raftfs_running_${location.port}${encodeURIComponent(BASE_PATH)}=1`;
if (!document.cookie.split("; ").includes(RUNNING_COOKIE)) token.clear();
document.cookie = `${RUNNING_COOKIE}; Path=${BASE_PATH}; SameSite=Lax`;

export const authHeaders = () => token.get() ? {Authorization: `Bearer ${token.get()}`} : {};

export const encodePath = path => path.split("/").map(encodeURIComponent).join("/");

/** Convert an error response to an ApiError. HEAD responses have no body, so `code` comes from a header. */
export function toApiError(status, code, text) {
  let detail = code ? code.replaceAll("_", " ") : `the server returned HTTP ${status}`;
  try { detail = JSON.parse(text).detail || detail; } catch { /* not JSON: a proxy's error page, or no body */ }
  if (status === 401) session.dispatchEvent(new Event("unauthorized"));
  return new ApiError(detail, status, code || "");
}

export const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

/** Return a random ID. crypto.randomUUID is available only over TLS or on localhost. */
const randomKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16)).join("-");

/** Like `fetch`, but throw ApiError if the response does not begin in time. */
async function fetchInTime(target, {timeoutS = TIMEOUT_S, ...options}) {
  const overdue = new AbortController();
  const timer = setTimeout(() => overdue.abort(), 1000 * (timeoutS + RESPONSE_MARGIN_S));
  try {
    return await fetch(target, {...options, signal: AbortSignal.any([overdue.signal, options.signal].filter(Boolean))});
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw Object.assign(new ApiError("the server is not responding"), {outcome: "unknown"});
  } finally {
    clearTimeout(timer);
  }
}

async function fetchOnce(target, options) {
  const sentToken = token.get();
  const response = await fetchInTime(target, {...options, headers: {...options.anonymous ? {} : authHeaders(), ...options.headers}});
  if (response.ok) return response;
  const text = await response.text().catch(() => "");
  if (response.status === 401 && token.get() !== sentToken) return fetchOnce(target, options); // the user has signed in meanwhile
  const error = toApiError(response.status, response.headers.get("Raftfs-Error"), text);
  error.outcome = response.headers.get("Raftfs-Outcome") ?? (response.status < 500 ? "not_applied" : "unknown"); // a proxy sends none
  throw error;
}

async function fetchWithRetries(target, options, retryMs, onRetry) {
  const deadline = Date.now() + retryMs;
  for (let backoffMs = 100; ; backoffMs = Math.min(backoffMs * 2, 2000)) {
    try {
      return await fetchOnce(target, options);
    } catch (error) {
      if (!error.isTransient || Date.now() + backoffMs > deadline) throw error;
      onRetry?.(error);
      await sleep(backoffMs);
    }
  }
}

let pendingWrites = 0;
const writeListeners = [];

/** Call `listener` with the number of writes that await their response, whenever it changes. */
export const onPendingWrites = listener => writeListeners.push(listener);

function countWrites(change) {
  pendingWrites += change;
  for (const listener of writeListeners) listener(pendingWrites);
}

/** Send a write. If it fails, the error says whether any attempt may have been applied. */
async function write(target, options, retryMs, onRetry) {
  let wasUnknown = false;
  countWrites(1);
  try {
    return await fetchWithRetries(target, options, retryMs, error => {
      wasUnknown ||= error.outcome !== "not_applied";
      onRetry?.(error);
    });
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    // Other errors come after the idempotency key was looked up, so they also hold for the earlier attempts.
    const isInconclusive = error.isTransient || [401, 403].includes(error.status);
    const isUnknown = error.outcome === "unknown" || (wasUnknown && isInconclusive);
    error.mayBeApplied = isUnknown || error.outcome === "applied";
    if (isUnknown) error.message = `the outcome is unknown, so check it before you try again (${error.message})`;
    throw error;
  } finally {
    countWrites(-1);
  }
}

/** Send a request and return the response, or throw ApiError. Transient errors are retried for `retryMs`, and passed to
 *  `onRetry`. Writes carry an idempotency key, so they are applied at most once. `isRead` marks a POST that changes
 *  nothing. An `anonymous` request has no token. */
export async function request(method, target, {
  json, body, headers, signal, onRetry, anonymous, timeoutS, cache = "no-store", retryMs = RETRY_MS, isRead = ["GET", "HEAD"].includes(method),
} = {}) {
  const options = {method, body, signal, cache, anonymous, timeoutS, headers: {...headers}};
  if (json !== undefined) {
    options.body = JSON.stringify(json);
    options.headers["Content-Type"] = "application/json";
  }
  if (timeoutS) options.headers["Raftfs-Timeout"] = timeoutS;
  if (isRead) return fetchWithRetries(target, options, retryMs, onRetry);
  options.headers["Idempotency-Key"] = randomKey();
  return write(target, options, retryMs, onRetry);
}

export const getJson = async (target, options) => (await request("GET", target, options)).json();

export const postJson = async (target, json, options) => (await request("POST", target, {...options, json})).json();
