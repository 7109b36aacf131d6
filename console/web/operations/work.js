// Background workers and re-encodes: their progress, throttle and pause.

import { admin, may } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, button, card, commands, empty, header, live, progress, prose, table } from "../lib/ui.js";
import { regions } from "./replication.js";

const PAGE = 100;
const TONES = { failing: "critical", paused: "warning", busy: "info" };
const RANKS = ["failing", "paused", "busy"];
const ONLY_FOR_REGIONS = ["safe-points", "fallbacks"];

export function workPage({ all }) {
  const tab = (text, own) => h("a", { href: href("work", { all: own }), "aria-current": own === all && "true" }, text);
  const load = () => Promise.all([loadWorkers(), may("ListReencodes") && admin("GET", "reencodes")]);
  const box = live(3, load, ([workers, { reencodes = [] }]) => [
    reencodeCard(reencodes.filter((it) => ["running", "paused"].includes(it.state)), box.refresh),
    all ? workerTable(workers, box.refresh) : activeWorkers(workers, box.refresh),
  ]);
  return [
    header(
      "Background work",
      "Workers repair, check and clean up while the store is in use.",
      h("nav.segments", { "aria-label": "Workers" }, tab("Active"), tab("All workers", "1")),
    ),
    box,
    commands({ "Workers": holdfast("worker", "list") }),
  ];
}

async function loadWorkers() {
  const [{ workers }, names] = await Promise.all([admin("GET", "workers"), regions()]);
  const isUnused = (it) => names?.length === 1 && ONLY_FOR_REGIONS.includes(it.name);
  return workers.filter((it) => !isUnused(it) || ["failing", "paused"].includes(it.state));
}

function activeWorkers(workers, then) {
  const isActive = (it) =>
    !["idle", "standby"].includes(it.state) || it.last_error || it.progress?.done < it.progress?.total;
  const active = workers.filter(isActive);
  const elsewhere = workers.filter((it) => it.state === "standby").length;
  return [
    active.length ? workerTable(active, then) : empty(
      "work",
      `All workers${elsewhere ? " of this process" : ""} are idle`,
      "A worker appears here while it runs, fails or is paused.",
    ),
    elsewhere > 0 &&
    h("small.muted", `Not shown: ${count(elsewhere, "worker")} that other processes run. “All workers” names them.`),
  ];
}

/** One row for each name: there is a scrub for each drive, and orders go to all of them. */
function workerTable(workers, then) {
  const rank = (it) => (RANKS.indexOf(it.state) + 1) || RANKS.length + 1;
  const rows = [...Map.groupBy(workers, (it) => it.name).values()].map((group) => {
    const [first] = group.toSorted((a, b) => rank(a) - rank(b));
    return { ...first, others: group.length - 1 };
  });
  const doing = (it) => [
    h(
      "div",
      it.state === "standby" && it.lease
        ? `Runs in ${it.lease.holder}`
        : [it.subject && [name(it.subject), ": "], it.doing],
    ),
    it.others > 0 && h("small.muted", `and ${it.others} more of this kind`),
    it.progress?.total > 0 && progress(it.progress),
    it.last_error && h("small.critical", prose(it.last_error)),
  ];
  rows.sort((a, b) => a.name.localeCompare(b.name));
  const list = table([
    ["Worker", (it) => h("strong", it.name), "end"],
    ["State", (it) => badge(it.state, TONES[it.state])],
    ["Activity", doing, "main"],
    ["Throttle", (it) => `${it.pace_percent} %`, "number"],
    ["", (it) => h("div.actions", orders(it, then)), "end"],
  ], rows);
  list.classList.add("stacked");
  return list;
}

function orders(worker, then) {
  const order = (verb, text, dialog) =>
    button(text, () =>
      ask({
        title: `${text}: ${worker.name}`,
        submit: text,
        command: ({ percent }) =>
          holdfast("worker", verb, worker.name, ...verb === "pace" ? [percent || "default"] : []),
        run: ({ percent }) =>
          admin("POST", `workers/${worker.name}/${verb}`, {
            body: verb === "pace" ? { percent: Number(percent) || null } : undefined,
          }),
        then,
        ...dialog,
      }), { look: "quiet", label: `${text} ${worker.name}` });
  const percent = {
    name: "percent",
    label: "Share of the time that it may work, in percent; empty for the default",
    type: "number",
    min: 1,
    max: 100,
    value: worker.pace_percent,
  };
  return [
    may("RunWorker") && order("run", "Run now", { text: "Starts a pass without waiting for its turn." }),
    may("SetWorkerPace") && order("pace", "Throttle", { fields: [percent] }),
    worker.state === "paused" ? may("ResumeWorker") && order("resume", "Resume") : may("PauseWorker") &&
      order("pause", "Pause", { text: "Its work waits until you resume it, also across restarts." }),
  ];
}

function reencodeCard(jobs, then) {
  const order = (job, verb, text) =>
    may(`${text}Reencode`) && button(text, () =>
      ask({
        title: `${text} the re-encode of ${job.bucket}`,
        text: "Objects stay readable in either layout.",
        submit: `${text} re-encode`,
        command: () => holdfast("bucket", "reencode", job.bucket, verb),
        run: () => admin("POST", `buckets/${job.bucket}/reencode/${verb}`),
        then,
      }), { look: "quiet" });
  const state = (
    it,
  ) => [
    progress({ done: it.done.bytes, total: it.planned_in_all.bytes, unit: "bytes", eta_seconds: it.eta_seconds }),
    h("small.muted", it.waiting_for),
  ];
  const actions = (it) =>
    h(
      "div.actions",
      it.state === "paused" ? order(it, "resume", "Resume") : order(it, "pause", "Pause"),
      order(it, "cancel", "Cancel"),
    );
  const columns = [["Bucket", (it) => name(it.bucket)], ["State", (it) => badge(it.state, TONES[it.state] ?? "info")], [
    "Progress",
    state,
    "main",
  ], ["", actions, "end"]];
  return h(
    "div",
    { hidden: !jobs.length },
    jobs.length > 0 && card("Re-encodes", null, table(columns, jobs.slice(0, PAGE))),
  );
}
