// The time control of the object browser, and the pages that show a past state.
//
// These pages send S3 only the alias of the state, never the name of the live bucket.

import { may, s3 } from "../lib/api.js";
import { aws } from "../lib/commands.js";
import { ask, inform, reporting } from "../lib/dialog.js";
import { h, icon, name } from "../lib/dom.js";
import { baseName } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { button, commands, empty, errorNotice, header, notice, pager, search } from "../lib/ui.js";
import { downloadFolder } from "../objects/actions.js";
import { breadcrumbs, folderOf } from "../objects/browse.js";
import { entries } from "../objects/entries.js";
import { listAll, listObjects } from "../objects/listing.js";
import { contents, downloadLink } from "../objects/object.js";
import { share } from "../objects/shares.js";
import { fork } from "./forks.js";
import { alias, describePoint, pointField, pointsOf } from "./points.js";
import { restore } from "./restore.js";

/** A button that shows `page` at another time. */
export function timeControl(page, { bucket, prefix, key, at }) {
  async function choose() {
    const points = await pointsOf(bucket);
    if (points.isEmpty && !at) {
      return inform(
        "This bucket has no history",
        h("p", "Take a snapshot or set a history window on its History page. From then on you can go back in time."),
      );
    }
    ask({
      title: "Choose a time",
      text: "Past states are read-only. Looking at one changes nothing.",
      fields: [
        pointField(points, { name: "point", label: "Show", value: at ?? points.snapshots[0]?.name, present: true }),
      ],
      submit: "Show",
      command: ({ point }) => aws("s3", "ls", `s3://${point ? alias(bucket, point) : bucket}/${key ?? prefix ?? ""}`),
      run: ({ point }) => ({ bucket, prefix, key, at: point || null }),
      then: (query) => go(page, query),
    });
  }
  return button(at ? "Change time" : "Go back in time", reporting(choose), { symbol: "history" });
}

function banner(page, { bucket, prefix, key, at }) {
  return h(
    "section.past",
    { "aria-label": "Past state" },
    icon("history"),
    h("div", h("strong", "Read-only: "), name(bucket), ` as of ${describePoint(at)}`),
    h(
      "div.actions",
      timeControl(page, { bucket, prefix, key, at }),
      h("a.button", { href: href(page, { bucket, prefix, key }) }, "Back to the present"),
    ),
  );
}

export async function pastFolderPage({ bucket, at, prefix = "", after }) {
  const [source, folder] = [alias(bucket, at), folderOf(prefix)];
  const query = { bucket: source, prefix, after, delimiter: "/" };
  const content = await listObjects(query).then((page) => {
    const pages = pager("browse", { bucket, at, prefix, after }, page.next);
    return [
      entries({ bucket, at, after }, folder, page, pages, () => listAll(listObjects, query)) ??
        empty("folder", "Nothing here", "No such object existed at that time."),
      pages,
    ];
  }, errorNotice);
  const url = `s3://${source}/${folder}`;
  return [
    breadcrumbs(bucket, folder, at),
    header(
      name(folder.split("/").at(-2) || bucket),
      null,
      may("ListDifferences") &&
        h("a.button", { href: href("diff", { bucket, from: at, prefix: folder }) }, "Changes since"),
      may("CreateFork") && button("Fork", reporting(() => fork(bucket, at))),
      button("Restore", reporting(() => restore(bucket, at, folder))),
    ),
    banner("browse", { bucket, prefix, at }),
    h(
      "div.toolbar",
      search(
        "Jump to a prefix",
        prefix.slice(folder.length),
        (text) => go("browse", { bucket, at, prefix: folder + text }),
      ),
      button("Download as ZIP", reporting(() => downloadFolder(source, folder)), { look: "quiet", symbol: "download" }),
    ),
    content,
    commands({ "List": aws("s3", "ls", url), "Download this folder": aws("s3", "sync", url, ".") }),
  ];
}

export async function pastObjectPage({ bucket, at, key }) {
  const target = { bucket: alias(bucket, at), key };
  const top = (...actions) => [
    breadcrumbs(bucket, folderOf(key), at),
    header(name(baseName(key) || key), null, ...actions),
    banner("object", { bucket, key, at }),
  ];
  let headers;
  try {
    ({ headers } = await s3("HEAD", target));
  } catch (error) {
    // The response to a HEAD does not say whether the key or the whole state is missing.
    const cause = await s3("GET", target, { headers: { range: "bytes=0-0" } }).then(() => error, (it) => it);
    return [
      top(),
      cause.code === "NoSuchKey" ? notice("info", "This object did not exist at that time") : errorNotice(cause),
    ];
  }
  return [
    top(downloadLink(target), button("Share", () => share(target.bucket, key), { look: "primary", symbol: "link" })),
    contents(target, headers, { isReadOnly: true }),
    commands({ "Download": aws("s3api", "get-object", target, `./${baseName(key)}`) }),
  ];
}
