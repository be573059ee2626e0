// Helpers for paths in the store.

/** Return the path of `name` in a directory. A name that starts with "/" is returned unchanged. */
export const join = (directory, name) => name.startsWith("/") ? name : `${directory === "/" ? "" : directory}/${name}`;

export const parent = path => path.slice(0, path.lastIndexOf("/")) || "/";

export const baseName = path => path.slice(path.lastIndexOf("/") + 1);

/** Return true if `path` is `directory` or lies below it. */
export const isInside = (path, directory) => path === directory || path.startsWith(join(directory, ""));
