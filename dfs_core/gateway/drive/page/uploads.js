// Start, repeat and stop uploads.

import { ask } from "./dialogs.js";
import { make } from "./elements.js";
import { persistently } from "./retries.js";
import { planUploads } from "./upload_plan.js";
import { enqueue, interrupt } from "./upload_queue.js";
import { canRetry, isPending, uploadStates } from "./upload_states.js";

const STOPPED = new Error("You have stopped the upload.");
let planning = new AbortController();
let wakeLock;

export async function startUploads(folder, sources) {
  const jobs = await uploadStates.choose(folder, sources);
  if (jobs.length) await plan(folder, jobs, () => uploadStates.unchoose(jobs));
}

/** Decide where `jobs` go, and queue them. `onCancel` is called if the user cancels the question about them. */
async function plan(folder, jobs, onCancel) {
  const { signal } = planning;
  const stillPlanned = () => jobs.filter((job) => job.state === "planning");
  const progress = {}; // shared by the jobs, of which the user may drop any
  const note = (values) => uploadStates.set(jobs[0], { planning: Object.assign(progress, values) });
  const attempt = (request) => persistently(request, signal, (obstacle) => note({ obstacle }));
  for (const job of jobs) job.planning = progress;
  let plans;
  try {
    plans = await planUploads(folder, jobs, attempt, (uncompared) => note({ uncompared }));
    signal.throwIfAborted();
  } catch (error) {
    if (!signal.aborted) for (const job of stillPlanned()) uploadStates.fail(job, error);
    return;
  }
  if (!plans) return onCancel();
  for (const job of stillPlanned()) {
    const { path, etag, reason, error } = plans.get(job);
    if (reason || path !== job.path) discardParts(job);
    uploadStates.set(job, { path, etag, reason, replaced: undefined, isPlanned: !error, ...(reason && { state: "skipped" }) });
    if (error) uploadStates.fail(job, error);
  }
  enqueue(stillPlanned());
}

/** Repeat the jobs that are not stored. If another file has taken the place of one, the user decides about that file first. */
export async function retryUploads() {
  const jobs = uploadStates.jobs.filter(canRetry);
  const needsPlan = (job) => !job.isPlanned || job.error.isConflict;
  const unplanned = jobs.filter(needsPlan);
  enqueue(jobs.filter((job) => !needsPlan(job)));
  for (const job of unplanned) uploadStates.set(job, { state: "planning", isPlanned: false });
  for (const folder of new Set(unplanned.map((job) => job.folder))) {
    const some = unplanned.filter((job) => job.folder === folder && job.state === "planning");
    if (some.length) await plan(folder, some, () => some.forEach((job) => uploadStates.fail(job, job.error)));
  }
}

/** Remove the parts of a job from the drive. This waits only for the first attempt. */
async function discardParts(job) {
  const { parts } = job;
  job.parts = undefined;
  await parts?.discard();
}

async function stop(job, error) {
  if (job.state === "planning") uploadStates.fail(job, error);
  else interrupt(job, error);
  await job.ended;
  if (!isPending(job)) await discardParts(job);
}

/** End all uploads, including those that are still being planned, and remove all parts. The files that are not stored fail with `error`. */
export async function endUploads(error) {
  planning.abort();
  planning = new AbortController();
  await Promise.all(uploadStates.jobs.map((job) => stop(job, error)));
}

/** End all uploads, after asking if there are any. Return whether none is left. */
export async function stopUploads() {
  const answers = [{ label: "Stop", style: "danger", value: true }];
  const text = make("p", {}, "The files that have arrived stay. The others are not uploaded.");
  if (uploadStates.isBusy && !(await ask("Stop uploading?", [text], answers, "Continue"))) return false;
  await endUploads(STOPPED);
  return true;
}

/** Take a job off the list, unless the drive turns out to have stored it. */
export async function dropUpload(job) {
  if (isPending(job)) {
    await stop(job, STOPPED);
    await job.looked;
  }
  if (job.state === "done") return;
  uploadStates.dismiss([job]);
  await discardParts(job);
}

export async function dismissUploads() {
  const { jobs } = uploadStates;
  uploadStates.dismiss(jobs);
  await Promise.all(jobs.map(discardParts));
}

/** Keep the screen on during uploads, because a phone that locks itself suspends them. */
export function keepAwake() {
  if (uploadStates.isBusy && !document.hidden) {
    wakeLock ??= navigator.wakeLock?.request("screen").catch(() => undefined);
  } else {
    wakeLock?.then((lock) => lock?.release());
    wakeLock = undefined;
  }
}

document.addEventListener("visibilitychange", keepAwake);
addEventListener("beforeunload", (event) => {
  if (uploadStates.isBusy) event.preventDefault();
});
