// The first page for someone on call: can it read and write, what is wrong, how full is it, how busy.

import { admin, may, now } from "../lib/api.js";
import { chart } from "../lib/chart.js";
import { holdfast } from "../lib/commands.js";
import { h, icon } from "../lib/dom.js";
import { bytes, count, date, duration, number, promiseText } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, bar, card, commands, facts, header, live, notice, prose, table, tile } from "../lib/ui.js";
import { lagChart } from "./replication.js";

const VERDICTS = {
  healthy: ["good", "Healthy"],
  warning: ["warning", "Needs attention"],
  critical: ["critical", "Critical"],
};
const SPANS = [["15", "15 min"], ["60", "1 h"], ["360", "6 h"]];

export function overviewPage({ minutes = "15" }) {
  const spans = SPANS.map(([value, text]) =>
    h("a", { href: href("overview", { minutes: value }), "aria-current": value === minutes && "true" }, text)
  );
  return [
    header("Overview", null, may("GetSpace") && h("a.button", { href: href("usage") }, "Where the space is")),
    live(5, briefStatus, (status) => [health(status), findings(status.findings), figures(status)]),
    may("GetTraffic") &&
    card(
      "Traffic",
      h("nav.segments", { "aria-label": "Time span" }, spans),
      live(10, () => loadCharts(minutes), charts),
    ),
    commands({ "Status": holdfast("status") }),
  ];
}

export function briefStatus(query) {
  return admin("GET", "status", { query: { brief: true, ...query } });
}

function health({ verdict, readiness, findings, region, version, regions, unreadable }) {
  const [tone, title] = VERDICTS[verdict] ?? ["info", "Unknown"];
  const able = (works, what, code) => {
    const partial = findings.find((it) => it.code === code && it.extent && it.subject.region === region);
    if (!works) return badge(`${what} fail`, "critical");
    return partial ? badge(`${what} fail ${partial.extent}`, "warning") : badge(`${what} work`, "good");
  };
  const reads = readiness.reads && unreadable?.objects > 0
    ? able(false, "Some reads")
    : able(readiness.reads, "Reads", "reads-failing");
  const summary = findings.length ? count(groups(findings).length, "finding") : "No findings";
  return h(
    `section.health.${tone}`,
    { "aria-label": "Health" },
    icon(tone),
    h(
      "div",
      h("h2", title),
      h("p.muted", `${summary} · ${regions.length > 1 ? "seen from " : ""}${region} · Holdfast ${version}`),
    ),
    h("div.actions", reads, able(readiness.writes, "Writes", "writes-failing")),
  );
}

/** Each likely cause, followed by the findings that are grouped under it. */
export function groups(findings) {
  const all = [];
  for (const it of findings) {
    if (it.grouped_under && all.length) all.at(-1).push(it);
    else all.push([it]);
  }
  return all;
}

export function groupNotice([first, ...others], link) {
  const consequence = ({ cause, risk }) => h("li", prose(cause), risk && h("div.muted", prose(risk)));
  const advice = facts(
    ["Risk", first.risk && prose(first.risk)],
    ["Next step", first.next_step && h("strong", prose(first.next_step))],
    ["Runbook", first.runbook && h("code", first.runbook)],
    ["Also", others.length > 0 && h("ul.consequences", others.map(consequence))],
  );
  const severity = others.some((it) => it.severity === "critical") ? "critical" : first.severity;
  return notice(severity, prose(first.cause), advice, link);
}

function findings(list) {
  const link = ({ folders, nodes }) =>
    (folders?.length || nodes?.length) && may("GetTopology") &&
    h("a", { href: href("topology") }, "Show in the topology");
  const notices = groups(list).map((it) => groupNotice(it, link(it[0].subject)));
  return h("section.stack", { "aria-label": "Findings", hidden: !list.length }, notices);
}

function figures(status) {
  const { capacity_bytes, free_bytes } = status.space;
  const share = 1 - free_bytes / capacity_bytes;
  const place = status.regions.length > 1 ? ` in ${status.region}` : "";
  const backup = status.last_backup_ms
    ? `Last metadata backup: ${date(status.last_backup_ms)}`
    : "No metadata backup yet";
  const room = [
    ["Storage policy", (it) => it.drive_class === "default" ? it.policy : `${it.policy} (${it.drive_class})`],
    ["Layout", (it) => it.layout],
    ["Still fits", (it) => bytes(it.bytes), "number"],
    ...status.room.some((it) => it.bytes_without_a_node !== null)
      ? [["If a node fails", (it) => bytes(it.bytes_without_a_node ?? 0), "number wide"]]
      : [],
  ];
  return [
    h(
      "div.tiles",
      tile(
        "Stored",
        bytes(status.objects.bytes),
        h("small.muted", `${count(status.objects.count, "object version")} in ${count(status.buckets, "bucket")}`),
      ),
      tile(
        "Free on the drives",
        bytes(free_bytes),
        bar(share, "Used space", fillTone(share)),
        h("small.muted", `of ${bytes(capacity_bytes)}${place}`),
      ),
      forecast(status.space_forecast, place),
      drivesTile(status, h("small.muted", backup)),
    ),
    ...status.promise ? [card(`Protection${place}`, null, h("p", promiseText(status.promise)))] : [],
    card(`Space for new objects${place}`, null, table(room, status.room)),
    ...status.restore_points?.length ? [restorePoints(status)] : [],
  ];
}

