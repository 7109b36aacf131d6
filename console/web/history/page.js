// The history of a bucket: its newest restore, its snapshots, its settings and its forks.

import { may } from "../lib/api.js";
import { reporting } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { href } from "../lib/router.js";
import { button, header } from "../lib/ui.js";
import { breadcrumbs } from "../objects/browse.js";
import { fork, forksCard } from "./forks.js";
import { newestRestore, restore } from "./restore.js";
import { historySettings } from "./settings.js";
import { automaticCard, snapshotsCard, takeSnapshot } from "./snapshots.js";

export function historyPage({ bucket, after }) {
  return [
    breadcrumbs(bucket, ""),
    header(
      ["History of ", name(bucket)],
      null,
      may("ListDifferences") && h("a.button", { href: href("diff", { bucket }) }, "Compare"),
      may("CreateFork") && button("Fork", reporting(() => fork(bucket))),
      may("StartRestore") && button("Restore", reporting(() => restore(bucket))),
      may("CreateSnapshot") &&
        button("Take snapshot", reporting(() => takeSnapshot(bucket)), { look: "primary", symbol: "plus" }),
    ),
    may("GetRestore") && newestRestore(bucket),
    historySettings(bucket),
    may("ListSnapshots") && snapshotsCard(bucket, after),
    may("ListSnapshots") && automaticCard(bucket),
    may("ListForks") && may("GetFork") && forksCard(bucket),
  ];
}
