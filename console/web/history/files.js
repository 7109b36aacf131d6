// What the history window keeps: the deleted files of a folder, and the history of one file.
//
// These parts send only S3 requests, so they work for a member of any account.

import { nullOn, s3 } from "../lib/api.js";
import { holdfastHistory } from "../lib/commands.js";
import { ask, reporting } from "../lib/dialog.js";
import { fill, h, icon, name } from "../lib/dom.js";
import { bytes, count, exactDate, span } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, button, card, notice, table } from "../lib/ui.js";
import { keptFor, listHistory, PAGE } from "./points.js";
import { restorePath } from "./restore.js";
import { optionalSpan } from "./snapshots.js";

/** A response can have few entries although more follow, so a page takes up to this many requests. */
const REQUESTS_OF_A_PAGE = 20;

const ACTIONS = {
  "written": "Written",
  "deleted": "Deleted",
  "version-deleted": "Version deleted",
  "marker-deleted": "Delete marker removed",
  "changed": "Tags or ACL set",
};

function author({ author, cause }) {
  const reason = cause !== "request" && cause;
  return author ? [name(author.name), reason && h("span.muted", ` (${reason})`)] : reason || h("span.muted", "unknown");
}

function restoreButton(bucket, path, point, label) {
  return button("Restore", reporting(() => restorePath(bucket, path, point)), { label: `Restore ${label}` });
}

/** Adds the next deleted files and subfolders to `known`. Returns `null` if the user may not read the history. */
export async function deletedIn(bucket, folder, known = { entries: [] }) {
  const wanted = known.entries.length + PAGE;
  for (let request = 0; request < REQUESTS_OF_A_PAGE && known.entries.length < wanted; request++) {
    const query = { delimiter: "/", "continuation-token": known.next };
    const page = await listHistory(bucket, folder, query).catch(nullOn(403));
    known = page && { ...page, entries: [...known.entries, ...page.entries] };
    if (!known?.next) break;
  }
  return known;
}

export function deletedCard(bucket, folder, page) {
  if (!page) return h("p.muted", "To see what the history window keeps, you need the right holdfast:ReadHistory.");
  if (!page.window_seconds) {
    const text = "Without versioning, a deleted or overwritten file is gone unless a snapshot has it.";
    const action = button("Keep deleted files", () => changeWindow(bucket, null));
    return notice("info", "This bucket has no history window", text, action);
  }
  const pathOf = (it) => it.folder ?? it.key;
  const label = (path) => path.slice(folder.length) || "(this folder)";
  const link = ({ folder: prefix, key }) => {
    const [target, type] = prefix
      ? [href("browse", { bucket, prefix, deleted: 1 }), "folder"]
      : [href("object", { bucket, key }), "file"];
    return h("a.entry", { href: target, "data-type": type }, icon(type), name(label(prefix ?? key)));
  };
  // A folder's row describes only its first deleted file.
  const example = (it) => it.folder && it.key !== it.folder && h("small.muted", " for ", name(label(it.key)));
  // A deleted file has no size if it can't be restored.
  const action = (it) =>
    it.folder || it.size !== null ? restoreButton(bucket, pathOf(it), null, label(pathOf(it))) : badge("Not kept");
  const rows = table([
    ["Name", link],
    ["Size", (it) => !it.folder && it.size !== null && bytes(it.size), "number wide"],
    ["Deleted", (it) => exactDate(it.time_ms), "wide"],
    ["By", (it) => [author(it), example(it)]],
    ["", action, "end"],
  ], page.entries);
  const more = async () => fill(box, deletedCard(bucket, folder, await deletedIn(bucket, folder, page)));
  const box = h(
    "div",
    card(
      "Deleted",
      button("Restore all", reporting(() => restorePath(bucket, folder)), { symbol: "history" }),
      h("p.muted", !page.entries.length && !page.next && "None in this folder itself. ", keptFor(page.window_seconds)),
      page.entries.length > 0 && rows,
      page.next && h("div.pager", button("Show more", reporting(more))),
    ),
  );
  return box;
}

/** `versionActions(entry)` returns the buttons of an entry that is a version, or nothing. */
export function historyCard(bucket, key, { entries, window_seconds, is_truncated }, versionActions) {
  const when = (it) => {
    const where = it.is_current ? {} : it.version_id ? { version: it.version_id } : it.point && { at: it.point };
    const text = exactDate(it.time_ms);
    return it.action === "written" && where ? h("a", { href: href("object", { bucket, key, ...where }) }, text) : text;
  };
  const what = (it) => [
    `${ACTIONS[it.action] ?? it.action} `,
    it.is_current && badge("Current", "good"),
    it.action === "written" && !it.is_current && !it.point && !it.version_id && badge("Not kept"),
    it.omitted > 0 && h("small.muted", ` after ${count(it.omitted, "unlisted change")}`),
  ];
  const actions = (it) =>
    versionActions(it) || (it.point && !it.is_current && restoreButton(bucket, key, it.point, exactDate(it.time_ms)));
  return card(
    "History",
    null,
    table([
      ["When", when],
      ["What", what],
      ["By", author],
      ["Size", (it) => it.size !== null && bytes(it.size), "number wide"],
      ["", actions, "end"],
    ], entries),
    h("p.muted", is_truncated && "Older entries are not listed. ", keptFor(window_seconds)),
  );
}

export function windowCard(bucket, { window_seconds }) {
  return card(
    "Window",
    button("Change", () => changeWindow(bucket, window_seconds)),
    h("p", window_seconds ? keptFor(window_seconds) : "Off: deleted and overwritten files are not kept."),
  );
}

function changeWindow(bucket, current) {
  const isShorter = ({ window }) => {
    try {
      return optionalSpan(window) < current;
    } catch {
      return false;
    }
  };
  ask({
    title: "Keep deleted and overwritten files",
    text: (values) => [
      "They stay on the drives for this time. Leave the field empty to keep none. ",
      isShorter(values) && h("strong.critical", "This destroys the files that are kept for longer now."),
    ],
    fields: [{ name: "window", label: "Keep them for", value: span(current) || "30d", hint: "Such as 7d or 12h." }],
    submit: "Save",
    command: (values) =>
      holdfastHistory("keep", `s3://${bucket}`, span(optionalSpan(values.window)) || "off", { yes: isShorter(values) }),
    run: ({ window }) => s3("POST", { bucket, "x-holdfast-history-window": optionalSpan(window) ?? "off" }),
  });
}
