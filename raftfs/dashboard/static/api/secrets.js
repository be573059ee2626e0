// Makes tokens, S3 keys and links. The server gets only the SHA-256 of a token or link: see raftfs/net/tokens.py.

const PREFIX = "raftfs_";
const LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const SECRET_LETTERS = 40;

/** Return true if the browser computes digests. It does not on pages that came without TLS from another machine, where a secret
 *  would not be safe, either. */
export const canMakeSecrets = () => crypto.subtle !== undefined;

const sha256 = async text => new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(text)));

const asHex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, "0")).join("");

const asText = bytes => btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");

const asToken = bytes => PREFIX + asText(bytes);

function randomLetters() {
  let text = "";
  while (text.length < SECRET_LETTERS) {
    const number = crypto.getRandomValues(new Uint8Array(1))[0] & 63;
    text += LETTERS[number] ?? ""; // 62 and 63 are drawn again, so that all letters are equally likely
  }
  return text;
}

/** Return {secret, fields}: the secret for its owner, and the fields for the server. */
export async function makeToken() {
  const secret = asToken(crypto.getRandomValues(new Uint8Array(32)));
  return {secret, fields: {sha256: asHex(await sha256(secret))}};
}

/** Return the same for a program that uses S3. */
export async function makeS3Key() {
  const secret = randomLetters(), token = asToken(await sha256(`raftfs S3 key\0${secret}`));
  return {secret, fields: {sha256: asHex(await sha256(token)), s3_secret: secret}};
}

/** Return {link, sha256}: a link that shares something, and what the server has to know of it. */
export async function makeLink() {
  const secret = asText(crypto.getRandomValues(new Uint8Array(32)));
  return {link: new URL(`s/${secret}`, document.baseURI).href, sha256: asHex(await sha256(secret))};
}
