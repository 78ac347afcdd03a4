// Upload a large file in parts, so that an interruption costs at most one of them.
// The browser's storage notes the parts that have arrived. After a reload, those with the same checksum are not sent again.

import { persistently } from "./retries.js";
import { forget, forgetAll, store, stored } from "./storage.js";
import * as requests from "./upload_requests.js";

const PART_BYTES = 16 * 2 ** 20;
const PARTS_MAX = 10000;
const NOTE = "upload ";
const GONE = 410;

export const needsParts = (file) => file.size > PART_BYTES && requests.hasChecksums();

export class PartUpload {
  #job;
  #slices = [];
  #noteName;
  #upload; // {id, path, parts}, with {checksum, etag} of each part that has arrived

  constructor(job) {
    this.#job = job;
    const length = Math.max(PART_BYTES, Math.ceil(job.file.size / PARTS_MAX));
    for (let start = 0; start < job.file.size; start += length) this.#slices.push(job.file.slice(start, start + length));
  }

  /** Send the missing parts, and make the file current. `attempt` runs each request. */
  async send(attempt, signal, onProgress) {
    const { path, file } = this.#job;
    this.#noteName = `${NOTE}${file.size} ${path}`; // without the date, which a picker may change
    this.#upload ??= stored(this.#noteName);
    try {
      await this.#continue(attempt, signal, onProgress);
    } catch (error) {
      if (error.status !== GONE) throw error;
      await this.discard();
      await this.#continue(attempt, signal, onProgress);
    }
    this.#forget();
  }

  /** Remove the parts from the drive. This waits only for the first attempt; the cluster removes leftovers after a week. */
  async discard() {
    const upload = this.#upload;
    if (!upload) return;
    this.#forget();
    await new Promise((resolve) => persistently(() => requests.cancel(upload), undefined, resolve).then(resolve, resolve));
  }

  async #continue(attempt, signal, onProgress) {
    this.#upload ??= { ...(await attempt(() => requests.begin(this.#job, signal))), parts: [] };
    const upload = this.#upload;
    let sent = 0;
    for (const [at, slice] of this.#slices.entries()) {
      const checksum = await requests.checksumOf(slice, signal);
      if (upload.parts[at]?.checksum !== checksum) {
        this.#note();
        const etag = await attempt(() => requests.sendPart(upload, at + 1, slice, signal, (bytes) => onProgress(sent + bytes)));
        upload.parts[at] = { checksum, etag };
      }
      sent += slice.size;
      onProgress(sent);
    }
    await this.#checkUnchanged(signal);
    await attempt(() => requests.complete(upload, this.#job, signal));
  }

  /** Read the file again, because a browser notices a change at best by its date. */
  async #checkUnchanged(signal) {
    for (const [at, slice] of this.#slices.entries()) {
      if ((await requests.checksumOf(slice, signal)) !== this.#upload.parts[at].checksum) throw requests.sourceChanged();
    }
  }

  /** The last part is left out. Sending it after a reload shows whether the upload is still open. */
  #note() {
    const parts = this.#upload.parts.slice(0, this.#slices.length - 1);
    store(this.#noteName, { ...this.#upload, parts });
  }

  #forget() {
    this.#upload = undefined;
    forget(this.#noteName);
  }
}

/** Remove all notes, because they name files. */
export const forgetParts = () => forgetAll(NOTE);
