// A folder as a table, which the user can sort, filter and select from.

import { alias } from "../history/points.js";
import { s3Url } from "../lib/api.js";
import { reporting } from "../lib/dialog.js";
import { fill, h, icon, name } from "../lib/dom.js";
import { bytes, date, number } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, button, errorNotice, table } from "../lib/ui.js";
import { deleteEntries, deleteFolder, deleteObject, describeEntries, downloadFolder, undelete } from "./actions.js";
import { MAX_ENTRIES, PAGE } from "./listing.js";
import { transferEntries, undeleteEntries } from "./selection.js";
import { share, shareFolder } from "./shares.js";

/** A listing has no content types, so icons follow the extension. */
const TYPES = {
  image: /\.(avif|bmp|gif|heic|ico|jpe?g|png|svg|tiff?|webp)$/i,
  video: /\.(avi|m4v|mkv|mov|mp4|mpe?g|webm)$/i,
  audio: /\.(aac|flac|m4a|mp3|ogg|opus|wav)$/i,
  archive: /\.(7z|bz2|deb|gz|iso|jar|lz4|rar|rpm|tar|tgz|xz|zip|zst)$/i,
  table: /\.(arrow|avro|csv|ods|orc|parquet|sqlite|tsv|xlsx?)$/i,
  code: /\.(c|cpp|css|go|html?|java|js|jsonl?|py|rs|sh|sql|toml|xml|ya?ml)$/i,
  text: /\.(docx?|log|md|odt|pdf|rst|rtf|txt)$/i,
};

/** The listing is already in the order of names. */
const SORT_KEYS = {
  Name: (it) => it.position,
  Size: (it) => it.size ?? 0,
  Modified: (it) => Date.parse(it.modified) || 0,
};

/** It stays while the user opens other folders. */
let order = { column: "Name", sign: 1 };

function rowsOf(folder, page) {
  const objects = page.objects.filter((it) => it.isLatest && (it.key !== folder || it.size > 0));
  return [...new Set(page.folders)].map((key) => ({ key, isFolder: true })).concat(objects)
    .map((it, position) => ({ ...it, position, label: it.key.slice(folder.length) || "(no name)" }));
}

/**
 * `null` if the page is empty. With `at` its actions only read that state. To sort or filter a folder of several
 * pages, it calls `loadFolder` and hides `pager`.
 */
export function entries(params, folder, page, pager, loadFolder) {
  const ofPage = rowsOf(folder, page);
  if (!ofPage.length) return null;
  const [bar, list, selected] = [h("div.selection"), h("div.stack"), new Set()];
  const oninput = () => draw();
  const filter = h("input", { type: "search", placeholder: "Filter by name", "aria-label": "Filter by name", oninput });
  let [loading, whole, limit] = [null, null, PAGE];

  function heading(column) {
    const direction = order.column === column && (order.sign > 0 ? "ascending" : "descending");
    const onclick = async () => {
      order = { column, sign: direction ? -order.sign : column === "Name" ? 1 : -1 };
      await draw();
      list.querySelector("[aria-sort] button")?.focus();
    };
    return h("button.sort", { type: "button", onclick }, column, direction && icon(direction));
  }

  async function draw() {
    const needsFolder = () => pager && (filter.value || order.column !== "Name" || order.sign < 0);
    if (needsFolder() && !whole) {
      fill(bar, h("small.muted", "Reading the whole folder…"));
      try {
        whole = await (loading ??= loadFolder().then((it) => ({ rows: rowsOf(folder, it), isCut: Boolean(it.next) })));
      } catch (error) {
        loading = null;
        return fill(bar, errorNotice(error));
      }
    }
    const isWhole = Boolean(needsFolder());
    const [keyOf, text] = [SORT_KEYS[order.column], filter.value.toLowerCase()];
    // Folders have neither a size nor a date, so they would push the largest objects off the page.
    const rank = (it) => it.isFolder ? (isWhole && order.column !== "Name" ? 1 : -1) : 0;
    const matching = (isWhole ? whole.rows : ofPage).filter((it) => it.label.toLowerCase().includes(text))
      .sort((a, b) => rank(a) - rank(b) || order.sign * (keyOf(a) - keyOf(b)) || a.position - b.position);
    const rows = matching.slice(0, limit);
    const summary = h(
      "small.muted",
      describeEntries(matching) || "No name matches",
      pager && !isWhole && " on this page",
      isWhole && whole.isCut && ` among the first ${number(MAX_ENTRIES)} entries. Jump to a prefix for later ones.`,
    );
    const boxes = checkboxes(
      rows,
      selected,
      (chosen) => fill(bar, chosen.length ? selectionActions(params, folder, chosen) : summary),
    );
    const showMore = () => {
      limit *= 2;
      draw();
    };
    fill(
      list,
      table([
        [boxes.all, boxes.of, "select"],
        [heading("Name"), (it) => link(params, it), "main"],
        [heading("Size"), (it) => !it.isFolder && !it.isMarker && bytes(it.size), "number"],
        [heading("Modified"), (it) => it.modified && date(it.modified), "wide"],
        ["", (it) => h("div.actions", rowActions(params, it)), "end"],
      ], rows),
      matching.length > limit && h("div.pager", button("Show more", showMore)),
    );
    list.querySelector("th:has(.icon)").ariaSort = order.sign > 0 ? "ascending" : "descending";
    if (pager) pager.style.display = isWhole ? "none" : "";
  }

  draw();
  return h("div.entries", h("div.toolbar", h("div.search", filter)), bar, list);
}

