// One page of a folder as a table, which the user can sort and select from.

import { alias } from "../history/points.js";
import { s3Url } from "../lib/api.js";
import { reporting } from "../lib/dialog.js";
import { fill, h, icon, name } from "../lib/dom.js";
import { bytes, date } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, button, table } from "../lib/ui.js";
import { deleteEntries, deleteFolder, deleteObject, describeEntries, downloadFolder, undelete } from "./actions.js";
import { share } from "./shares.js";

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

/** `null` if the page is empty. With `at` its actions only read that state. */
export function entries(params, folder, page) {
  const objects = page.objects.filter((it) => it.isLatest && (it.key !== folder || it.size > 0));
  const rows = [...page.folders.map((key) => ({ key, isFolder: true })), ...objects]
    .map((it, position) => ({ ...it, position, label: it.key.slice(folder.length) || "(no name)" }));
  if (!rows.length) return null;
  const [bar, list] = [h("div.selection"), h("div")];
  const isPartial = page.next || params.after;
  const summary = h(
    "small.muted",
    describeEntries(rows),
    isPartial && " on this page. Sorting and selecting cover only these.",
  );
  const boxes = checkboxes(
    rows,
    (chosen) => fill(bar, chosen.length ? selectionActions(params, folder, chosen) : summary),
  );

  function heading(column) {
    const direction = order.column === column && (order.sign > 0 ? "ascending" : "descending");
    const onclick = () => {
      order = { column, sign: direction ? -order.sign : column === "Name" ? 1 : -1 };
      draw();
      list.querySelector("[aria-sort] button").focus();
    };
    return h("button.sort", { type: "button", onclick }, column, direction && icon(direction));
  }

  function draw() {
    const keyOf = SORT_KEYS[order.column];
    rows.sort((a, b) => !a.isFolder - !b.isFolder || order.sign * (keyOf(a) - keyOf(b)) || a.position - b.position);
    fill(
      list,
      table([
        [boxes.all, boxes.of, "select"],
        [heading("Name"), (it) => link(params, it), "main"],
        [heading("Size"), (it) => !it.isFolder && !it.isMarker && bytes(it.size), "number"],
        [heading("Modified"), (it) => it.modified && date(it.modified), "wide"],
        ["", (it) => h("div.actions", rowActions(params, it)), "end"],
      ], rows),
    );
    list.querySelector("th:has(.icon)").ariaSort = order.sign > 0 ? "ascending" : "descending";
  }

  draw();
  return h("div.entries", fill(bar, summary), list);
}

/** A box for each row that is not deleted, and one for all. Shift extends from the last click, in the current order of `rows`. */
function checkboxes(rows, onchange) {
  const box = (label, onclick) => h("input", { type: "checkbox", "aria-label": label, onclick });
  const all = box("Select all on this page", () => set(rows, all.checked));
  const boxes = new Map(
    rows.filter((it) => !it.isMarker).map((it) => [it, box(`Select ${it.label}`, (event) => click(it, event))]),
  );
  let last;

  function click(row, { shiftKey, target }) {
    const ends = [row, (shiftKey && last) || row].map((it) => rows.indexOf(it));
    last = row;
    set(rows.slice(Math.min(...ends), Math.max(...ends) + 1), target.checked);
  }

  function set(range, isChecked) {
    for (const row of range) if (boxes.has(row)) boxes.get(row).checked = isChecked;
    const chosen = rows.filter((it) => boxes.get(it)?.checked);
    all.checked = chosen.length > 0 && chosen.length === boxes.size;
    all.indeterminate = chosen.length > 0 && !all.checked;
    onchange(chosen);
  }

  return { all, of: (row) => boxes.get(row) };
}

function selectionActions({ bucket, at }, folder, chosen) {
  const names = chosen.map((it) => it.key.slice(folder.length));
  const action = (verb, symbol, run) => button(verb, reporting(run), { symbol, label: `${verb} the selection` });
  return [
    h("strong", `${chosen.length} selected`),
    action("Download", "download", () => downloadFolder(at ? alias(bucket, at) : bucket, folder, names)),
    !at && action("Delete", "trash", () => deleteEntries(bucket, chosen)),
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
