// A bucket's snapshots, and the dialogs that take, lock, copy and delete them.

import { admin, may, now } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, reporting } from "../lib/dialog.js";
import { h, icon, name } from "../lib/dom.js";
import { bytes, count, date, parseSpan, span } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { badge, button, card, facts, live, pager, table } from "../lib/ui.js";
import { bucketPath, PAGE } from "./points.js";

/** The name of the snapshot that a restore takes first. */
const UNDO_SNAPSHOT = /^undo-\d{8}t\d{6}z/;

/** The regions to which snapshots can be copied; none if the store has only one. */
export async function destinations() {
  const names = may("ListRegions") ? (await admin("GET", "regions")).regions.map((it) => it.name) : [];
  return names.length > 1 ? names : [];
}

export function regionFields(regions, chosen = []) {
  const checkbox = (it) => ({
    name: `region ${it}`,
    type: "checkbox",
    label: `Copy to ${it}`,
    value: chosen.includes(it),
  });
  return regions.map(checkbox);
}

export function chosenRegions(regions, values) {
  return regions.filter((it) => values[`region ${it}`]);
}

export function regionOptions(regions) {
  return regions.map((it) => ({ region: it }));
}

/** A lock can't be undone, so a dialog shows its end while the user types. */
export function lockEnd(typed) {
  try {
    return date(now() + parseSpan(typed) * 1000);
  } catch {
    return "the lock ends";
  }
}

export function optionalSpan(typed) {
  return typed.trim() ? parseSpan(typed) : null;
}

export async function takeSnapshot(bucket) {
  const regions = await destinations();
  ask({
    title: "Take a snapshot",
    text: ({ lock }) => [
      "A snapshot keeps the present state of the bucket readable. It uses space only for objects that are later replaced or deleted. ",
      lock.trim() && h("strong", `No key can delete it, not even the root key, until ${lockEnd(lock)}.`),
    ],
    fields: [
      { name: "name", label: "Name", required: true, hint: "Up to 48 lower-case letters, digits and single hyphens." },
      { name: "lock", label: "Lock for", hint: "Optional, such as 12h or 30d." },
      ...regionFields(regions),
    ],
    submit: "Take snapshot",
    command: (values) =>
      holdfast(
        ...["snapshot", "create", bucket, values.name.trim()],
        { lock: span(optionalSpan(values.lock)) },
        ...regionOptions(chosenRegions(regions, values)),
      ),
    run(values) {
      const lock = values.lock.trim() ? { for_seconds: parseSpan(values.lock) } : null;
      const body = { buckets: [bucket], name: values.name.trim(), lock, regions: chosenRegions(regions, values) };
      return admin("POST", "snapshots", { body });
    },
    then: () => go("history", { bucket }),
  });
}

function lockSnapshot({ bucket, name: snapshot, locked_until_ms }) {
  ask({
    title: locked_until_ms ? "Extend a lock" : "Lock a snapshot",
    text: ({ lock }) => [
      "No key can delete ",
      h("strong", snapshot),
      `, not even the root key, until ${lockEnd(lock)}. A lock can be extended, but never shortened or removed.`,
    ],
    fields: [{ name: "lock", label: "Lock for", required: true, hint: "From now, such as 12h or 30d." }],
    submit: "Lock",
    danger: true,
    command: ({ lock }) => holdfast("snapshot", "lock", bucket, snapshot, { for: span(parseSpan(lock)) }),
    run: ({ lock }) =>
      admin("POST", bucketPath(bucket, "snapshots", snapshot, "lock"), { body: { for_seconds: parseSpan(lock) } }),
  });
}

function copySnapshot({ bucket, name: snapshot }, regions) {
  ask({
    title: "Copy a snapshot to a region",
    text: ["The region gets all bytes of ", h("strong", snapshot), ", in the background."],
    fields: [{ name: "region", label: "Region", options: regions }],
    submit: "Copy",
    command: ({ region }) => holdfast("snapshot", "copy", bucket, snapshot, ...regionOptions([region])),
    run: ({ region }) =>
      admin("POST", bucketPath(bucket, "snapshots", snapshot, "copy"), { body: { regions: [region] } }),
  });
}

