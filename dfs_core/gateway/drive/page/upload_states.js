// The state of each path that the user has chosen to upload. The panel and the notes for a reload are drawn from it,
// and each change of a state goes through `set`. A job stays until it is stored or skipped, the user dismisses it, or it is chosen again.
//
// A job is {folder, chosen, path, file, size, state}. `chosen` is the path that the user gave it, and `path` where it goes.
// An empty folder has no `file`, and neither has a job from before a reload. The states are:
//   planning    it is compared with what is there, or waits for the user's answer; `planning` has {uncompared, obstacle}
//   waiting     perhaps with the `etag` of the file that it replaces
//   sending     with the bytes that are `sent`; `requestId` names the last request that may have stored it
//   done
//   skipped     with a `reason`
//   failed      it is not stored, because of `error`
//   unknown     it was cut off at a moment when the drive may have stored it, and the page has not been able to look
// While a job waits for its next attempt, `obstacle` is the temporary error.

import { isFolder, isInside } from "./paths.js";
import { isReadable } from "./upload_requests.js";

export const isPending = ({ state }) => ["planning", "waiting", "sending"].includes(state);
export const isUnstored = ({ state }) => ["failed", "unknown"].includes(state);
export const canRetry = (job) => isUnstored(job) && Boolean(job.file || isFolder(job.path));

/** Fires "change" after each change, and "ended" when a job is done or has failed. */
class UploadStates extends EventTarget {
  jobs = [];
  unnamed = 0; // further files that were not stored before a reload, and for whose names the browser had no room

  get isBusy() { return this.jobs.some(isPending); }

  hasPendingIn(folder) { return this.jobs.some((job) => isPending(job) && isInside(job.path, folder)); }

  /** Add and return the jobs for `sources` in `folder`. Each takes the place of an earlier job for the same file. */
  async choose(folder, sources) {
    const chosen = new Set(sources.map(({ path }) => folder + path));
    for (const old of this.jobs.filter((job) => job.file && isUnstored(job) && chosen.has(job.chosen))) {
      old.isOutdated ||= !(await isReadable(old.file));
    }
    if (!this.isBusy) this.jobs = this.jobs.filter(isUnstored);
    const earlier = new Map();
    for (const job of this.jobs) {
      if (!earlier.has(job.chosen)) earlier.set(job.chosen, []);
      earlier.get(job.chosen).push(job);
    }
    const jobs = [];
    for (const { path, file } of sources) {
      const job = { folder, chosen: folder + path, path: folder + path, file, size: file?.size ?? 0, sent: 0, state: "planning" };
      const namesakes = earlier.get(job.chosen) ?? [];
      // Phones give different pictures the same name, so the name alone does not tell that this is the same file.
      const at = namesakes.findIndex((old) => isUnstored(old) && (old.size === job.size || old.isOutdated));
      if (at >= 0) [job.replaced] = namesakes.splice(at, 1);
      jobs.push(job);
    }
    const replaced = new Set(jobs.map((job) => job.replaced));
    this.jobs = [...this.jobs.filter((job) => !replaced.has(job)), ...jobs];
    this.unnamed = 0;
    this.#changed();
    return jobs;
  }

  /** Undo `choose`, because the user has cancelled it. */
  unchoose(jobs) {
    const cancelled = new Set(jobs);
    this.jobs = this.jobs.map((job) => (cancelled.has(job) ? job.replaced : job)).filter(Boolean);
    this.#changed();
  }

  /** Add the jobs of a page that was closed. */
  adopt(jobs, unnamed) {
    this.jobs = [...this.jobs, ...jobs];
    this.unnamed += unnamed;
    this.#changed();
  }

  set(job, values) {
    Object.assign(job, values.state && { obstacle: undefined }, values);
    this.#changed();
    if (["done", "failed"].includes(values.state)) this.dispatchEvent(new Event("ended"));
  }

  fail(job, error) { this.set(job, { state: "failed", sent: 0, error }); }

  dismiss(jobs) {
    const dismissed = new Set(jobs);
    this.jobs = this.jobs.filter((job) => !dismissed.has(job));
    if (!this.jobs.length) this.unnamed = 0;
    this.#changed();
  }

  #changed() { this.dispatchEvent(new Event("change")); }
}

export const uploadStates = new UploadStates();
