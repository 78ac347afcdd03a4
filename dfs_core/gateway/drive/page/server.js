// The requests to the drive. Each change is conditional, so it fails rather than replace something that the user has not seen.

import { make } from "./elements.js";
import { extensionOf, kindOf } from "./kinds.js";
import { isAddressable, isFolder, nameOf, parentOf, pathIn, urlOf } from "./paths.js";
import { visit } from "./visit.js";

export const PAGE_HEADER = { "X-Dfs-Page": "1" };
const CHANGED = "Somebody has changed this file meanwhile. Look at it again first.";
const TAKEN = "Something here already has this name.";
const REASONS = {
  0: "The drive does not answer. Check your connection.",
  401: "Your session has ended. Please sign in again.",
  404: "This is no longer here. Somebody may have moved or deleted it.",
  409: "The folder is no longer here. Somebody may have moved or deleted it.",
  412: CHANGED,
  423: "Somebody has this open in a program. Try again when it is closed.",
  502: "The drive does not answer.",
  503: "The storage is not available at the moment. Try again in a minute.",
  507: "The storage is full. Deleting files here does not help until the person who runs dfs frees their space. Ask them to make room.",
};

/**
 * Fires "signedout" when the drive no longer accepts the login, "ended" when it no longer accepts a visitor's link, and
 * "moved" when another machine has taken the shared address.
 */
export const events = new EventTarget();

let holder; // tells the machines of a shared address apart; undefined at any other address

/** Note the header X-Dfs-Holder of an answer, which may be null. */
export function noteHolder(mark) {
  const before = holder;
  holder = mark ?? holder;
  if (before && before !== holder) events.dispatchEvent(new Event("moved"));
}

/** Find out whether the shared address has moved. A request that waits for the answer of a dead machine gets no error. */
export function checkHolder() {
  if (holder) session().catch(() => undefined);
}

/** A failed request, with a message for the user. The status is 0 if no answer came. A null reason selects the drive's text. */
export class RequestError extends Error {
  constructor(status, text = "", reasons = {}) {
    super({ ...REASONS, ...reasons }[status] ?? (text.trim().slice(0, 300) || `The drive refused this (status ${status}).`));
    this.status = status;
    this.isTemporary = [0, 401, 408, 429].includes(status) || (status >= 500 && ![501, 507].includes(status));
    this.isConflict = status === 412;
    this.isNameTaken = this.message === TAKEN;
    if (status === 401) events.dispatchEvent(new Event("signedout"));
    if (status === 410 && visit) events.dispatchEvent(new CustomEvent("ended", { detail: this.message }));
  }
}

// A proxy in front of the drive sends its errors as HTML, which is no sentence to show.
export const sentenceOf = (type, text) => (type?.startsWith("text/plain") ? text : "");

/** Return `reasons` for an answer with these headers. If only a quota or one machine is full, the drive's own text says so. */
export const withRoom = (reasons, header) => (header("X-Dfs-Quota") || header("X-Dfs-Full") ? { ...reasons, 507: null } : reasons);

async function send(method, url, { headers, body, signal, reasons, read = "text" } = {}) {
  const lost = () => Promise.reject(new RequestError(0));
  const response = await fetch(url, { method, body, signal, headers: { ...PAGE_HEADER, ...headers }, cache: "no-store" }).catch(lost);
  noteHolder(response.headers.get("X-Dfs-Holder"));
  if (response.ok && read === "headers") return response.headers;
  if (response.ok) return response[read]().catch(lost);
  const text = sentenceOf(response.headers.get("Content-Type"), await response.text().catch(lost));
  throw new RequestError(response.status, text, withRoom(reasons, (name) => response.headers.get(name)));
}

const json = (url, reasons) => send("GET", url, { reasons, read: "json" });
export const expecting = (etag) => (etag ? { "If-Match": etag } : { "If-None-Match": "*" });

/** Return {name, folders} of the login. */
export const session = () => json("/?session");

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

/** Return the first entries in a folder and its subfolders whose names match `text`, and whether there are `more`. */
export async function search(folder, text, signal) {
  const found = await send("GET", urlOf(folder, `search=${encodeURIComponent(text)}`), { signal, read: "json" });
  const rights = { mayWrite: found.may_write, mayDelete: found.may_delete };
  const entries = found.entries.map(({ path, folder: holdsFiles, size, modified_ms: time, etag }) =>
    (holdsFiles ? { path: `${path}/`, rights } : { path, size, time, etag, rights }));
  return { entries: usable(entries, found), more: found.more };
}

