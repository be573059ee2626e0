// Reads what is dropped on the page: files, and folders with everything in them.

/** Return [{file, path}] for a DataTransfer; paths are relative, and an empty folder has no file. It can only be read until the
 *  event ends, so call this at once. */
export function dropped(transfer) {
  const entries = Array.from(transfer.items, item => item.webkitGetAsEntry()).filter(Boolean);
  return collect(entries, "");
}

async function collect(entries, folder) {
  const found = [];
  for (const entry of entries) {
    const path = folder + entry.name;
    if (entry.isFile) {
      found.push({file: await new Promise((resolve, reject) => entry.file(resolve, reject)), path});
      continue;
    }
    const inside = await list(entry.createReader());
    found.push(...inside.length ? await collect(inside, `${path}/`) : [{path}]);
  }
  return found;
}

/** Read a folder. The browser returns it in pieces; an empty one ends it. */
async function list(reader) {
  const found = [];
  for (;;) {
    const piece = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!piece.length) return found;
    found.push(...piece);
  }
}
