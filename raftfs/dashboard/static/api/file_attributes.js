// The attributes in a file's metadata: its preserved mtime, and what an edit keeps. They match raftfs/disk/file_attributes.py.

const HEADER = "raftfs-meta-";
const PACKED = ["mc-attrs", "s3cmd-attrs"]; // all attributes in one value, such as "gid:0/mode:33188/mtime:1700000000"
const OF_CONTENTS = /^(mtime|ctime|md5chksum|mm-source-mtime|s3%3a(sums|parts|partsums|upload))$/i;
const SECONDS = /^(-?\d{1,12})(?:\.(\d*))?$/;
const RFC_3339 = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/;
const FIRST_MS = Date.UTC(1000, 0, 2), END_MS = Date.UTC(9999, 11, 31);
const SET_ID = 0o6000;

/** Parse decimal seconds since 1970, or a time of RFC 3339, into milliseconds; NaN for any other text. */
function parseTime(text = "") {
  if (RFC_3339.test(text)) return Date.parse(text);
  const [, seconds, fraction = ""] = SECONDS.exec(text) ?? [];
  return Number(seconds) * 1000 + Number(fraction.slice(0, 3).padEnd(3, "0"));
}

function packedTime(text = "") {
  const [, seconds, nanoseconds] = /(?:^|\/)mtime:([^/#]*)(?:#([^/]+))?/.exec(text) ?? [];
  return parseTime(nanoseconds ? `${seconds}.${nanoseconds.padStart(9, "0")}` : seconds);
}

/** Return the mtime in metadata, as raftfs, rclone, s3fs, mc or s3cmd store it; null if there is none that is a valid date. */
export function preservedTime(metadata = {}) {
  const ms = [parseTime(metadata.mtime), ...PACKED.map(name => packedTime(metadata[name]))].find(Number.isFinite);
  return ms >= FIRST_MS && ms < END_MS ? ms : null;
}

/** The same for the headers of a response. */
export const preservedTimeOf = headers =>
  preservedTime(Object.fromEntries(["mtime", ...PACKED].map(name => [name, headers.get(HEADER + name) ?? ""])));

/** Return the modification time to show for an entry of a list. */
export const modifiedMs = entry => entry.preserved_ms ?? entry.modified_ms;

/** Return a mode without the set-user-ID and set-group-ID bits. s3fs writes it in decimal, others in octal. */
function withoutPrivileges(text) {
  const isDecimal = /^[1-9]\d{4}$/.test(text) && Number(text) >> 12 === 0o10;
  const mode = isDecimal ? Number(text) : /^[0-7]{1,10}$/.test(text) ? parseInt(text, 8) : 0;
  return mode & SET_ID && mode >> 16 === 0 ? `0${(mode & ~SET_ID).toString(8)}` : text;
}

/** Return the metadata headers, as pairs, that a file keeps when it is edited: all but its times, checksums and set-ID bits. */
export function forNewContents(headers) {
  return [...headers].flatMap(([header, value]) => {
    const name = header.slice(HEADER.length);
    if (!header.startsWith(HEADER) || OF_CONTENTS.test(name)) return [];
    if (PACKED.includes(name)) return [[header, value.split("/").filter(field => !/^(mtime|ctime|md5):/.test(field)).join("/")]];
    return [[header, name === "mode" ? withoutPrivileges(value) : value]];
  });
}
