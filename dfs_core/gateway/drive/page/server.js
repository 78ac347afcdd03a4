// The requests to the drive. Each change is conditional, so it fails rather than replace something that the user has not seen.

import { extensionOf, kindOf } from "./kinds.js";
import { isAddressable, isFolder, parentOf, pathIn, urlOf } from "./paths.js";
import { send, TAKEN } from "./requests.js";
import { visit } from "./visit.js";

const MOVE_REASONS = { 409: "Somebody has changed one of the folders meanwhile.", 412: TAKEN };

const json = (url, reasons) => send("GET", url, { reasons, read: "json" });
export const expecting = (etag) => (etag ? { "If-Match": etag } : { "If-None-Match": "*" });

/** Return {name, folders} of the login. */
export const session = () => json("/?session");

/** Return the same for the browser's cookie, which another tab may have replaced. */
export const currentSession = () => send("GET", "/?session", { read: "json", asAnyUser: true });

const signIn = (authorization, refusal) =>
  send("POST", "/?login", { headers: { authorization }, reasons: { 401: refusal }, read: "json" });

export function signInWithSecret(name, secret) {
  const bytes = new TextEncoder().encode(`${name}:${secret}`);
  return signIn(`Basic ${btoa(String.fromCharCode(...bytes))}`, "The name or the secret is wrong.");
}

export const signInWithToken = (token) =>
  signIn(`Bearer ${token}`, "This QR code is no longer valid. Sign in with the name and the secret.");

export const signOut = () => send("POST", "/?logout");

export const openLink = (secret) => send("POST", urlOf("", "login"), { headers: { authorization: `Bearer ${secret}` } });

/** Return the login's `links`, and in `unavailable` why it can create none. A link is {id, path, expires_ms, url, paused, resumable}. */
export const links = () => json("/?links");
export const share = (path, seconds) => send("POST", urlOf(path, `share=${seconds}`), { reasons: { 409: null }, read: "json" });
export const resumeLink = (id) => send("POST", `/?resume=${id}`, { reasons: { 409: null } });
export const unshare = (id) => send("POST", `/?unshare=${id}`);

/** Return the entries that a URL can name, with `hasThumbnail`. The drive scales pictures, and the browser draws videos. */
function usable(entries, { thumbnails }) {
  for (const entry of entries) entry.hasThumbnail = kindOf(entry.path) === "video" || thumbnails.includes(extensionOf(entry.path));
  return entries.filter(({ path }) => isAddressable(path));
}

/** Return the entries of a folder, and what the login may do there. `hidden` adds files such as .DS_Store. */
export async function list(folder, { hidden = false } = {}) {
  const whoCreates = parentOf(folder) || visit ? "" : " Only the person who runs dfs can create a folder at the top.";
  const url = urlOf(folder, hidden ? "list&hidden" : "list");
  const listing = await json(url, { 404: `This folder does not exist, or it is not shared with you.${whoCreates}` });
  const entries = listing.entries.map(({ name, folder: holdsFiles, size, modified_ms: time, etag }) =>
    (holdsFiles ? { path: `${folder}${name}/`, label: name } : { path: folder + name, label: name, size, time, etag }));
  return { entries: usable(entries, listing), mayWrite: listing.may_write, mayDelete: listing.may_delete, linkExpiry: listing.expires_ms };
}

/** Return all entries of a folder, or none if it does not exist. */
export async function entriesIfAny(folder) {
  try {
    return (await list(folder, { hidden: true })).entries;
  } catch (error) {
    if (error.status === 404) return [];
    throw error;
  }
}

/** Return the first entries in a folder and its subfolders whose names match `text`, and whether there are `more`. */
export async function search(folder, text, signal) {
  const found = await send("GET", urlOf(folder, `search=${encodeURIComponent(text)}`), { signal, read: "json" });
  const rights = { mayWrite: found.may_write, mayDelete: found.may_delete };
  const entries = found.entries.map(({ path, folder: holdsFiles, size, modified_ms: time, etag }) =>
    (holdsFiles ? { path: `${path}/`, rights } : { path, size, time, etag, rights }));
  return { entries: usable(entries, found), more: found.more };
}

/**
 * Return a page of what was deleted below a folder, the cursor of the `next`, and whether the login `maySee` any.
 * With `text`, the entries are the single files that match.
 */
export async function deleted(folder, text, cursor, signal) {
  const page = await send("GET", urlOf(folder, `trash=${cursor}&name=${encodeURIComponent(text)}`), { signal, read: "json" });
  const entries = page.entries.map(({ path, version, files, size, deleted_ms: time, author }) => ({ path, version, files, size, time, author }));
  return { entries: usable(entries, page), next: page.next, maySee: page.may_see };
}