async function deleteSnapshot({ bucket, name: snapshot, taken_ms }) {
  const body = { names: [snapshot] };
  const { freed } = may("PreviewSnapshotDeletion") &&
    await admin("POST", bucketPath(bucket, "preview-snapshot-deletion"), { body });
  ask({
    title: "Delete a snapshot",
    text: [
      "This deletes ",
      h("strong", snapshot),
      ` of ${date(taken_ms)}. It can't be undone. `,
      UNDO_SNAPSHOT.test(snapshot) && "The restore that took it can then no longer be undone. ",
      !freed && "Object versions that only this snapshot holds are destroyed.",
      freed?.count === 0 && "It frees no space now: no object version is held by this snapshot alone.",
      freed?.count > 0 && [
        "It destroys ",
        h("strong", count(freed.count, "object version")),
        " that only this snapshot holds, and frees up to ",
        h("strong", bytes(freed.bytes)),
        ".",
      ],
    ],
    submit: "Delete",
    danger: true,
    command: () => holdfast("snapshot", "delete", bucket, snapshot, { yes: true }),
    run: () => admin("POST", bucketPath(bucket, "delete-snapshots"), { body }),
  });
}

function title({ bucket, name: at }) {
  return h("a.entry", { href: href("browse", { bucket, at }) }, icon("history"), name(at));
}

function state({ locked_until_ms, every_seconds, copies }) {
  const copy = ({ region, complete_ms }) =>
    complete_ms ? badge(`Complete in ${region}`, "good") : badge(`Copying to ${region}`, "warning");
  return h(
    "div.badges",
    every_seconds && badge(`Every ${span(every_seconds)}`),
    locked_until_ms && badge(`Locked until ${date(locked_until_ms)}`, "info"),
    copies.map(copy),
  );
}

function actions(snapshot, regions) {
  const action = (verb, symbol, run) => button("", run, { look: "quiet", symbol, label: `${verb} ${snapshot.name}` });
  const others = regions.filter((region) => !snapshot.copies.some((it) => it.region === region));
  return h(
    "div.actions",
    may("CopySnapshot") && others.length > 0 && action("Copy", "replication", () => copySnapshot(snapshot, others)),
    may("LockSnapshot") && action("Lock", "lock", () => lockSnapshot(snapshot)),
    may("DeleteSnapshots") &&
      (snapshot.locked_until_ms
        ? h("span.button.quiet.gap", icon("trash"))
        : action("Delete", "trash", reporting(() => deleteSnapshot(snapshot)))),
  );
}

/** Polls rarely, because the server reads the replication backlog for it. */
export function automaticCard(bucket) {
  const load = () => admin("GET", bucketPath(bucket, "snapshots"), { query: { limit: 1, automatic: true } });
  const point = (it) => [
    `Safe point in ${it.region}`,
    `${date(it.as_of_ms)}${it.lost || it.is_damaged ? " (not intact)" : ""}`,
  ];
  return live(30, load, ({ automatic }) => {
    const all = [
      ...automatic?.window_from_ms ? [["History window", `Every second since ${date(automatic.window_from_ms)}`]] : [],
      ...(automatic?.safe_points ?? []).filter((it) => it.as_of_ms).map(point),
      ...automatic?.has_fallbacks ? [["Fallbacks", "Overwritten keys, until every region has their new versions"]] : [],
    ];
    return all.length > 0 && card("Automatic snapshots", null, facts(...all));
  });
}

export function snapshotsCard(bucket, after) {
  const regions = destinations().catch(() => []);
  const list = () => admin("GET", bucketPath(bucket, "snapshots"), { query: { limit: PAGE, after } });
  return live(5, () => Promise.all([list(), regions]), ([{ snapshots, next }, regions]) => {
    const rows = table([
      ["Name", title, "main"],
      ["Taken", (it) => h("span.muted.unbroken", date(it.taken_ms))],
      ["State", state],
      ["", (it) => actions(it, regions), "end"],
    ], snapshots);
    rows.classList.add("stacked");
    return card(
      "Snapshots",
      null,
      snapshots.length ? rows : h("p.muted", "No snapshots. Take one before a risky change, or add a schedule."),
      pager("history", { bucket, after }, next && { after: next }),
    );
  });
}
