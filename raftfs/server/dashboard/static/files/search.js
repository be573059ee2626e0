// Converts search text to a glob pattern for the API.

/** Return a case-insensitive pattern for one character, escaping "[" and the backslash. */
function caseInsensitiveGlob(character) {
  const low = character.toLowerCase(), high = character.toUpperCase();
  if (character === "[") return "[[]";
  if (character === "\\") return "[\\\\]";
  return low !== high && low.length === 1 && high.length === 1 ? `[${low}${high}]` : character;
}

/** Return the pattern, or null for empty text. "q3" matches names that contain it, "reports/q3" matches such names in
 *  directories whose names contain "reports", and "*.csv" is already a pattern. */
export function searchGlob(text) {
  const names = text.split("/").filter(Boolean).map(name => [...name].map(caseInsensitiveGlob).join(""));
  if (!names.length) return null;
  const isPattern = /[*?]/.test(text);
  return `**/${names.map(name => isPattern ? name : `*${name}*`).join("/")}`;
}
