// Makes a pattern of the API from the text of a search.

/** Return a pattern for one character in both cases; characters with a meaning in patterns are put into brackets. */
function either(character) {
  const low = character.toLowerCase(), high = character.toUpperCase();
  if (character === "[") return "[[]";
  return low !== high && low.length === 1 && high.length === 1 ? `[${low}${high}]` : character;
}

/** Return the pattern: "q3" finds names that contain it, "reports/q3" those in directories whose names contain "reports", and
 *  "*.csv" is a pattern already. Null for an empty text. */
export function globOf(text) {
  const names = text.split("/").filter(Boolean).map(name => [...name].map(either).join(""));
  if (!names.length) return null;
  const isPattern = /[*?]/.test(text);
  return `**/${names.map(name => isPattern ? name : `*${name}*`).join("/")}`;
}