const sendSelection = (folder, entries, query) =>
  send("POST", urlOf(folder, query), { body: JSON.stringify(entries.map((entry) => pathIn(folder, entry.path))), read: "json" });

/** Return the answer for each of `entries`, of which none may lie in another. */
async function askAboutEach(entries, query) {
  const answers = await sendSelection("", entries, query);
  return entries.map(({ path }) => answers[path]);
}

/** Return what is at each path now: {etag} of a file, {files} of a folder, or null. */
export const look = (paths) => askAboutEach(paths.map((path) => ({ path })), "look");

/**
 * Restore deleted files and folders, or with `checkOnly` find out what would return. The result for each entry is
 * {files, folders, left_out, after, earlier}. A folder gets back its latest deletion, or all since the version `after`.
 */
export function undelete(entries, { after, isUndo, checkOnly }) {
  const query = ["undelete", after !== undefined && `after=${after}`, isUndo && "undo", checkOnly && "check"];
  return askAboutEach(entries, query.filter(Boolean).join("&"));
}

/** Return a number that separates the coming deletion of a folder from earlier ones. */
export const undoMark = (folder) => json(urlOf(folder, "mark"));

/** Return how many working links lead to the entries or into them: the login's `own`, and those of `others`. */
export const countLinks = (entries) => sendSelection("", entries, "linked");

/** Return the bytes that the login's files have `used`, and those that are `free`. */
export const space = () => json("/?space");

/** If a quota limits `folder`, return the bytes that are `free` and, unless the login may not know them, `path`, `used` and `quota`. */
export const room = (folder) => json(urlOf(folder, "room"));

export async function versions(path) {
  const found = await json(urlOf(path, "versions"));
  return found.map(({ version, size, stored_ms: time, author, current, etag }) => ({ path, version, size, time, author, current, etag }));
}

/** Make a version the current one, in place of the file with `etag`. Without `etag`, the name must be free. */
export const restore = ({ path, version }, etag) =>
  send("POST", urlOf(path, `restore=${version}`), { headers: expecting(etag), reasons: etag ? {} : { 412: TAKEN } });

// The drive refuses a name that the user has typed if the page would hide it.
export const createFolder = (path, isTyped = false) => send("MKCOL", urlOf(path, isTyped ? "shown" : ""), { reasons: { 405: TAKEN } });

export const move = (path, target, isTyped = false) =>
  send("MOVE", urlOf(path, isTyped ? "shown" : ""), { headers: { Destination: urlOf(target), Overwrite: "F" }, reasons: MOVE_REASONS });

export const remove = ({ path, etag }) => send("DELETE", urlOf(path), { headers: isFolder(path) ? {} : expecting(etag), reasons: { 409: null } });

/** The drive ignores `etag`. It is there because a browser reuses any picture that the page has had under the same URL. */
export const contentUrl = ({ path, version, etag }) => urlOf(path, version ? `version=${version}` : `etag=${encodeURIComponent(etag)}`);

const pictureUrl = (file, side) => contentUrl(file).replace("?", `?picture=${side}&`);
export const tileUrl = (file) => pictureUrl(file, 320);
export const previewUrl = (file) => pictureUrl(file, 1600);

/** Return the error with which the drive answers `url`, if any. A picture or video does not tell why it has failed. */
export const refusalOf = (url) =>
  send("GET", url, { headers: rangeOf(0, 1), reasons: { 503: null } }).then(() => undefined, (error) => error);

/** Return the URL of a file, or throw the error with which its download would begin. */
export async function checkedContentUrl(file) {
  const refusal = await refusalOf(contentUrl(file));
  if (refusal && refusal.status !== 416) throw refusal; // an empty file has no first byte
  return contentUrl(file);
}

/** Return the URL of a ZIP archive with entries that lie below `folder`, or throw the reason why there is none. */
export async function checkedArchiveUrl(folder, entries) {
  let url = urlOf(entries[0].path, "zip");
  if (entries.length > 1) url = urlOf(folder, `zip=${(await sendSelection(folder, entries, "zip")).selection}`);
  await send("GET", `${url}&check`);
  return url;
}

const rangeOf = (start, count) => ({ Range: `bytes=${start}-${start + count - 1}` });

export const readRange = async (file, start, count, signal) =>
  new Uint8Array(await send("GET", contentUrl(file), { headers: rangeOf(start, count), signal, read: "arrayBuffer" }));

export const checksumOfRange = ({ path, etag }, start, count) =>
  send("GET", urlOf(path, "checksum"), { headers: { ...rangeOf(start, count), ...expecting(etag) } });
