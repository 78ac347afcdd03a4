// Send the planned uploads, a few at a time. A job that may have been stored counts as failed only after a look.

import { untilEnded } from "./outcome.js";
import { foldersTo, isFolder, nameOf, parentOf } from "./paths.js";
import { loginSignal } from "./requests.js";
import { persistently } from "./retries.js";
import * as server from "./server.js";
import { needsParts, PartUpload } from "./upload_parts.js";
import { hasArrived, SAME_CONTENT } from "./upload_plan.js";
import { sendWhole } from "./upload_requests.js";
import { uploadStates } from "./upload_states.js";
import { printable } from "./wording.js";

const AT_ONCE = 3; // browsers open six connections to a server, and browsing needs some

const sending = new Map(); // the AbortController of each job that is being sent
const folders = new Map(); // the promise of each folder that is being created, or was
let waiting = []; // the last one is next

export function enqueue(jobs) {
  for (const job of jobs) uploadStates.set(job, { state: "waiting", sent: 0, error: undefined });
  waiting = [...[...jobs].reverse(), ...waiting];
  folders.clear();
  advance();
}

/** Stop a job that is waiting or being sent. Unless it turns out to be stored, it fails with `error`. */
export function interrupt(job, error) {
  if (job.state === "waiting") uploadStates.fail(job, error);
  sending.get(job)?.abort(error);
}

function advance() {
  while (sending.size < AT_ONCE && waiting.length) {
    const job = waiting.pop();
    if (job.state === "waiting") job.ended = run(job);
  }
}

async function run(job) {
  const controller = new AbortController();
  const { signal } = controller;
  const attempt = (request) => persistently(request, signal, (obstacle) => uploadStates.set(job, { obstacle }));
  sending.set(job, controller);
  uploadStates.set(job, { state: "sending" });
  try {
    if (await send(job, attempt, signal)) markDone(job);
    else uploadStates.set(job, { state: "skipped", reason: SAME_CONTENT });
  } catch (error) {
    if (!signal.aborted) uploadStates.fail(job, error);
    else if (job.requestId) job.looked = lookAfterStop(job, signal.reason);
    else uploadStates.fail(job, signal.reason);
  }
  sending.delete(job);
  advance();
}

const markDone = (job) => uploadStates.set(job, { state: "done", sent: job.size, error: undefined });

/** Return whether the job has stored its file, and false if another upload was faster with the same content. */
async function send(job, attempt, signal) {
  for (const folder of foldersTo(isFolder(job.path) ? job.path : parentOf(job.path))) {
    if (folder.length > job.folder.length) await attempt(() => unlessAborted(create(folder), signal));
  }
  if (!job.file) return true;
  const onProgress = (sent) => uploadStates.set(job, { sent });
  if (needsParts(job.file)) job.parts ??= new PartUpload(job);
  try {
    if (job.parts) await job.parts.send(attempt, signal, onProgress);
    else await attempt(() => sendWhole(job, signal, onProgress));
  } catch (error) {
    // If only an answer was lost, the next attempt is refused because of the job's own file.
    const mayBeOwn = Boolean(job.requestId);
    if (signal.aborted || !(error.isConflict || mayBeOwn) || !(await look(job, attempt))) throw error;
    await job.parts?.discard();
    return mayBeOwn;
  }
  return true;
}

/** Return whether the job's file is stored. */
async function look(job, attempt) {
  if (job.requestId) await untilEnded(job.requestId, attempt);
  const isStored = await hasArrived(job, attempt);
  job.requestId = undefined;
  return isStored;
}

/** Settle a job that was interrupted while the drive may have been storing it. */
async function lookAfterStop(job, error) {
  uploadStates.set(job, { state: "unknown", sent: 0, error });
  const attempt = (request) => persistently(request, loginSignal());
  try {
    const isStored = await look(job, attempt);
    if (job.state !== "unknown") return; // the user has retried it meanwhile
    if (isStored) markDone(job);
    else uploadStates.fail(job, error);
  } catch {
    // The job stays unknown, and the panel says so.
  }
}

/** Several jobs wait for one folder, so one that is stopped leaves the request running. */
function unlessAborted(promise, signal) {
  return new Promise((resolve, reject) => {
    signal.addEventListener("abort", () => reject(signal.reason));
    promise.then(resolve, reject);
  });
}

function create(folder) {
  if (!folders.has(folder)) {
    const creation = createUnlessThere(folder);
    folders.set(folder, creation);
    creation.catch(() => folders.get(folder) === creation && folders.delete(folder));
  }
  return folders.get(folder);
}

async function createUnlessThere(folder) {
  try {
    await server.createFolder(folder);
  } catch (error) {
    if (!error.isNameTaken) throw error;
    const [found] = await server.look([folder]);
    if (!found) throw new Error(`A file has the name of the folder “${printable(nameOf(folder))}”. Rename that file, and retry.`);
  }
}
