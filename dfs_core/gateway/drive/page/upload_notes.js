// Note the files that are not stored yet, so that the next page can name them after a reload or a crash.
// A page holds a lock on its note for as long as it is open, so that other tabs leave running uploads alone.
// A note belongs to one access key. Another key learns only the number of its files, because their names may be private.

import { notify } from "./dialogs.js";
import { untilEnded } from "./outcome.js";
import { isFolder, parentOf } from "./paths.js";
import { loginSignal, newRequestId } from "./requests.js";
import { persistently } from "./retries.js";
import * as server from "./server.js";
import { forget, namesWith, store, stored } from "./storage.js";
import { unstoredText } from "./upload_panel.js";
import { dateOf } from "./upload_requests.js";
import { isPending, isUnstored, uploadStates } from "./upload_states.js";

const PREFIX = "unfinished ";
const NAMED_MAX = 10_000; // a browser stores about 5 MB for a page
const WRITE_MS = 1000;
const LOCK_PATIENCE_MS = 3000; // the page before a reload may not have let go yet
const CLOSED = new Error("The page was closed before the upload had ended.");

let owner; // the name of the access key
let ownName;
let unlock;
let writeTimer;
let hasNote = false;

/** `cut` is the error of the jobs that are still pending, in case this note is the last. */
function write(cut = CLOSED) {
  clearTimeout(writeTimer);
  writeTimer = undefined;
  const jobs = uploadStates.jobs.filter((job) => isPending(job) || isUnstored(job));
  hasNote = jobs.length > 0;
  if (!hasNote) return forget(ownName);
  const named = jobs.slice(0, NAMED_MAX).map(({ folder, chosen, path, size, etag, requestId, state, error, file, date }) => ({
    folder, chosen, size, etag, requestId,
    path: path === chosen ? undefined : path,
    date: file ? dateOf(file) : date,
    reason: (isPending({ state }) ? cut : error).message,
    // After a crash, a note is a moment old.
    mayHaveArrived: ["waiting", "sending", "unknown"].includes(state),
  }));
  store(ownName, { owner, named, unnamed: uploadStates.unnamed + jobs.length - named.length });
}

export function keepNotes() {
  uploadStates.addEventListener("change", () => (writeTimer ??= setTimeout(write, hasNote ? WRITE_MS : 0)));
  addEventListener("pagehide", () => write());
  document.addEventListener("visibilitychange", () => write());
}

/** Begin a note for the access key `user`. The jobs of the last key stay only in its note, as if its page had been closed. */
export function beginNote(user, cut) {
  write(cut);
  unlock?.();
  uploadStates.dismiss(uploadStates.jobs);
  [owner, ownName] = [user, PREFIX + newRequestId()];
  const ended = new Promise((resolve) => (unlock = resolve));
  navigator.locks?.request(ownName, () => ended);
}

/** Remove the notes of this access key, because they name files. */
export const forgetNotes = () => namesWith(PREFIX).filter((name) => stored(name)?.owner === owner).forEach(forget);

/** Take over this access key's notes of pages that are closed, and report those of other keys once. */
export function adoptNotes() {
  for (const name of namesWith(PREFIX).filter((each) => each !== ownName)) {
    if (!navigator.locks) adopt(name);
    else navigator.locks.request(name, { signal: AbortSignal.timeout(LOCK_PATIENCE_MS) }, () => adopt(name)).catch(() => undefined);
  }
}

function adopt(name) {
  const note = stored(name);
  if (!note) return;
  const jobs = note.named.map(({ mayHaveArrived, reason, ...job }) =>
    ({ path: job.chosen, ...job, sent: 0, error: new Error(reason), state: mayHaveArrived ? "unknown" : "failed" }));
  if (note.owner !== owner) {
    const text = `Another access key has left an upload unfinished in this browser: ${unstoredText(jobs, note.unnamed)}.`;
    if (!note.isReported) notify(text, { problem: true, owner: note });
    return store(name, { ...note, isReported: true });
  }
  forget(name);
  uploadStates.adopt(jobs, note.unnamed);
  write();
  settle(jobs.filter((job) => job.state === "unknown")).catch(() => undefined); // they stay unknown, and the panel says so
}

/** Look which of `jobs` have arrived. Their contents are out of reach now, so the size and the date decide. */
async function settle(jobs) {
  const signal = loginSignal();
  const attempt = (request) => persistently(request, signal);
  for (const { requestId } of jobs) if (requestId) await untilEnded(requestId, attempt);
  for (const folder of new Set(jobs.map((job) => job.folder))) await attempt(() => server.list(folder)); // this access key may no longer see it
  const found = new Map();
  for (const folder of new Set(jobs.map((job) => parentOf(job.path)))) {
    for (const entry of await attempt(() => server.entriesIfAny(folder))) found.set(entry.path.normalize(), entry);
  }
  const hasArrived = ({ path, size, etag, date }) => {
    const entry = found.get(path.normalize());
    if (!entry || isFolder(path)) return Boolean(entry);
    return entry.size === size && entry.etag !== etag && (!date || Math.floor(date / 1000) === Math.floor(entry.time / 1000));
  };
  uploadStates.dismiss(jobs.filter(hasArrived));
  for (const job of jobs) uploadStates.fail(job, job.error);
}