/** A box for each row, and one for all. Shift extends from the last click. `selected` has the keys, also of hidden rows. */
function checkboxes(rows, selected, onchange) {
  const box = (label, onclick) => h("input", { type: "checkbox", "aria-label": label, onclick });
  const all = box("Select all on this page", () => set(rows, all.checked));
  const boxes = new Map(rows.map((it) => [it, box(`Select ${it.label}`, (event) => click(it, event))]));
  let last;

  function click(row, { shiftKey, target }) {
    const ends = [row, (shiftKey && last) || row].map((it) => rows.indexOf(it));
    last = row;
    set(rows.slice(Math.min(...ends), Math.max(...ends) + 1), target.checked);
  }

  function set(range, isChecked) {
    for (const { key } of range) isChecked ? selected.add(key) : selected.delete(key);
    for (const row of rows) boxes.get(row).checked = selected.has(row.key);
    const chosen = rows.filter((it) => selected.has(it.key));
    all.checked = chosen.length > 0 && chosen.length === rows.length;
    all.indeterminate = chosen.length > 0 && !all.checked;
    onchange(chosen);
  }

  set([]);
  return { all, of: (row) => boxes.get(row) };
}

function selectionActions({ bucket, at, deleted }, folder, chosen) {
  const [present, source] = [chosen.filter((it) => !it.isMarker), at ? alias(bucket, at) : bucket];
  const names = present.map((it) => it.key.slice(folder.length));
  const action = (verb, symbol, run) => button(verb, reporting(run), { symbol, label: `${verb} the selection` });
  const undeletable = deleted ? chosen.filter((it) => it.isMarker || it.isFolder) : [];
  return [
    h("strong", `${chosen.length} selected`),
    present.length > 0 && [
      action("Download", "download", () => downloadFolder(source, folder, names)),
      !at && [
        action("Copy", "copy", () => transferEntries("Copy", bucket, folder, present)),
        action("Move", "folder", () => transferEntries("Move", bucket, folder, present)),
        action("Delete", "trash", () => deleteEntries(bucket, present)),
      ],
    ],
    undeletable.length > 0 && action("Undelete", "history", () => undeleteEntries(bucket, undeletable)),
  ];
}

function link({ bucket, deleted, at }, { key, label, isFolder, isMarker }) {
  const target = isFolder ? href("browse", { bucket, prefix: key, deleted, at }) : href("object", { bucket, key, at });
  const type = isFolder ? "folder" : Object.keys(TYPES).find((it) => TYPES[it].test(key)) ?? "file";
  return [
    h("a.entry", { href: target, "data-type": type }, icon(type), name(label)),
    isMarker && badge("Deleted", "warning"),
  ];
}

function rowActions({ bucket: base, at }, { key, isFolder, isMarker, label }) {
  const bucket = at ? alias(base, at) : base;
  const action = (verb, symbol, run) =>
    button("", reporting(run), { look: "quiet", symbol, label: `${verb} ${label}` });
  if (isMarker) return button("Undelete", reporting(() => undelete(bucket, key)), { label: `Undelete ${label}` });
  if (isFolder) {
    return [
      !at && button("", () => shareFolder(bucket, key), { look: "quiet", symbol: "link", label: `Share ${label}` }),
      action("Download", "download", () => downloadFolder(bucket, key)),
      !at && action("Delete", "trash", () => deleteFolder(bucket, key)),
    ];
  }
  return [
    button("", () => share(bucket, key), { look: "quiet", symbol: "link", label: `Share ${label}` }),
    h("a.button.quiet", {
      href: s3Url({ bucket, key }),
      download: true,
      "aria-label": `Download ${label}`,
      title: "Download",
    }, icon("download")),
    !at && action("Delete", "trash", () => deleteObject(bucket, key)),
  ];
}
