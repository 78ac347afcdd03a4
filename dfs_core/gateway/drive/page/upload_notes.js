// Note the files that are not stored yet, so that the next page can name them after a reload or a crash.
// A page holds a lock on its note for as long as it is open, so that other tabs leave running uploads alone.

import { untilEnded } from "./outcome.js";
import { isFolder, parentOf } from "./paths.js";
import { loginSignal, newRequestId } from "./requests.js";
import { persistently } from "./retries.js";
import * as server from "./server.js";
import { forget, forgetAll, namesWith, store, stored } from "./storage.js";
import { dateOf } from "./upload_requests.js";
import { isPending, isUnstored, uploadStates } from "./upload_states.js";

const PREFIX = "unfinished ";
const NAMED_MAX = 10_000; // a browser stores about 5 MB for a page
const WRITE_MS = 1000;
const LOCK_PATIENCE_MS = 3000; // the page before a reload may not have let go yet
const CLOSED = new Error("The page was closed before the upload had ended. Choose the same files again.");

const ownName = PREFIX + newRequestId();
let writeTimer;
let hasNote = false;

function write() {
  clearTimeout(writeTimer);
  writeTimer = undefined;
  const jobs = uploadStates.jobs.filter((job) => isPending(job) || isUnstored(job));
  hasNote = jobs.length > 0;
  if (!hasNote) return forget(ownName);
  const named = jobs.slice(0, NAMED_MAX).map(({ folder, chosen, path, size, etag, requestId, state, file, date }) => ({
    folder, chosen, size, etag, requestId,
    path: path === chosen ? undefined : path,
    date: file ? dateOf(file) : date,
    // After a crash, a note is a moment old.
    mayHaveArrived: ["waiting", "sending", "unknown"].includes(state),
  }));
  store(ownName, { named, unnamed: uploadStates.unnamed + jobs.length - named.length });
}

export function keepNotes() {
  navigator.locks?.request(ownName, () => new Promise(() => {}));
  uploadStates.addEventListener("change", () => (writeTimer ??= setTimeout(write, hasNote ? WRITE_MS : 0)));
  addEventListener("pagehide", write);
  document.addEventListener("visibilitychange", write);
}

/** Remove all notes, because they name files. */
export const forgetNotes = () => forgetAll(PREFIX);

/** Take over the notes of pages that are closed. */
export function adoptNotes() {
  for (const name of namesWith(PREFIX).filter((each) => each !== ownName)) {
    if (!navigator.locks) adopt(name);
    else navigator.locks.request(name, { signal: AbortSignal.timeout(LOCK_PATIENCE_MS) }, () => adopt(name)).catch(() => undefined);
  }
}

function adopt(name) {
  const note = stored(name);
  if (!note) return;
  const jobs = note.named.map(({ mayHaveArrived, ...job }) =>
    ({ path: job.chosen, ...job, sent: 0, error: CLOSED, state: mayHaveArrived ? "unknown" : "failed" }));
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
  for (const folder of new Set(jobs.map((job) => job.folder))) await attempt(() => server.list(folder)); // this access key may not see it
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
  for (const job of jobs) uploadStates.fail(job, CLOSED);
}