/** Return a page of what was deleted below a folder, and the cursor of the `next`. With `text`, the single files that match. */
export async function deleted(folder, text, cursor, signal) {
  const page = await send("GET", urlOf(folder, `trash=${cursor}&name=${encodeURIComponent(text)}`), { signal, read: "json" });
  const entries = page.entries.map(({ path, version, files, size, deleted_ms: time, author }) => ({ path, version, files, size, time, author }));
  return { entries: usable(entries, page), next: page.next };
}

const sendSelection = (folder, entries, query) =>
  send("POST", urlOf(folder, query), { body: JSON.stringify(entries.map((entry) => pathIn(folder, entry.path))), read: "json" });

/** Restore deleted files and folders. With the result of `remove` as `after`, earlier deletions stay deleted. */
export const undelete = (entries, after) => sendSelection("", entries, `undelete&after=${after}`);

/** Return how many working links lead to the entries or into them: the login's `own`, and those of `others`. */
export const countLinks = (entries) => sendSelection("", entries, "linked");

/** Return the bytes that the login's files have `used`, and those that are `free`. */
export const space = () => json("/?space");

/** If a quota limits `folder`, return the bytes that are `free` and, unless the login may not know them, `path`, `used` and `quota`. */
export const room = (folder) => json(urlOf(folder, "room"));

export async function versions(path) {
  const found = await json(urlOf(path, "versions"));
  return found.map(({ version, size, stored_ms: time, author, current }) => ({ path, version, size, time, author, current }));
}

/** Make a version the current one, in place of the file with `etag`. Without `etag`, the name must be free. */
export const restore = ({ path, version }, etag) =>
  send("POST", urlOf(path, `restore=${version}`), { headers: expecting(etag), reasons: etag ? {} : { 412: TAKEN } });

export const createFolder = (path) => send("MKCOL", urlOf(path), { reasons: { 405: TAKEN } });

export const move = (path, target) =>
  send("MOVE", urlOf(path), { headers: { Destination: urlOf(target), Overwrite: "F" }, reasons: { 412: TAKEN } });

/** Delete a file or folder. For a folder, return a number that separates this deletion from earlier ones. */
export async function remove({ path, etag }) {
  const headers = await send("DELETE", urlOf(path), { headers: isFolder(path) ? {} : expecting(etag), read: "headers" });
  return Number(headers.get("X-Dfs-After"));
}

/** The drive ignores `etag`. It is there because a browser reuses any picture that the page has had under the same URL. */
export const contentUrl = ({ path, version, etag }) => urlOf(path, version ? `version=${version}` : `etag=${encodeURIComponent(etag)}`);

const pictureUrl = (file, side) => contentUrl(file).replace("?", `?picture=${side}&`);
export const tileUrl = (file) => pictureUrl(file, 320);
export const previewUrl = (file) => pictureUrl(file, 1600);


/** Return the error with which the drive answers `url`, if any. A picture or video does not tell why it has failed. */
export const refusalOf = (url) =>
  send("GET", url, { headers: rangeOf(0, 1), reasons: { 503: null } }).then(() => undefined, (error) => error);

export const download = (file) => make("a", { href: contentUrl(file), download: nameOf(file.path) }).click();

/** Download entries that lie below `folder` as one ZIP archive. */
export async function downloadArchive(folder, entries) {
  let href = urlOf(entries[0].path, "zip");
  if (entries.length > 1) href = urlOf(folder, `zip=${(await sendSelection(folder, entries, "zip")).selection}`);
  make("a", { href, download: "" }).click();
}

const rangeOf = (start, count) => ({ Range: `bytes=${start}-${start + count - 1}` });

export const readRange = async (file, start, count, signal) =>
  new Uint8Array(await send("GET", contentUrl(file), { headers: rangeOf(start, count), signal, read: "arrayBuffer" }));

export const checksumOfRange = ({ path, etag }, start, count) =>
  send("GET", urlOf(path, "checksum"), { headers: { ...rangeOf(start, count), ...expecting(etag) } });
