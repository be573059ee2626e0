// Functions for paths of the store.

/** Return the path of `name` in a directory; a name that begins with "/" is a path already. */
export const join = (directory, name) => name.startsWith("/") ? name : `${directory === "/" ? "" : directory}/${name}`;

export const parent = path => path.slice(0, path.lastIndexOf("/")) || "/";

export const nameIn = path => path.slice(path.lastIndexOf("/") + 1);

/** Return true if a path is a directory, or below it. */
export const isInside = (path, directory) => path === directory || path.startsWith(join(directory, ""));
