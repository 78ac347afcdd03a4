// Start uploads, and show their progress and failures in the panel below the listing.

import { ask, clearNotice, notify, report } from "./dialogs.js";
import { byId, icon, iconButton, make, setText } from "./elements.js";
import { kindOf } from "./kinds.js";
import { planUploads } from "./upload_plan.js";
import { UploadQueue } from "./upload_queue.js";
import { persistently, retryNow } from "./upload_retries.js";
import { counted, durationText, printable, sizeText } from "./wording.js";

const SHOWN_JOBS = 50;
const CONTINUES = "The upload will continue by itself.";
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
let planning = new AbortController();

export async function startUploads(folder, sources) {
  queue.add(await plan(folder, sources));
}

/** Return the jobs for `sources`, or none after a failure. */
async function plan(folder, sources) {
  const { signal } = planning;
  const show = (obstacle) => (obstacle ? notify(`${obstacle.message} ${CONTINUES}`, { problem: true }) : clearNotice());
  const showComparison = (left) =>
    (left && !signal.aborted ? notify(`Comparing ${counted(left, "file")} with what is already here…`, { lasting: true }) : clearNotice());
  try {
    return await planUploads(folder, await sources, (request) => persistently(request, signal, show), showComparison);
  } catch (error) {
    if (!signal.aborted) report(error);
    return [];
  }
}

/** Repeat failed jobs. If another file has taken the place of one, the user decides about that file first. */
async function retry(jobs) {
  queue.retry(jobs.filter((job) => !job.error.isConflict));
  const conflicts = jobs.filter((job) => job.error?.isConflict);
  for (const folder of new Set(conflicts.map((job) => job.folder))) {
    const old = conflicts.filter((job) => job.folder === folder);
    const planned = await plan(folder, old.map(({ path, file }) => ({ path: path.slice(folder.length), file })));
    if (planned.length) queue.replace(old, planned);
  }
}

/** End all uploads, including those that are still being planned. */
export function endUploads() {
  planning.abort();
  planning = new AbortController();
  return queue.remove(queue.jobs);
}

/** Empty the queue, after asking if that ends uploads. Return whether it is empty. */
export async function stopUploads() {
  const answers = [{ label: "Stop", style: "danger", value: true }];
  const text = make("p", {}, "The files that have arrived stay. The others are not uploaded.");
  if (queue.isBusy && !(await ask("Stop uploading?", [text], answers, "Continue"))) return false;
  await endUploads();
  return true;
}

function draw() {
  drawTimer = undefined;
  const inState = { failed: [], sending: [], waiting: [], done: [], skipped: [] };
  let [sent, total] = [0, 0];
  for (const job of queue.jobs) {
    inState[job.state].push(job);
    if (job.state !== "failed" && job.state !== "skipped") [sent, total] = [sent + job.sent, total + job.size];
  }
  const { failed, sending, waiting, done, skipped } = inState;
  const count = queue.jobs.length - skipped.length;
  const noun = queue.jobs.every((job) => job.file) ? "file" : "item"; // an empty folder is a job too
  const isBusy = sending.length > 0;
  const failures = failed.length ? `${counted(failed.length, noun)} not uploaded` : "";
  const doneOf = `${done.length.toLocaleString()} of ${count.toLocaleString()} done`;
  const equal = skipped.length ? `${counted(skipped.length, "file")} already here` : "";
  const outcome = count ? `${counted(done.length, noun)} uploaded` : "Nothing to upload";
  const obstacle = sending.find((job) => job.obstacle)?.obstacle;
  panel.hidden = !queue.jobs.length;
  panel.className = isBusy ? "" : failed.length ? "failed" : "done";
  setText(byId("upload-state"), isBusy ? `Uploading ${counted(count, noun)}` : failures || outcome);
  // A reason that all failures share is given once.
  const reason = !isBusy && failed.every((job) => job.error.message === failed[0].error.message) && failed[0]?.error.message;
  const pace = timeLeft(sent, total) || `${sizeText(sent)} of ${sizeText(total)}`;
  const details = isBusy
    ? [doneOf, equal, failures, obstacle ? `${obstacle.message} ${CONTINUES}` : pace]
    : [done.length && (failures ? doneOf : sizeText(total)), equal, reason];
  setText(byId("upload-detail"), details.filter(Boolean).join(" · "));
  if (!isBusy) samples = [];
  progress.hidden = !isBusy;
  progress.value = (sent + done.length) / (total + count - failed.length) || 0;
  retryAll.hidden = !failed.length;
  close.setAttribute("aria-label", (close.title = isBusy ? "Stop uploading" : "Close"));
  list.hidden = !(unfolded ?? (failed.length > 0 || (isBusy && innerWidth > 700)));
  fold.setAttribute("aria-expanded", !list.hidden);
  drawJobs(list.hidden ? [] : [failed, sending, waiting, done, skipped].flatMap((jobs) => jobs.slice(0, SHOWN_JOBS)).slice(0, SHOWN_JOBS), reason);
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
    const texts = { failed, sending, waiting: "Waiting", done: sizeText(job.size), skipped: "Skipped: same content" };
    setText(row.querySelector("small"), texts[job.obstacle ? "waiting" : job.state]);
  });
}

function makeRow(job) {
  const name = printable(job.path.slice(job.folder.length));
  return make("li", { class: job.state },
    icon({ failed: "warning", done: "select" }[job.state] ?? kindOf(job.path)),
    make("div", { class: "lines" }, make("span", {}, name), make("small")),
    !["done", "skipped"].includes(job.state) && iconButton({ label: `Do not upload ${name}`, icon: "close", run: () => queue.remove([job]) }));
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
close.onclick = () => (queue.isBusy ? stopUploads() : queue.remove(queue.jobs));
fold.onclick = () => {
  unfolded = list.hidden;
  draw();
};
addEventListener("online", retryNow);
document.addEventListener("visibilitychange", () => {
  keepAwake();
  if (!document.hidden) retryNow();
});
addEventListener("beforeunload", (event) => {
  if (queue.isBusy) event.preventDefault();
});
