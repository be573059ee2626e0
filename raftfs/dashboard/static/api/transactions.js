// Several changes at once, in transactions: all of one are done, or none.

import {post, Problem} from "./client.js";
import {isInside} from "./paths.js";

const AT_ONCE_MAX = 1000; // changes in one transaction
const AT_ONCE_BYTES_MAX = 900_000; // size of their description

/** Return the entries without those that are inside of another one. */
export function outermost(entries) {
  const directories = entries.filter(entry => entry.type === "directory");
  return entries.filter(entry => !directories.some(other => other !== entry && isInside(entry.path, other.path)));
}

/** Split operations into pieces that each fit into one transaction; there is more than one only for very many. */
function pieces(operations) {
  const found = [[]];
  let size = 0;
  for (const operation of operations) {
    const bytes = new TextEncoder().encode(JSON.stringify(operation)).length + 1;
    if (found.at(-1).length === AT_ONCE_MAX || size + bytes > AT_ONCE_BYTES_MAX) { found.push([]); size = 0; }
    found.at(-1).push(operation);
    size += bytes;
  }
  return found;
}

/** Do all operations. `done(number, revision)` is called after each transaction with the number of those done so far. Throws
 *  Problem. */
export async function transact(operations, done = () => {}) {
  let number = 0;
  for (const piece of pieces(operations)) {
    const {revision} = await post("v1/transactions", {do: piece}).catch(error => {
      throw new Problem(error.message.replace(/^do\[\d+\]: /, ""), error.status, error.code); // without its number
    });
    number += piece.length;
    done(number, revision);
  }
}

/** Return the operation that deletes an entry: a directory with everything in it, or a file if it has not changed since. */
export const removal = ({path, type, revision}) => type === "directory"
  ? {op: "remove", path, type, recursive: true}
  : {op: "remove", path, type, if_match: revision};
