// The history of a bucket: its newest restore, its snapshots, its settings and its forks.
//
// A user without admin rights gets the window and the restores within `path`, by S3 requests.

import { may } from "../lib/api.js";
import { reporting } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { href } from "../lib/router.js";
import { button, header, later } from "../lib/ui.js";
import { breadcrumbs } from "../objects/browse.js";
import { windowCard } from "./files.js";
import { fork, forksCard } from "./forks.js";
import { listHistory } from "./points.js";
import { newestRestore, restore } from "./restore.js";
import { historySettings } from "./settings.js";
import { automaticCard, snapshotsCard, takeSnapshot } from "./snapshots.js";

export function historyPage({ bucket, after, path = "" }) {
  return [
    breadcrumbs(bucket, ""),
    header(
      ["History of ", name(bucket)],
      null,
      may("ListDifferences") && h("a.button", { href: href("diff", { bucket }) }, "Compare"),
      may("CreateFork") && button("Fork", reporting(() => fork(bucket))),
      button("Restore", reporting(() => restore(bucket, null, may("StartRestore") ? "" : path))),
      may("CreateSnapshot") &&
        button("Take snapshot", reporting(() => takeSnapshot(bucket)), { look: "primary", symbol: "plus" }),
    ),
    newestRestore(bucket, path),
    may("GetHistory")
      ? historySettings(bucket)
      : later(() => listHistory(bucket, path, { delimiter: "/" }), (page) => windowCard(bucket, page)),
    may("ListSnapshots") && snapshotsCard(bucket, after),
    may("ListSnapshots") && automaticCard(bucket),
    may("ListForks") && may("GetFork") && forksCard(bucket),
  ];
}
