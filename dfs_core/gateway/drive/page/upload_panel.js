// Show the state of the uploads in the panel below the listing.

import { byId, icon, iconButton, make, setText } from "./elements.js";
import { kindOf } from "./kinds.js";
import { isFolder } from "./paths.js";
import { canRetry, uploadStates } from "./upload_states.js";
import { dismissUploads, dropUpload, keepAwake, retryUploads, stopUploads } from "./uploads.js";
import { counted, durationText, printable, sizeText } from "./wording.js";

const SHOWN_JOBS = 50;
const CONTINUES = "The upload will continue by itself.";
const DRAW_MS = 200;
const SPEED_WINDOW_MS = 8000;
const [panel, list, progress, retryAll, fold, close] =
  ["uploads", "upload-jobs", "upload-progress", "upload-retry", "upload-fold", "upload-close"].map(byId);
const more = make("li", { class: "quiet" });

let rows = new Map();
let samples = [];
let drawTimer;
let unfolded; // undefined until the user chooses

function draw() {
  drawTimer = undefined;
  const { jobs, unnamed, isBusy } = uploadStates;
  const inState = { failed: [], unknown: [], sending: [], waiting: [], planning: [], done: [], skipped: [] }; // in the order of the rows
  let [sent, total] = [0, 0];
  for (const job of jobs) {
    inState[job.state].push(job);
    if (!["failed", "unknown", "skipped"].includes(job.state)) [sent, total] = [sent + job.sent, total + job.size];
  }
  const { failed, unknown, done, skipped } = inState;
  const count = jobs.length + unnamed - skipped.length;
  const noun = nounFor(jobs);
  const failures = unstoredText(jobs, unnamed);
  const doneOf = `${done.length.toLocaleString()} of ${count.toLocaleString()} done`;
  const outcome = count ? `${counted(done.length, noun)} uploaded` : "Nothing to upload";
  const reason = commonestReason(failed);
  const advice = !failed.every(canRetry) && "Choose the same files again."; // a reload has put them out of reach
  const details = isBusy
    ? [doneOf, ...skippedTexts(skipped), failures, reason, activity(jobs, sent, total)]
    : [done.length && (failures ? doneOf : sizeText(total)), ...skippedTexts(skipped), reason, advice];
  panel.hidden = !jobs.length;
  panel.className = isBusy ? "" : failures ? "failed" : "done";
  setText(byId("upload-state"), isBusy ? `Uploading ${counted(count, noun)}` : failures || outcome);
  setText(byId("upload-detail"), details.filter(Boolean).join(" · "));
  if (!isBusy) samples = [];
  progress.hidden = !isBusy;
  progress.value = (sent + done.length) / (total + count - failed.length - unknown.length) || 0;
  retryAll.hidden = !jobs.some(canRetry);
  close.setAttribute("aria-label", (close.title = isBusy ? "Stop uploading" : "Close"));
  close.onclick = isBusy ? stopUploads : () => uploadStates.isBusy || dismissUploads();
  list.hidden = !(unfolded ?? (Boolean(failures) || (isBusy && innerWidth > 700)));
  fold.setAttribute("aria-expanded", !list.hidden);
  const shown = list.hidden ? [] : Object.values(inState).flatMap((some) => some.slice(0, SHOWN_JOBS)).slice(0, SHOWN_JOBS);
  drawJobs(shown, reason);
  drawRest(shown, jobs.length + unnamed, failed.length + unknown.length + unnamed);
  keepAwake();
}

const nounFor = (jobs) => (jobs.some((job) => isFolder(job.path)) ? "item" : "file");

/** Return the numbers of the files that are not stored, without their names. */
export function unstoredText(jobs, unnamed) {
  const [failed, unknown] = ["failed", "unknown"].map((state) => jobs.filter((job) => job.state === state).length);
  return [
    failed + unnamed && `${counted(failed + unnamed, nounFor(jobs))} not uploaded`,
    unknown && `${counted(unknown, nounFor(jobs))} perhaps not uploaded`,
  ].filter(Boolean).join(", ");
}

/** Return the reason that most failures share. The summary gives it once, and their rows leave it out. */
function commonestReason(failed) {
  const counts = new Map();
  for (const { error } of failed) counts.set(error.message, (counts.get(error.message) ?? 0) + 1);
  const [reason, count] = [...counts].sort((a, b) => b[1] - a[1])[0] ?? [];
  return (counts.size === 1 || count > 1) && reason;
}

function skippedTexts(skipped) {
  const declined = skipped.filter((job) => job.reason.isDeclined).length;
  const equal = skipped.length - declined;
  return [equal && `${counted(equal, "file")} already here`, declined && `${counted(declined, "different file")} skipped`];
}

function activity(jobs, sent, total) {
  const planning = jobs.find((job) => job.state === "planning")?.planning;
  const obstacle = planning?.obstacle ?? jobs.find((job) => job.obstacle)?.obstacle;
  const uncompared = planning?.uncompared;
  if (obstacle) return `${obstacle.message} ${CONTINUES}`;
  if (uncompared) return `Comparing ${counted(uncompared, "file")} with what is already here…`;
  return timeLeft(sent, total) || `${sizeText(sent)} of ${sizeText(total)}`;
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
    setText(row.querySelector("small"), stateText(job, sharedReason));
  });
}

function drawRest(shown, total, unstored) {
  const hidden = total - shown.length;
  const hiddenUnstored = unstored - shown.length;
  if (!hidden) return more.remove();
  const rest = hiddenUnstored > 0 && hiddenUnstored < hidden ? `, of which ${hiddenUnstored.toLocaleString()} not uploaded` : "";
  setText(more, `and ${hidden.toLocaleString()} more${rest}`);
  if (list.lastChild !== more) list.append(more);
}

function stateText(job, sharedReason) {
  if (job.state === "failed") return job.error.message === sharedReason ? "Not uploaded" : job.error.message;
  if (job.state === "unknown") return "The drive has not confirmed it";
  if (job.state === "skipped") return `Skipped: ${job.reason.text}`;
  if (job.state === "done") return sizeText(job.size);
  if (job.state !== "sending" || job.obstacle) return "Waiting";
  return job.sent < job.size ? `${sizeText(job.sent)} of ${sizeText(job.size)}` : "Saving…";
}

function makeRow(job) {
  const name = printable(job.path.slice(job.folder.length));
  return make("li", { class: job.state },
    icon({ failed: "warning", unknown: "warning", done: "select" }[job.state] ?? kindOf(job.path)),
    make("div", { class: "lines" }, make("span", {}, name), make("small")),
    !["done", "skipped"].includes(job.state) && iconButton({ label: `Do not upload ${name}`, icon: "close", run: () => dropUpload(job) }));
}

export function startUploadPanel() {
  uploadStates.addEventListener("change", () => {
    if (uploadStates.jobs.length) drawTimer ??= setTimeout(draw, panel.hidden ? 0 : DRAW_MS);
    else draw(); // at once, or the next access key would glimpse the names
  });
  retryAll.onclick = retryUploads;
  fold.onclick = () => {
    unfolded = list.hidden;
    draw();
  };
}
