// Who stores and requests how much. An administrator sees all accounts, and other users their own through S3.

import { admin, may, now, s3, session } from "../lib/api.js";
import { chart } from "../lib/chart.js";
import { holdfast } from "../lib/commands.js";
import { field, valuesOf } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, clock, count, day, number } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { card, commands, empty, header, later, live, table, tile } from "../lib/ui.js";
import { foldersCard } from "./folders.js";
import { spaceCard } from "./space.js";

const MAX_ROWS = 100;
const GROUPINGS = { account: "Accounts", bucket: "Buckets", user: "Users", key: "Keys" };

export function mayReadUsage() {
  return may("GetUsage") || session.may_read_usage;
}

export function usagePage(params) {
  const { by = "bucket", from, to, minutes, account, bucket } = params;
  const query = { by, from, to, minutes, account, bucket };
  const render = (report) => content(query, report);
  const line = (options) => holdfast("usage", { ...options, s3: !may("GetUsage") && session.s3_url });
  const scope = may("GetUsage") ? "All accounts" : `Account ${session.account}`;
  const part = [account && `account ${account}`, bucket && `bucket ${bucket}`].filter(Boolean).join(", ");
  const all = h("a", { href: href("usage", { by, from, to, minutes }) }, "Show all");
  return [
    header("Usage", part ? ["Only ", name(part), ". ", all] : `${scope}. Days are in UTC.`, spans(query)),
    mayReadUsage() && (minutes ? live(10, () => load(query), render) : later(() => load(query), render)),
    bucket && foldersCard(bucket),
    !part && !minutes && may("GetSpace") && spaceCard(params),
    commands({
      "For a spreadsheet": line({ ...query, csv: true }),
      "Cold folders": line({ folders: bucket ?? "BUCKET", sizes: true }),
      ...may("GetSpace") && { "Where the space is": holdfast("space") },
    }),
  ];
}

function load({ bucket, ...query }) {
  if (may("GetUsage")) return admin("GET", "usage", { query: { bucket, ...query } });
  return s3("GET", { "x-holdfast-usage": "", "bucket-name": bucket, ...query }).then((it) => it.json());
}

/** Links that each set the parameters of one choice. */
function segments(label, query, choices) {
  const link = ([text, own]) => {
    const isCurrent = Object.entries(own).every(([parameter, value]) => query[parameter] === value);
    return h("a", { href: href("usage", { ...query, ...own }), "aria-current": isCurrent && "true" }, text);
  };
  return h("nav.segments", { "aria-label": label }, choices.map(link));
}

function spans(query) {
  const today = new Date(now());
  const inMonth = (offset, date) => day(Date.UTC(today.getUTCFullYear(), today.getUTCMonth() + offset, date));
  const span = (from, to, minutes) => ({ from, to, minutes });
  return segments("Time span", query, [
    ["Last 5 min", span(undefined, undefined, "5")],
    ["Last hour", span(undefined, undefined, "60")],
    ["This month", span()],
    ["Last month", span(inMonth(-1, 1), inMonth(0, 0))],
    ["13 months", span(inMonth(-12, 1))],
  ]);
}

function days(query, { periods }) {
  const onsubmit = (event) => {
    event.preventDefault();
    go("usage", { ...query, ...valuesOf(event.target) });
  };
  const input = (label, name, it) => field({ label, name, type: "date", required: true, value: day(it.start_ms) });
  const [first, last] = [input("From", "from", periods[0]), input("To", "to", periods.at(-1))];
  return h("form.days", { onsubmit }, first, last, h("button.button", "Show"));
}

function content(query, report) {
  const { total, rows } = report;
  const choices = Object.entries(GROUPINGS).map(([by, text]) => [text, { by }]);
  const detail = (text) => h("small.muted", text);
  const errors = count(total.client_errors + total.server_errors, "error");
  return [
    h(
      "div.tiles",
      !query.minutes && [
        tile("Stored", bytes(total.stored_bytes), detail(`${bytes(total.average_stored_bytes)} on average`)),
        tile("Raw, estimated", bytes(total.raw_bytes), detail(`${bytes(total.average_raw_bytes)} on average`)),
      ],
      tile("Requests", number(total.requests), detail(`${errors}, ${number(total.throttled)} throttled`)),
      tile("Out", bytes(total.sent_bytes), detail(`${bytes(total.received_bytes)} in`)),
    ),
    card(query.minutes ? "Each minute" : "Each day", !query.minutes && days(query, report), charts(query, report)),
    card(
      "Who uses it",
      segments("Rows", query, choices),
      rows.length > MAX_ROWS && h("p.muted", `These are the largest ${MAX_ROWS}. The command line prints more.`),
      rows.length
        ? table(columns(query), rows.slice(0, MAX_ROWS))
        : empty("chart", "No usage in this span", "New usage takes up to a minute to appear."),
    ),
  ];
}

function charts({ minutes }, { periods, period_seconds: seconds }) {
  const [from, stepMs] = [periods[0].start_ms, seconds * 1000];
  const time = { from, to: Math.max(periods.at(-1).start_ms, from + 1), stepMs, axis: minutes ? clock : day };
  const series = ([label, figure, tone]) => ({ label, tone, points: periods.map((it) => [it.start_ms, it[figure]]) });
  const plot = (title, format, ...lines) => chart({ title, format, series: lines.map(series), ...time });
  return h(
    "div.charts",
    !minutes && plot("Space", bytes, ["Stored", "stored_bytes", "good"], ["Raw", "raw_bytes", "info"]),
    plot("Requests", number, ["All", "requests", "good"]),
    plot("Traffic", bytes, ["In", "received_bytes", "info"], ["Out", "sent_bytes", "good"]),
    plot(
      "Errors",
      number,
      ["4xx", "client_errors", "warning"],
      ["5xx", "server_errors", "critical"],
      ["Throttled", "throttled", "info"],
    ),
  );
}

function columns(query) {
  const link = (text, part) => h("a", { href: href("usage", { ...query, ...part }) }, name(text));
  const none = (text) => h("span.muted", text);
  const accountOf = (it) => may("GetUsage") ? it.account_id : undefined;
  const title = {
    account: (it) => link(it.account, { by: "bucket", account: accountOf(it) }),
    bucket: (it) =>
      it.bucket ? link(it.bucket, { by: "user", account: accountOf(it), bucket: it.bucket }) : none("No bucket"),
    user: (it) => name(it.user),
    key: (it) => it.key ? name(it.key) : none("No permanent key"),
  }[query.by];
  const owner = (it) => [query.by === "key" && it.user, query.by !== "account" && may("GetUsage") && it.account];
  const shown = (value, format) => value ? format(value) : "–";
  const figure = (label, key, format, look = "number wide") => [label, (it) => shown(it[key], format), look];
  const space = [
    figure("Stored", "stored_bytes", bytes, "number"),
    figure("Raw", "raw_bytes", bytes),
    figure("Average", "average_stored_bytes", bytes),
  ];
  return [
    ["Name", (it) => [h("div", title(it)), h("small.muted", name(owner(it).filter(Boolean).join(" · ")))], "main"],
    ...!query.minutes && ["account", "bucket"].includes(query.by) ? space : [],
    figure("Requests", "requests", number, "number"),
    figure("In", "received_bytes", bytes),
    figure("Out", "sent_bytes", bytes),
    ["Errors", (it) => shown(it.client_errors + it.server_errors, number), "number wide"],
    figure("Throttled", "throttled", number),
  ];
}