function restorePoints(status) {
  const columns = [
    ["Name", (it) => it.name],
    ["Cause", (it) => it.cause],
    ["Kept until", (it) => it.expires_ms ? date(it.expires_ms) : "At least 8 days after your choice"],
  ];
  const held = bytes(status.garbage.bytes + (status.old_copies?.bytes ?? 0));
  const text = "These automatic metadata backups are from just before the database lost rows. " +
    `They hold their own objects and about ${held} of deleted data. No space is freed until they end. ` +
    "`holdfast admin metadata restore-point` extends or releases them.";
  return card("Restore points", null, h("p", prose(text)), table(columns, status.restore_points));
}

function drivesTile({ regions, drive_count, promise }, detail) {
  const sum = (list, field) => number(list.reduce((all, it) => all + it.drive_count[field], 0));
  const online = (list) => `${sum(list, "online")} of ${sum(list, "total")}`;
  const byRegion = regions.map((it) => `${online([it])} in ${it.name}`).join(", ");
  if (promise?.shared_disks === 1 && regions.length <= 1 && drive_count.online === drive_count.total) {
    const folders = h("small.muted", `It has ${count(drive_count.total, "drive folder")}.`);
    return tile("Drives online", "1 disk", folders, detail);
  }
  return tile("Drives online", online(regions), regions.length > 1 && h("small.muted", byRegion), detail);
}

export function fillTone(share) {
  return share > 0.95 ? "critical" : share > 0.85 ? "warning" : "good";
}

function forecast(estimate, place) {
  if (!estimate) {
    return tile("Full in", "Measuring", h("small.muted", "An estimate needs ten minutes without a change of drives."));
  }
  const basis = `the last ${duration(estimate.measured_seconds)}${place}`;
  return estimate.full_in_seconds === null
    ? tile("Full in", "Not growing", h("small.muted", `Free space has not shrunk in ${basis}.`))
    : tile("Full in", `about ${duration(estimate.full_in_seconds)}`, h("small.muted", `At the rate of ${basis}.`));
}

async function loadCharts(minutes) {
  const [traffic, lag] = await Promise.all([admin("GET", "traffic", { query: { minutes } }), lagChart(minutes)]);
  return { traffic, lag, minutes };
}

/** Interpolates within a bucket of a cumulative histogram. `null` without requests. */
function quantileMs(share, boundsUs, counts) {
  if (!counts?.at(-1)) return null;
  const rank = share * counts.at(-1);
  const at = counts.findIndex((it) => it >= rank);
  const [lower, below] = [boundsUs[at - 1] ?? 0, counts[at - 1] ?? 0];
  return (lower + ((boundsUs[at] ?? lower) - lower) * (rank - below) / (counts[at] - below)) / 1000;
}

function charts({ traffic, lag, minutes }) {
  const stepMs = traffic.period_seconds * 1000;
  const time = { from: now() - minutes * 60000, to: now(), stepMs };
  const rate = (label, field, tone) => ({
    label,
    tone,
    points: traffic.periods.map((it) => [it.start_ms + stepMs, it[field] / traffic.period_seconds]),
  });
  const latency = (label, share, tone) => ({
    label,
    tone,
    points: traffic.periods.map((
      it,
    ) => [it.start_ms + stepMs, quantileMs(share, traffic.latency_bounds_us, it.latency_counts)]),
  });
  const perSecond = (value) => `${number(value)}/s`;
  return [
    traffic.missing_gateways > 0 &&
    notice(
      "warning",
      `${count(traffic.missing_gateways, "gateway")} did not respond, so these charts lack requests and errors`,
    ),
    h(
      "div.charts",
      chart({ title: "Requests", series: [rate("All", "requests", "good")], format: perSecond, ...time }),
      chart({
        title: "Errors",
        series: [rate("Client (4xx)", "client_errors", "warning"), rate("Server (5xx)", "server_errors", "critical")],
        format: perSecond,
        ...time,
      }),
      chart({
        title: "Throughput",
        series: [rate("In", "received_bytes", "info"), rate("Out", "sent_bytes", "good")],
        format: (value) => `${bytes(value)}/s`,
        least: 1024,
        ...time,
      }),
      chart({
        title: "Latency",
        series: [latency("Median", 0.5, "good"), latency("99th percentile", 0.99, "info")],
        format: (ms) => ms < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`,
        least: 10,
        missing: "–",
        ...time,
      }),
      lag,
    ),
    traffic.sources.length > 1 && h("small.muted", `The sum of ${traffic.sources.length} gateways.`),
  ];
}
