// Past states of a bucket. A point is a snapshot's name, a time in UTC such as `20261226t091500z`, or a numbered state
// of the history window such as `cut.7`.

import { admin, may, now, nullOn, s3, s3Xml } from "../lib/api.js";
import { field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { count, date, exactDate, span } from "../lib/format.js";
import { all, text } from "../lib/xml.js";

export const PAGE = 100;
/** The server refuses a more recent moment. */
const SETTLE_MS = 10_000;
const MOMENT = /^(\d{4})(\d\d)(\d\d)t(\d\d)(\d\d)(\d\d)z$/i;
/** Choices that no snapshot can be named like. */
const [BY_TIME, BY_NAME] = [":time", ":name"];

/** The bucket name under which S3 serves a point. S3 refuses every write to it. */
export function alias(bucket, point) {
  return `${bucket}--${point}-s3alias`;
}

/** Turns an alias in a page's parameters into `bucket` and `at`. */
export function splitAlias(params) {
  const [, bucket, at] = /^(.+)--(.+)-s3alias$/.exec(params.bucket) ?? [];
  return at ? { ...params, bucket, at } : params;
}

/** Milliseconds since 1970; `NaN` for a snapshot. */
function timeOf(point) {
  return MOMENT.test(point) ? Date.parse(point.replace(MOMENT, "$1-$2-$3T$4:$5:$6Z")) : NaN;
}

function momentAt(ms) {
  return `${new Date(ms).toISOString().slice(0, 19).replace(/[-:]/g, "").toLowerCase()}z`;
}

/** The value of a `datetime-local` input. */
function localTime(ms) {
  return new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

export function describePoint(point) {
  if (!point) return "the present";
  if (point.startsWith("cut.")) return `an earlier state (${point})`;
  return Number.isNaN(timeOf(point)) ? `snapshot ${point}` : exactDate(timeOf(point));
}

export function bucketPath(bucket, ...rest) {
  return ["buckets", bucket, ...rest].map(encodeURIComponent).join("/");
}

/** The JSON response to one of the S3 requests for the history of a file or a folder. */
export async function onPath(method, bucket, path, query) {
  return (await s3(method, { bucket, path: path || null, ...query })).json();
}

/** The history of a file, or the deleted files of a folder. */
export function listHistory(bucket, path, query) {
  return onPath("GET", bucket, path, { "x-holdfast-history": "", ...query });
}

export function keptFor(seconds) {
  const time = seconds % 86400 ? span(seconds) : count(seconds / 86400, "day");
  return `The bucket keeps deleted and overwritten files for ${time}.`;
}

/** Whether the bucket has a snapshot or a window; `false` if that can't be read. */
export async function hasHistory(bucket) {
  const history = may("GetHistory") && await admin("GET", bucketPath(bucket, "history")).catch(() => null);
  return Boolean(history?.snapshots || history?.window_from_ms);
}

/** A user without admin rights may still list snapshots through S3. `null` if neither is allowed. */
async function newestSnapshots(bucket) {
  if (may("ListSnapshots")) {
    const page = await admin("GET", bucketPath(bucket, "snapshots"), { query: { limit: PAGE } });
    return { snapshots: page.snapshots, hasMore: Boolean(page.next) };
  }
  const root = await s3Xml("GET", { bucket, "x-holdfast-snapshots": "", "max-keys": PAGE }).catch(nullOn(403));
  const snapshot = (it) => ({ name: text(it, "Name"), taken_ms: Date.parse(text(it, "Time")) });
  return root && { snapshots: all(root, "Snapshot").map(snapshot), hasMore: text(root, "IsTruncated") === "true" };
}

/** The points that a user can choose. `windowFromMs` is `null` without a window, and `undefined` if it is unknown. */
export async function pointsOf(bucket) {
  const [list, history] = await Promise.all([
    newestSnapshots(bucket),
    may("GetHistory") ? admin("GET", bucketPath(bucket, "history")) : undefined,
  ]);
  const points = { snapshots: [], hasMore: true, ...list, windowFromMs: history?.window_from_ms };
  return { ...points, isEmpty: !points.snapshots.length && !points.hasMore && points.windowFromMs === null };
}

/** A choice of a snapshot, a moment or, with `present`, the present. The form gets the point, or "", under `name`. */
export function pointField({ snapshots, hasMore, windowFromMs }, { name, label, value, present }) {
  const isMoment = !Number.isNaN(timeOf(value ?? ""));
  const isUnlisted = value && !isMoment && !snapshots.some((it) => it.name === value);
  const options = [
    present && ["", "The present"],
    ...snapshots.map((it) => [it.name, `${it.name} (${date(it.taken_ms)})`]),
    isUnlisted && [value, value],
    (windowFromMs !== null || isMoment) && [BY_TIME, "A moment in the history window…"],
    hasMore && [BY_NAME, "A snapshot by name…"],
  ];
  const choice = field({ label, options: options.filter(Boolean), value: isMoment ? BY_TIME : value });
  const initialMs = isMoment ? timeOf(value) : now() - SETTLE_MS;
  const time = field({
    label: "Local time",
    type: "datetime-local",
    step: 1,
    required: true,
    value: localTime(initialMs),
    hint: `${windowFromMs ? `From ${exactDate(windowFromMs + 999)} until` : "At least"} 10 seconds ago.`,
  });
  const typed = field({ label: "Snapshot name", required: true });
  const result = h("input", { type: "hidden", name });
  const control = (box) => box.querySelector("input, select");
  function update() {
    const chosen = control(choice).value;
    for (const [box, own] of [[time, BY_TIME], [typed, BY_NAME]]) box.hidden = control(box).disabled = chosen !== own;
    const typedMs = Date.parse(control(time).value);
    // When daylight saving time ends, a local time stands for two moments, and parsing gives the first.
    const ms = typedMs === Date.parse(localTime(initialMs)) ? initialMs : typedMs;
    if (chosen === BY_TIME) result.value = Number.isNaN(ms) ? "" : momentAt(ms);
    else result.value = chosen === BY_NAME ? control(typed).value.trim() : chosen;
  }
  update();
  return h("div.stack", { oninput: update }, choice, time, typed, result);
}
