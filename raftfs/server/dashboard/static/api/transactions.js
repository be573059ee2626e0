// Applies several operations in atomic transactions.

import {postJson} from "./client.js";
import {isInside} from "./paths.js";

const OPERATIONS_MAX = 1000;
const BATCH_BYTES_MAX = 900_000; // of the operations as JSON

/** Return the entries that are not inside another of these entries. */
export function outermost(entries) {
  const directories = entries.filter(entry => entry.type === "directory");
  return entries.filter(entry => !directories.some(other => other !== entry && isInside(entry.path, other.path)));
}

/** Split operations into batches that each fit into one transaction. */
export function splitIntoBatches(operations) {
  const found = [[]];
  let size = 0;
  for (const operation of operations) {
    const bytes = new TextEncoder().encode(JSON.stringify(operation)).length + 1;
    if (found.at(-1).length === OPERATIONS_MAX || size + bytes > BATCH_BYTES_MAX) { found.push([]); size = 0; }
    found.at(-1).push(operation);
    size += bytes;
  }
  return found;
}

/** Split a transaction's error into the `index` of the failed condition or operation, if it names one, and the `reason`. */
export function parseFailure({message}) {
  const match = /^(?:if|do)\[(\d+)\]: (.*)$/s.exec(message);
  return match ? {index: Number(match[1]), reason: match[2]} : {};
}

/** Apply all operations, calling `done(its operations, revision)` after each transaction. Throws ApiError. */
export async function transact(operations, done = () => {}) {
  for (const batch of splitIntoBatches(operations)) {
    const {revision} = await postJson("v1/transactions", {do: batch}).catch(error => {
      error.message = parseFailure(error).reason ?? error.message;
      throw error;
    });
    done(batch, revision);
  }
}
