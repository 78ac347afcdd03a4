// Start uploads, and show their progress and failures in the panel below the listing.

import { ask, notify, report } from "./dialogs.js";
import { byId, icon, iconButton, make, setText } from "./elements.js";
import { kindOf } from "./kinds.js";
import { planUploads } from "./upload_plan.js";
import { UploadQueue } from "./upload_queue.js";
import { counted, durationText, printable, sizeText } from "./wording.js";

const SHOWN_JOBS = 50;
const DRAW_MS = 200;
const SPEED_WINDOW_MS = 8000;
const [panel, list, progress, retryAll, fold, close] =
  ["uploads", "upload-jobs", "upload-progress", "upload-retry", "upload-fold", "upload-close"].map(byId);

export const queue = new UploadQueue();
let rows = new Map();
let samples = [];
let drawTimer;
let unfolded; // undefined until the user chooses
let wakeLock;

export async function startUploads(folder, sources) {
  try {
    queue.add(await planUploads(folder, await sources));
  } catch (error) {
    const again = error.isTemporary && { label: "Retry", run: () => startUploads(folder, sources) };
    notify(error.message, { problem: true, command: again });
  }
}

/** Repeat failed jobs. If another file has taken the place of one, the user decides about that file first. */
async function retry(jobs) {
  queue.retry(jobs.filter((job) => !job.error.isConflict));
  const conflicts = jobs.filter((job) => job.error?.isConflict);
  for (const folder of new Set(conflicts.map((job) => job.folder))) {
    const old = conflicts.filter((job) => job.folder === folder);
    const planned = await planUploads(folder, old.map(({ path, file }) => ({ path: path.slice(folder.length), file }))).catch(report);
    if (!planned?.length) continue;
    queue.remove(old);
    queue.add(planned);
  }
}

/** Continue the uploads that a lost connection or login has ended. */
export const resumeUploads = () => queue.retry(queue.failed.filter((job) => job.error.isTemporary));

/** Empty the queue, after asking if that ends uploads. Return whether it is empty. */
export async function stopUploads() {
  const answers = [{ label: "Stop", style: "danger", value: true }];
  const text = make("p", {}, "The files that have arrived stay. The others are not uploaded.");
  if (queue.isBusy && !(await ask("Stop uploading?", [text], answers, "Continue"))) return false;
  queue.remove(queue.jobs);
  return true;
}

function draw() {
  drawTimer = undefined;
  const inState = { failed: [], sending: [], waiting: [], done: [] };
  let [sent, total] = [0, 0];
  for (const job of queue.jobs) {
    inState[job.state].push(job);
    if (job.state !== "failed") [sent, total] = [sent + job.sent, total + job.size];
  }
  const { failed, sending, waiting, done } = inState;
  const isBusy = sending.length > 0;
  const failures = failed.length ? `${counted(failed.length, "file")} not uploaded` : "";
  const doneOf = `${done.length.toLocaleString()} of ${queue.jobs.length.toLocaleString()} done`;
  panel.hidden = !queue.jobs.length;
  panel.className = isBusy ? "" : failed.length ? "failed" : "done";
  setText(byId("upload-state"), isBusy ? `Uploading ${counted(queue.jobs.length, "file")}` : failures || `${counted(done.length, "file")} uploaded`);
  // A reason that all failures share is given once.
  const reason = !isBusy && failed.every((job) => job.error.message === failed[0].error.message) && failed[0]?.error.message;
  const details = isBusy
    ? [doneOf, failures, timeLeft(sent, total) || `${sizeText(sent)} of ${sizeText(total)}`]
    : [failures ? done.length && doneOf : sizeText(total), reason];
  setText(byId("upload-detail"), details.filter(Boolean).join(" · "));
  if (!isBusy) samples = [];
  progress.hidden = !isBusy;
  progress.value = (sent + done.length) / (total + queue.jobs.length - failed.length) || 0;
  retryAll.hidden = !failed.length;
  close.setAttribute("aria-label", (close.title = isBusy ? "Stop uploading" : "Close"));
  list.hidden = !(unfolded ?? (failed.length > 0 || (isBusy && innerWidth > 700)));
  fold.setAttribute("aria-expanded", !list.hidden);
  drawJobs(list.hidden ? [] : [failed, sending, waiting, done].flatMap((jobs) => jobs.slice(0, SHOWN_JOBS)).slice(0, SHOWN_JOBS), reason);
}

function timeLeft(sent, total) {
  const now = performance.now();
  samples = [...samples.filter((sample) => now - sample.time < SPEED_WINDOW_MS && sample.sent <= sent), { time: now, sent }];
  const seconds = (now - samples[0].time) / 1000;
  const speed = (sent - samples[0].sent) / seconds;
  return seconds > 2 && speed > 0 && sent < total ? `about ${durationText((total - sent) / speed)} left` : "";
}

/** Update the rows in place, so that their buttons keep the focus. */
function drawJobs(jobs, sharedReason) {
  const old = rows;
  rows = new Map(jobs.map((job) => [job, old.get(job)?.className === job.state ? old.get(job) : makeRow(job)]));
  for (const [job, row] of old) if (rows.get(job) !== row) row.remove();
  jobs.forEach((job, at) => {
    const row = rows.get(job);
    if (list.children[at] !== row) list.insertBefore(row, list.children[at] ?? null);
    const sending = job.sent < job.size ? `${sizeText(job.sent)} of ${sizeText(job.size)}` : "Saving…";
    const failed = sharedReason ? "Not uploaded" : job.error?.message;
    setText(row.querySelector("small"), { failed, sending, waiting: "Waiting", done: sizeText(job.size) }[job.state]);
  });
}

function makeRow(job) {
  const name = printable(job.path.slice(job.folder.length));
  return make("li", { class: job.state },
    icon({ failed: "warning", done: "select" }[job.state] ?? kindOf(job.path)),
    make("div", { class: "lines" }, make("span", {}, name), make("small")),
    job.state !== "done" && iconButton({ label: `Do not upload ${name}`, icon: "close", run: () => queue.remove([job]) }));
}

/** Keep the screen on during uploads, because a phone that locks itself suspends them. */
function keepAwake() {
  if (queue.isBusy && !document.hidden) {
    wakeLock ??= navigator.wakeLock?.request("screen").catch(() => undefined);
  } else {
    wakeLock?.then((lock) => lock?.release());
    wakeLock = undefined;
  }
}

queue.addEventListener("change", () => {
  keepAwake();
  drawTimer ??= setTimeout(draw, panel.hidden ? 0 : DRAW_MS);
});
retryAll.onclick = () => retry(queue.failed);
close.onclick = stopUploads;
fold.onclick = () => {
  unfolded = list.hidden;
  draw();
};
addEventListener("online", resumeUploads);
document.addEventListener("visibilitychange", () => (document.hidden ? keepAwake() : resumeUploads()));
addEventListener("beforeunload", (event) => {
  if (queue.isBusy) event.preventDefault();
});
