// The day of the last read in each top-level folder of a bucket, and on demand their sizes.

import { admin, may, s3 } from "../lib/api.js";
import { fill, h, name } from "../lib/dom.js";
import { bytes, day, number } from "../lib/format.js";
import { button, card, later, table } from "../lib/ui.js";

const MAX_FOLDERS = 1000;
/** Without sizes, the listing has this many pages only if there are many objects outside folders. */
const MAX_PAGES_WITHOUT_SIZES = 10;

export function foldersCard(bucket) {
  const box = h("div");
  const show = (sizes) => fill(box, later(() => load(bucket, sizes, box), (all) => render(all, sizes)));
  const render = ({ folders, isPartial }, sizes) =>
    card(
      "Folders by last read",
      !sizes && button("Count sizes", () => show(true)),
      isPartial && h("p.muted", "Only the first folders by name are shown."),
      table([
        ["Folder", (it) => it.folder ? name(it.folder) : h("span.muted", "Outside folders"), "main"],
        ["Last read", lastRead, "number"],
        ...sizes
          ? [["Objects", (it) => number(it.objects), "number"], ["Size", (it) => bytes(it.bytes), "number"]]
          : [],
      ], folders.sort((a, b) => a.last_read_ms - b.last_read_ms)),
    );
  return show(null);
}

function lastRead({ last_read_ms: ms, is_exact: isExact }) {
  return ms === null ? "Never" : `${isExact ? "" : "Not after "}${day(ms)}`;
}

function loadPage(bucket, query) {
  if (may("GetFolderUsage")) return admin("GET", `buckets/${encodeURIComponent(bucket)}/usage`, { query });
  return s3("GET", { bucket, "x-holdfast-usage": "", ...query }).then((it) => it.json());
}

/** Merges the pages of the listing. It stops when `box` has left the screen. */
async function load(bucket, sizes, box) {
  const all = new Map();
  let [after, pages] = [null, 0];
  do {
    const page = await loadPage(bucket, { after, sizes });
    for (const it of page.folders) {
      const earlier = all.get(it.folder) ?? { objects: 0, bytes: 0 };
      all.set(it.folder, { ...it, objects: it.objects + earlier.objects, bytes: it.bytes + earlier.bytes });
    }
    after = page.next;
  } while (after && all.size <= MAX_FOLDERS && box.isConnected && (sizes || ++pages < MAX_PAGES_WITHOUT_SIZES));
  return { folders: [...all.values()].slice(0, MAX_FOLDERS), isPartial: Boolean(after) || all.size > MAX_FOLDERS };
}
