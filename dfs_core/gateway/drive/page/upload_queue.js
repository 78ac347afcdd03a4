// Send the planned uploads, a few at a time. A job's `state` is waiting, sending, done, skipped or failed.
// While a job that is being sent waits for its next attempt, `obstacle` is the temporary error.

import { foldersTo, isFolder, parentOf } from "./paths.js";
import * as server from "./server.js";
import { needsParts, PartUpload } from "./upload_parts.js";
import { hasArrived } from "./upload_plan.js";
import { sendWhole } from "./upload_requests.js";
import { persistently } from "./upload_retries.js";

const AT_ONCE = 3; // browsers open six connections to a server, and browsing needs some

export class UploadQueue extends EventTarget {
  jobs = [];
  #next = 0; // no job before this one is waiting
  #sending = 0;
  #folders = new Map();

  get isBusy() { return this.#sending > 0; }
  get failed() { return this.jobs.filter((job) => job.state === "failed"); }

  add(jobs) {
    if (!this.isBusy) this.#keep((job) => job.state === "failed");
    this.#folders.clear();
    for (const job of jobs) {
      const state = job.error ? "failed" : job.twin ? "skipped" : "waiting";
      this.jobs.push(Object.assign(job, { state, size: job.file?.size ?? 0, sent: 0 }));
    }
    this.#advance();
  }

  retry(jobs) {
    for (const job of jobs) Object.assign(job, { state: "waiting", sent: 0, error: undefined });
    this.#folders.clear();
    this.#next = 0;
    this.#advance();
  }

  /** Forget jobs, interrupt those that are being sent, and remove their parts from the drive. */
  async remove(jobs) {
    const removed = new Set(jobs);
    this.#keep((job) => !removed.has(job));
    for (const job of removed) job.abort?.abort();
    this.#advance();
    await Promise.all(jobs.filter((job) => job.parts).map((job) => job.ended.then(() => job.parts.discard())));
  }

  /** Put new jobs in the place of failed ones. The parts of a file stay if it still goes to the same path. */
  replace(failed, jobs) {
    for (const old of failed.filter((job) => job.parts)) {
      if (jobs.some((job) => job.path === old.path && !job.twin)) old.parts = undefined;
    }
    this.remove(failed);
    this.add(jobs);
  }

  #keep(isKept) {
    this.jobs = this.jobs.filter(isKept);
    this.#next = 0;
  }

  #advance() {
    for (; this.#sending < AT_ONCE && this.#next < this.jobs.length; this.#next++) {
      const job = this.jobs[this.#next];
      if (job.state === "waiting") job.ended = this.#run(job);
    }
    this.dispatchEvent(new Event("change"));
  }

  async #run(job) {
    this.#sending++;
    Object.assign(job, { state: "sending", abort: new AbortController() });
    try {
      await this.#send(job);
      Object.assign(job, { state: "done", sent: job.size });
      this.dispatchEvent(new Event("stored"));
    } catch (error) {
      Object.assign(job, { state: "failed", sent: 0, error });
    }
    this.#sending--;
    this.#advance();
  }

  async #send(job) {
    const { signal } = job.abort;
    const attempt = (request) => persistently(request, signal, (obstacle) => this.#update(job, { obstacle }));
    const onProgress = (sent) => this.#update(job, { sent });
    for (const folder of foldersTo(isFolder(job.path) ? job.path : parentOf(job.path))) {
      if (folder.length > job.folder.length) await attempt(() => this.#create(folder));
    }
    if (!job.file) return;
    if (needsParts(job.file)) job.parts ??= new PartUpload(job);
    try {
      if (job.parts) await job.parts.send(attempt, signal, onProgress);
      else await attempt(() => sendWhole(job, signal, onProgress));
    } catch (error) {
      // If only the answer was lost, the next attempt finds the name taken by its own file.
      if (!error.isConflict || !(await hasArrived(job, attempt))) throw error;
      await job.parts?.discard();
    }
  }

  #update(job, values) {
    Object.assign(job, values);
    this.dispatchEvent(new Event("change"));
  }

  #create(folder) {
    if (!this.#folders.has(folder)) {
      this.#folders.set(folder, server.createFolder(folder).catch((error) => {
        if (error.isNameTaken) return;
        this.#folders.delete(folder);
        throw error;
      }));
    }
    return this.#folders.get(folder);
  }
}
