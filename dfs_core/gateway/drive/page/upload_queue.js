// Send the planned uploads, a few at a time. A job's `state` is waiting, sending, done or failed.

import { foldersTo, isFolder, parentOf } from "./paths.js";
import * as server from "./server.js";

const AT_ONCE = 3; // browsers open six connections to a server, and browsing needs some
const AUTOMATIC_RETRY_MS = [1000, 4000];

export class UploadQueue extends EventTarget {
  jobs = [];
  #next = 0; // no job before this one is waiting
  #sending = 0;
  #folders = new Map();

  get isBusy() { return this.#sending > 0; }
  get failed() { return this.jobs.filter((job) => job.state === "failed"); }

  add(jobs) {
    if (!this.isBusy) this.#keep((job) => job.state !== "done");
    this.#folders.clear();
    for (const job of jobs) this.jobs.push(Object.assign(job, { state: "waiting", size: job.file?.size ?? 0, sent: 0 }));
    this.#advance();
  }

  retry(jobs) {
    for (const job of jobs) Object.assign(job, { state: "waiting", sent: 0, error: undefined });
    this.#folders.clear();
    this.#next = 0;
    this.#advance();
  }

  /** Forget jobs, and interrupt those that are being sent. */
  remove(jobs) {
    const removed = new Set(jobs);
    this.#keep((job) => !removed.has(job));
    for (const job of removed) job.abort?.abort();
    this.#advance();
  }

  #keep(isKept) {
    this.jobs = this.jobs.filter(isKept);
    this.#next = 0;
  }

  #advance() {
    for (; this.#sending < AT_ONCE && this.#next < this.jobs.length; this.#next++) {
      if (this.jobs[this.#next].state === "waiting") this.#run(this.jobs[this.#next]);
    }
    this.dispatchEvent(new Event("change"));
  }

  async #run(job) {
    this.#sending++;
    Object.assign(job, { state: "sending", abort: new AbortController() });
    try {
      await this.#sendWithRetries(job);
      Object.assign(job, { state: "done", sent: job.size });
      this.dispatchEvent(new Event("stored"));
    } catch (error) {
      Object.assign(job, { state: "failed", sent: 0, error });
      // The others would fail in the same way, each after its own retries.
      if (error.isTemporary && !job.abort.signal.aborted) {
        for (const other of this.jobs) if (other.state === "waiting") Object.assign(other, { state: "failed", error });
      }
    }
    this.#sending--;
    this.#advance();
  }

  async #sendWithRetries(job) {
    for (const delay of AUTOMATIC_RETRY_MS) {
      try {
        return await this.#send(job);
      } catch (error) {
        if (!error.isTemporary || error.status === 401) throw error;
        job.sent = 0;
        await new Promise((resolve) => setTimeout(resolve, delay));
      }
    }
    return this.#send(job);
  }

  async #send(job) {
    job.abort.signal.throwIfAborted();
    for (const folder of foldersTo(isFolder(job.path) ? job.path : parentOf(job.path))) {
      if (folder.length > job.folder.length) await this.#create(folder);
    }
    if (!job.file) return;
    await server.upload(job, job.abort.signal, (sent) => {
      job.sent = sent;
      this.dispatchEvent(new Event("change"));
    });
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
