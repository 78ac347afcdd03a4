// Paths of the cluster, and their addresses. A path has no leading slash; that of a folder ends with one, and the top is "".

import { visit } from "./visit.js";

export const isFolder = (path) => path === "" || path.endsWith("/");
export const isOneFile = (entries) => entries.length === 1 && !isFolder(entries[0].path);
const partsOf = (path) => path.split("/").filter(Boolean);
export const nameOf = (path) => partsOf(path).at(-1) ?? "";
export const parentOf = (path) => path.replace(/[^/]+\/?$/, "");

/** Return the rest of `path` below `folder`, whose accents may be stored in another form. */
export const pathIn = (folder, path) => path.split("/").slice(partsOf(folder).length).join("/");

export const isInside = (path, folder) => path.normalize().startsWith(folder.normalize());

/** Return the entries that lie in no folder among `entries`. A search can find a folder and also a file in it. */
export function outermost(entries) {
  const paths = new Set(entries.map(({ path }) => path));
  return entries.filter(({ path }) => !foldersTo(parentOf(path)).some((folder) => paths.has(folder)));
}

/** Return the folders from the top down to `folder`, without the top. */
export const foldersTo = (folder) => partsOf(folder).map((_, at, parts) => `${parts.slice(0, at + 1).join("/")}/`);

/** Tell whether a URL can name the path. Browsers resolve "..", so a request for it would act on another folder. */
export const isAddressable = (path) => !/(^|\/)\.{1,2}(\/|$)|(^|\/)\//.test(path);

const encode = (path, query) => `/${path.split("/").map(encodeURIComponent).join("/")}${query && `?${query}`}`;
export const urlOf = (path, query = "") => (visit?.base ?? "") + encode(path, query);

/** Return the link within the page to a folder, to its deleted files, or to the preview of a file. */
export const linkTo = (path, deleted = false) => `#${visit?.secret ?? ""}${encode(path, deleted ? "deleted" : "")}`;

/** Return the place that a link of `linkTo` names. Anything else is the top. */
export function placeOf(link) {
  const [, encoded = "", query] = /^#\w*\/([^?]*)(\?deleted)?$/.exec(link) ?? [];
  let path = "";
  try {
    path = decodeURIComponent(encoded);
  } catch {
    // A link that was cut in the middle of a character leads to the top.
  }
  if (!isAddressable(path)) path = "";
  if (visit && !path.startsWith(visit.top)) path = visit.top;
  return isFolder(path) ? { folder: path, deleted: Boolean(query) && !visit } : { folder: parentOf(path), deleted: false, file: path };
}

/** Split a file name before the dot of its extension. */
export function splitExtension(name) {
  const at = name.search(/(\.tar)?\.[^.\s/]{1,8}$/);
  return at <= 0 ? [name, ""] : [name.slice(0, at), name.slice(at)];
}

/** Return a path like "a (2).txt" for which `isTaken` is false. */
export function freePath(path, isTaken) {
  const [stem, extension] = splitExtension(nameOf(path));
  for (let number = 2; ; number++) {
    const candidate = `${parentOf(path)}${stem} (${number})${extension}`;
    if (!isTaken(candidate)) return candidate;
  }
}

/** Return the path from which `freePath` would have made this one and its number, or the path itself and 0. */
export function unnumbered(path) {
  const [stem, extension] = splitExtension(nameOf(path));
  const [, plain = stem, number = 0] = /^(.*) \((\d+)\)$/s.exec(stem) ?? [];
  return [`${parentOf(path)}${plain}${extension}`, Number(number)];
}
