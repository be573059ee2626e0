// The HTTP API: all requests are sent from here, except for the bytes of uploads and downloads (tus.js, download.js). Their
// targets are relative to the page, which a proxy may show in a folder.

const FOLDER = new URL(".", document.baseURI).pathname;

/** Return the name under which the browser keeps a value: stores in several folders of one host share its storage. */
export const itemName = name => FOLDER === "/" ? name : `${name} ${FOLDER}`;

const TOKEN_ITEM = itemName("raftfs-token");
const PATIENCE_MS = 15000; // for a new leader, or a server that is restarting

/** An error, in the server's own words. `status` 0: it did not answer. */
export class Problem extends Error {
  constructor(detail, status = 0, code = "") {
    super(detail);
    this.status = status;
    this.code = code;
  }

  /** True if the same request may succeed in a moment. */
  get passes() { return this.status === 0 || [429, 502, 503, 504].includes(this.status); }
}

/** Sends the event "unauthorized" when a request was refused for want of a token, and "login" when there is a new one. */
export const session = new EventTarget();

export const token = {
  get: () => sessionStorage.getItem(TOKEN_ITEM),
  keep(value) {
    sessionStorage.setItem(TOKEN_ITEM, value);
    session.dispatchEvent(new Event("login"));
  },
  forget: () => sessionStorage.removeItem(TOKEN_ITEM),
};

/** Return the headers that identify the caller. */
export const identity = () => token.get() ? {Authorization: `Bearer ${token.get()}`} : {};

/** Return a path as it stands in a URL. */
export const encodePath = path => path.split("/").map(encodeURIComponent).join("/");

/** Return the Problem in an answer. Answers to HEAD have no body, but the code is in a header, too. */
export function problemOf(status, code, text) {
  let detail = code ? code.replaceAll("_", " ") : `the server returned HTTP ${status}`;
  try { detail = JSON.parse(text).detail || detail; } catch { /* no JSON: a proxy's own page, or no body */ }
  if (status === 401) session.dispatchEvent(new Event("unauthorized"));
  return new Problem(detail, status, code || "");
}

export const pause = ms => new Promise(resolve => setTimeout(resolve, ms));

/** Return a random id. Browsers have crypto.randomUUID only on pages that came over TLS or from this machine. */
const randomKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16)).join("-");

async function attempt(target, options) {
  const asked = token.get();
  let answer;
  try {
    answer = await fetch(target, {...options, headers: {...identity(), ...options.headers}});
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new Problem("the server is not responding");
  }
  if (answer.ok) return answer;
  const text = await answer.text().catch(() => "");
  if (answer.status === 401 && token.get() !== asked) return attempt(target, options); // the user has logged in meanwhile
  throw problemOf(answer.status, answer.headers.get("Raftfs-Error"), text);
}

/** Send a request and return its answer. It is repeated for `patience` milliseconds; a write has an idempotency key, so it is
 *  done at most once. `waits` is called with each Problem after which the request is repeated. Throws Problem. */
export async function request(method, target, {json, body, headers, signal, waits, cache = "no-store", patience = PATIENCE_MS} = {}) {
  const options = {method, body, signal, cache, headers: {...headers}};
  if (json !== undefined) {
    options.body = JSON.stringify(json);
    options.headers["Content-Type"] = "application/json";
  }
  if (method !== "GET" && method !== "HEAD") options.headers["Idempotency-Key"] = randomKey();
  const end = Date.now() + patience;
  for (let wait = 100; ; wait = Math.min(wait * 2, 2000)) {
    try {
      return await attempt(target, options);
    } catch (error) {
      if (!error.passes || Date.now() + wait > end) throw error;
      waits?.(error);
      await pause(wait);
    }
  }
}

/** GET JSON. */
export const read = async (target, options) => (await request("GET", target, options)).json();

/** POST JSON, and return the JSON of the answer. */
export const post = async (target, json) => (await request("POST", target, {json})).json();
