// The path of the open directory: "Files / … / parent / here", with as many parts between as there is room for.

import {at, make, nameOf} from "./dom.js";
import {pathAddress} from "./views.js";

const nav = at("crumbs");

/** Show the path of a directory. */
export function showCrumbs(path) {
  const names = path.split("/").filter(Boolean), to = depth => `/${names.slice(0, depth).join("/")}`;
  const link = (depth, label, attributes) => make("a", {href: pathAddress(to(depth)), "data-path": to(depth), ...attributes}, label);
  const links = names.map((name, i) => link(i + 1, nameOf(name), {class: i < names.length - 2 ? "between" : null}));
  const above = to(names.length - 2), folded = {class: "fold", title: above, "aria-label": `Parent folder: ${above}`};
  const fold = names.length > 2 ? [link(names.length - 2, "…", folded)] : [];
  const all = [link(0, "Files"), ...fold, ...links];
  all.at(-1).setAttribute("aria-current", "page");
  nav.replaceChildren(...all);
  foldCrumbs();
}

/** Return links for the parts of a path, for a view that shows something else of directories; `addressOf(path)` is theirs. */
export const pathLinks = (path, addressOf) => [make("a", {href: addressOf("/")}, "Files"),
  ...path.split("/").filter(Boolean).map((name, i, names) => make("a", {href: addressOf(`/${names.slice(0, i + 1).join("/")}`)}, nameOf(name)))];

function foldCrumbs() {
  nav.classList.remove("folded");
  nav.classList.toggle("folded", nav.scrollWidth > nav.clientWidth);
}

new ResizeObserver(foldCrumbs).observe(nav);
