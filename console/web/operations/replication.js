// How far the other regions are behind, and which objects they lack.

import { admin, may } from "../lib/api.js";
import { chart } from "../lib/chart.js";
import { holdfast } from "../lib/commands.js";
import { h, name } from "../lib/dom.js";
import { bytes, count, date, duration, number } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, card, commands, empty, header, live, notice, objectLink, pager, prose, table } from "../lib/ui.js";
import { pins, safePoints } from "./safe_points.js";

const PAGE = 100;
/** A worker reads the lag every 30 s, and less often if that is slow. */
const MAX_GAP_MS = 90000;

function lagSeconds(lag, view) {
  return Math.max(0, view.as_of_ms - lag.complete_until_ms) / 1000;
}

async function loadBacklog(minutes) {
  const view = await admin("GET", "replication", { query: { limit: PAGE, minutes } });
  const latest = { at_ms: view.as_of_ms, largest_lag_ms: view.totals.largest_lag_ms };
  return { ...view, minutes, readings: [...view.lag_history ?? [], latest] };
}

function plot({ minutes, readings, as_of_ms: to }) {
  const points = readings.map((it) => [it.at_ms, it.largest_lag_ms === null ? null : it.largest_lag_ms / 1000]);
  const series = [{ label: "Largest", tone: "info", points }];
  return chart({
    title: "Replication lag",
    series,
    from: to - minutes * 60000,
    to,
    stepMs: MAX_GAP_MS,
    format: duration,
    least: 10,
  });
}

let regionNames;

/** `null` if the user may not list them. */
export function regions() {
  if (!may("ListRegions")) return null;
  return regionNames ??= admin("GET", "regions").then(
    (view) => view.regions.map((it) => it.name),
    () => regionNames = null,
  );
}

/** Nothing if there is only one region, or no reading. */
export async function lagChart(minutes) {
  if (!may("GetReplication") || (await regions())?.length === 1) return null;
  return loadBacklog(minutes).then(plot, () => null);
}

export async function replicationPage(params) {
  regionNames = null;
  if ((await regions())?.length === 1) {
    return [
      header("Replication"),
      empty(
        "replication",
        "This store has one region",
        prose(
          "in a cluster, add another with `holdfast admin region add NAME`, and name it in a storage policy. Its backlog then appears here.",
        ),
      ),
    ];
  }
  const load = async () => {
    const view = await loadBacklog(60);
    const region = params.region ?? view.owed[0]?.region;
    const query = { region, after: params.after, limit: PAGE };
    return {
      view,
      region,
      pending: region && may("ListPendingVersions") && await admin("GET", "replication/pending", { query }),
    };
  };
  return [
    header("Replication", "An object that a region still lacks is at risk if the region that has it is lost."),
    live(
      5,
      load,
      (
        { view, region, pending },
      ) => [
        warnings(view),
        card("Backlog", null, plot(view), backlog(view)),
        safePoints(view),
        pins(view),
        pending && atRisk({ ...params, region }, pending),
      ],
    ),
    commands({
      "Backlog": holdfast("replication", "status"),
      "Objects that a region lacks": holdfast("replication", "pending", params.region ?? "REGION"),
      "Continue from a safe point": holdfast("fork", "create", "BUCKET", "@REGION", "NEW-BUCKET"),
    }),
  ];
}

function unreadable(found) {
  const amount = `${found.is_partial ? "At least " : ""}${count(found.objects, "object")}, ${bytes(found.bytes)}`;
  return notice(
    "critical",
    `${amount}, ${found.objects === 1 ? "is" : "are"} unreadable`,
    `Too few fragments are reachable in ${found.regions.join(", ")}.`,
  );
}

function warnings(view) {
  const buckets = (names, total) =>
    names.slice(0, 10).join(", ") + (total > 10 ? ` and ${number(total - 10)} more` : "");
  return h(
    "div.stack",
    view.unreadable?.objects > 0 && unreadable(view.unreadable),
    !view.owed.length && !view.unsearched.length && !view.unreadable?.objects &&
      notice(
        "good",
        "No replication backlog",
        `Every write before ${date(view.as_of_ms)} is in all the regions that it should be in.`,
      ),
    view.lost_versions > 0 &&
      notice(
        "critical",
        `${count(view.lost_versions, "object version")}${
          view.lost_versions >= 10000 ? " or more" : ""
        } lost with a region`,
        prose("list them with `holdfast admin replication lost`."),
      ),
    (view.loss_points ?? []).map((it) =>
      notice(
        "info",
        `Snapshot ${it.snapshot} keeps ${it.bucket} as it was at ${date(it.taken_ms)}`,
        prose("recover with `holdfast admin replication restore`, then delete it."),
      )
    ),
    view.unsearched.length > 0 &&
      notice(
        "info",
        "The backlog may be larger than shown",
        `Still being checked: ${
          buckets([...new Set(view.unsearched.map((it) => it.bucket))], view.totals.unsearched_buckets)
        }.`,
      ),
    Object.entries(view.going_on_without).map(([region, names]) =>
      notice("warning", `Writes continue without ${region}`, buckets(names, view.totals.going_on_without[region]))
    ),
  );
}

function backlog(view) {
  if (!view.owed.length) return null;
  const lag = (it) => [
    it.backfill
      ? progress({
        done: it.backfill.copied_bytes,
        total: it.backfill.total_bytes,
        unit: "bytes",
        eta_seconds: it.backfill.left_seconds,
      })
      : it.complete_until_ms === null
      ? "Unknown"
      : duration(lagSeconds(it, view)),
    it.overdue_since_ms && badge("Objective missed", "critical"),
  ];
  const about = (it) => it.is_estimate ? "about " : "";
  return [
    table([
      ["Bucket", (it) => name(it.bucket), "main"],
      ["Region", (it) => h("a", { href: href("replication", { region: it.region }) }, it.region)],
      ["Objects or parts", (it) => about(it) + number(it.blobs), "number wide"],
      ["Size", (it) => about(it) + bytes(it.bytes), "number"],
      ["Lag", lag, "number"],
    ], view.owed),
    view.totals.owed > PAGE &&
    h("small.muted", `The first ${PAGE} of ${number(view.totals.owed)}: missed objectives, then the largest lags.`),
  ];
}

function atRisk(params, { versions, next }) {
  const columns = [["Object", objectLink, "main"], ["Size", (it) => bytes(it.size), "number"], [
    "Waiting since",
    (it) => date(it.since_ms),
    "wide",
  ]];
  return card(
    `Objects that ${params.region} lacks`,
    null,
    versions.length ? table(columns, versions) : h("p.muted", "None."),
    pager("replication", params, next && { after: next }),
  );
}
