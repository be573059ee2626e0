// The section of the details panel that shows a file or folder as S3 programs see it (raftfs/interfaces/s3/protocol/attributes.py).

import {encodePath, request} from "../api/client.js";
import {metadataInHeaders} from "../api/file_attributes.js";
import {isTopLevel} from "../api/paths.js";
import {hasAccessControl, hasRole} from "../api/permissions.js";
import {make} from "../common/dom.js";
import {definition} from "./details_panel.js";
import {coversEntry, describeDoubt, fetchPublicAccess, nameSources} from "./public_sources.js";

const RESERVED_PREFIX = "s3:"; // checksums, tags, stored headers and the settings of buckets
const STORED_HEADERS = ["Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Expires", "x-amz-website-redirect-location"];
const IN_BUCKET = /^\/[A-Za-z0-9._-]{1,255}(\/|$)/;

/** Return the ETag that the S3 gateway reports. A stored one is valid only for the size that was stored with it. */
function s3ETag(metadata, headers) {
  const [size, ...sums] = (metadata.get("s3:sums") ?? "").split(" ");
  if (size === headers.get("Content-Length") && [1, 4].includes(sums.length)) return sums[0];
  const revision = headers.get("Raftfs-Contents-Revision") ?? /\d+/.exec(headers.get("ETag"))[0];
  return `${BigInt(revision).toString(16).padStart(32, "0")}-0`;
}

/** Say whether anyone can read the file or list the directory, or else anything in it. */
function describeAccess(access) {
  const {path, inEffect, suspended} = access;
  const isOnlyOwnAcl = sources => sources.length === 1 && sources[0].type === "acl" && sources[0].path === path;
  const ofEntry = inEffect.filter(coversEntry);
  if (isOnlyOwnAcl(ofEntry)) return make("b", {class: "warn"}, "Yes, with the ACL public-read");
  if (ofEntry.length) return make("b", {class: "warn"}, "Yes, through ", nameSources(ofEntry));
  if (inEffect.length) return make("b", {class: "warn"}, "Not the folder, but files in it, through ", nameSources(inEffect));
  if (!access.isComplete) return ["Unknown: ", ...describeDoubt(access)];
  if (!hasAccessControl()) return "Not through S3, but access control is disabled for the HTTP API";
  if (isOnlyOwnAcl(suspended)) return "No: its ACL public-read is ignored";
  return suspended.length ? ["No, despite ", nameSources(suspended)] : "No";
}

async function publicFact(path, type) {
  // The panel waits for this and reloads with every change, so only a directory's first entries are searched.
  const access = await fetchPublicAccess(path, {searchMs: 0, isFile: type === "file"});
  return definition("Public", describeAccess(access));
}

const propertiesSection = (facts, link = null) =>
  make("section", {class: "object-details"}, make("h3", {}, "Properties"), make("dl", {class: "facts"}, facts), link);

function pairList(title, pairs) {
  if (!pairs.length) return null;
  return definition(title, make("ul", {}, pairs.map(([key, value]) => make("li", {}, make("bdi", {}, key), ": ", make("bdi", {}, value)))));
}

function fileFacts(path, headers, metadata) {
  const versionId = headers.get("Raftfs-Version-Id");
  const isObject = IN_BUCKET.test(path) && !isTopLevel(path);
  return [
    definition("Content type", headers.get("Content-Type")),
    isObject ? definition("S3 ETag", make("code", {}, s3ETag(metadata, headers))) : null,
    versionId ? definition("Version ID", make("code", {}, versionId)) : null,
  ];
}

export async function objectSection({path, type}) {
  if (path === "/" || !hasRole("reader", path)) return propertiesSection([await publicFact(path, type)]);
  const [{headers}, publicAccess] = await Promise.all([request("HEAD", `v1/files${encodePath(path)}`), publicFact(path, type)]);
  const metadata = metadataInHeaders(headers);
  const isBucket = type === "directory" && isTopLevel(path) && IN_BUCKET.test(path);
  const tags = isBucket ? [] : [...new URLSearchParams(metadata.get("s3:tags"))];
  const storedHeaders = STORED_HEADERS.map(name => [name, metadata.get(RESERVED_PREFIX + name.toLowerCase())]).filter(([, value]) => value);
  const facts = [
    ...type === "file" ? fileFacts(path, headers, metadata) : [],
    publicAccess,
    pairList("Metadata", [...metadata].filter(([key]) => !key.startsWith(RESERVED_PREFIX))),
    pairList("HTTP headers", storedHeaders),
    pairList("Tags", tags),
  ];
  return propertiesSection(facts, isBucket ? make("a", {href: `#buckets${encodePath(path)}`}, "Bucket settings") : null);
}
