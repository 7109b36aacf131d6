// The panel with the progress of uploads and of folder deletions. It stays while pages change.

import { api, now } from "../lib/api.js";
import { ask, reporting } from "../lib/dialog.js";
import { h, name, patch } from "../lib/dom.js";
import { bytes, count, number } from "../lib/format.js";
import { currentRoute, reload } from "../lib/router.js";
import { button, progress, toast } from "../lib/ui.js";
import { chooseFiles } from "./files.js";
import { cancel, enqueue, forgetDone, isUploading, loadInterrupted, uploadEvents, uploads } from "./uploads.js";

/** Of each kind. A folder may have thousands of files. */
const SHOWN = 5;
const SPEED_WINDOW_MS = 10000;
/** How long a success stays. Anything that needs the user stays until it is dismissed. */
const SUCCESS_MS = 6000;

const panel = h("section.tray", { "aria-label": "Transfers", hidden: true });
/** The buckets whose listing is out of date. */
const changedBuckets = new Set();
let [jobs, jobTimer, drawTimer, successTimer, readings] = [[], null, null, null, []];

export function tray() {
  loadInterrupted();
  uploadEvents.addEventListener("change", () => drawTimer ??= setTimeout(draw, 200));
  uploadEvents.addEventListener("stored", ({ detail }) => changedBuckets.add(detail.bucket));
  watchJobs();
  return panel;
}

function isRunning(job) {
  return job.stage === "counting" || job.stage === "deleting";
}

/** Polls until no job runs. */
export async function watchJobs(started) {
  if (started?.id) jobs = [started, ...jobs];
  const before = jobs.filter(isRunning);
  jobs = await api("GET", "jobs").catch(() => jobs);
  for (const job of before) if (!jobs.some((it) => it.id === job.id && isRunning(it))) changedBuckets.add(job.bucket);
  clearTimeout(jobTimer);
  if (jobs.some(isRunning)) jobTimer = setTimeout(watchJobs, 1000);
  draw();
}

function draw() {
  drawTimer = null;
  patch(
    panel,
    uploadRows([...uploads.values()]),
    jobs.filter((it, index) => index < SHOWN || isRunning(it)).map(jobRow),
  );
  panel.hidden = !panel.firstChild;
  clearTimeout(successTimer);
  if (isUploading()) return;
  successTimer = setTimeout(dismissSuccesses, SUCCESS_MS);
  const { page, params } = currentRoute();
  if (page === "browse" && changedBuckets.has(params.bucket)) reload();
  changedBuckets.clear();
}

async function dismissSuccesses() {
  const states = new Set([...uploads.values()].map((it) => it.state));
  if (states.has("done") && !isUploading() && !states.has("exists") && !states.has("failed")) forgetDone();
  const complete = jobs.filter((it) => it.stage === "done" && !it.kept && !it.refused);
  const ended = await Promise.allSettled(complete.map(endJob));
  if (ended.some((it) => it.status === "fulfilled")) watchJobs();
}

function endJob({ id }) {
  return api("DELETE", "jobs", { query: { id } });
}

function row(title, detail, ...actions) {
  return h("div.tray-row", h("div", h("div.tray-title", title), detail), h("div.actions", actions));
}

function closer(label, onclick) {
  return button("", onclick, { look: "quiet", symbol: "close", label });
}

function uploadRows(items) {
  const having = (...states) => items.filter((it) => states.includes(it.state));
  const [active, done] = [having("queued", "sending"), having("done")];
  if (!active.length) readings = [];
  return [
    active.length > 0
      ? row(
        `Uploading ${count(active.length, "file")}`,
        overall([...active, ...done]),
        button("Cancel", () => active.forEach(cancel)),
      )
      : done.length > 0 && row(`Uploaded ${count(done.length, "file")}`, null, closer("Dismiss uploads", forgetDone)),
    conflicts(having("exists")),
    failures(having("failed")),
    having("interrupted").slice(0, SHOWN).map(interrupted),
  ];
}

function overall(items) {
  const sum = (field) => items.reduce((total, it) => total + it[field], 0);
  const [done, total, at] = [sum("sent"), sum("size"), Date.now()];
  readings = [...readings.filter((it) => it.at > at - SPEED_WINDOW_MS), { at, done }];
  const perSecond = (done - readings[0].done) / (at - readings[0].at) * 1000;
  return progress({ done, total, unit: "bytes", eta_seconds: perSecond > 0 && (total - done) / perSecond });
}

function listed(items, describe = () => null) {
  const lines = items.slice(0, SHOWN).map((it) => h("small.muted", name(it.key), describe(it)));
  return h("div.lines", lines, items.length > SHOWN && h("small.muted", `and ${number(items.length - SHOWN)} more`));
}

function conflicts(items) {
  return items.length > 0 && row(
    items.length === 1 ? "An object with this name exists" : `${number(items.length)} objects with these names exist`,
    [listed(items), h("small", "Replacing destroys the stored content, unless the bucket keeps old versions.")],
    button("Skip", () => items.forEach(cancel)),
    button("Replace", () => items.forEach((it) => enqueue({ ...it, replaces: true })), { look: "danger" }),
  );
}

function failures(items) {
  return items.length > 0 && row(
    h("span.critical", `${count(items.length, "upload")} failed`),
    listed(items, (it) => `: ${it.error.message}`),
    button("Discard", () => items.forEach(cancel)),
    button("Retry", () => items.forEach(enqueue), { look: "primary" }),
  );
}

function interrupted(item) {
  const resume = ([{ file }]) => {
    if (file.size === item.size) enqueue({ ...item, file });
    else toast(`That is another file: the interrupted one has ${number(item.size)} bytes.`);
  };
  return row(
    name(item.key),
    h("small.muted", `This upload of ${bytes(item.size)} was interrupted. Choose the file again to send the rest.`),
    button("Discard", () => cancel(item)),
    button("Resume", () => chooseFiles({}, resume), { look: "primary" }),
  );
}

function jobRow(job) {
  const folder = name(`${job.bucket}/${job.prefix}`);
  const end = () => endJob(job);
  if (!isRunning(job)) {
    // The last deletes of a gateway that died are not counted.
    const isCountShort = job.deleted + job.kept + job.refused < job.total;
    const notes = [
      job.kept > 0 && `${count(job.kept, "object")} written meanwhile stayed.`,
      job.refused > 0 && `${count(job.refused, "object")} could not be deleted.`,
    ];
    return row(
      [
        job.stage === "stopped" ? "Stopped after deleting at least " : isCountShort ? "Deleted at least " : "Deleted ",
        count(job.deleted, "object"),
        " in ",
        folder,
      ],
      [h("small.muted", notes.filter(Boolean).join(" ")), job.error && h("small.critical", " ", name(job.error))],
      closer("Dismiss deletion", reporting(() => end().then(watchJobs))),
    );
  }
  const done = job.deleted + job.kept + job.refused;
  const total = Math.max(done, job.total);
  const eta_seconds = done > 0 && (total - done) * (now() - job.started_ms) / done / 1000;
  const stop = () =>
    ask({
      title: "Stop deleting",
      text: "Objects that are already deleted stay deleted.",
      submit: "Stop",
      run: end,
      then: watchJobs,
    });
  return row(
    ["Deleting ", folder],
    job.stage === "counting"
      ? h("small.muted", `Counting: ${count(job.total, "object")}`)
      : progress({ done, total, unit: "objects", eta_seconds }),
    button("Stop", stop),
  );
}
