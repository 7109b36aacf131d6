// The keys that differ between two states of a bucket.

import { admin, may } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { field, reporting, valuesOf } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { badge, button, commands, empty, header, later, pager, table } from "../lib/ui.js";
import { breadcrumbs } from "../objects/browse.js";
import { bucketPath, describePoint, PAGE, pointField, pointsOf } from "./points.js";
import { restore } from "./restore.js";

/** A response can have few entries although more follow, so a page takes up to this many requests. */
const REQUESTS_OF_A_PAGE = 20;
const CHANGES = { added: ["Added", "good"], changed: ["Changed", "info"], removed: ["Removed", "critical"] };

export async function diffPage({ bucket, from, to, prefix, after }) {
  const points = await pointsOf(bucket);
  const history = h("a.button", { href: href("history", { bucket }) }, "History");
  const top = (...actions) => [breadcrumbs(bucket, ""), header(["Changes in ", name(bucket)], null, actions)];
  if (points.isEmpty && !from) {
    return [top(), empty("history", "Nothing to compare", "Take a snapshot or set a history window first.", history)];
  }
  const query = { from: from || points.snapshots[0]?.name, to: to || null, prefix: prefix || null };
  const onsubmit = (event) => {
    event.preventDefault();
    go("diff", { bucket, ...valuesOf(form) });
  };
  const form = h(
    "form.card.stack",
    { onsubmit },
    h(
      "div.fields",
      pointField(points, { name: "from", label: "From", value: query.from }),
      pointField(points, { name: "to", label: "To", value: to, present: true }),
      field({ name: "prefix", label: "Prefix", value: prefix }),
    ),
    h("div.actions", h("button.button.primary", "Compare")),
  );
  const canRestore = query.from && !to && may("StartRestore");
  return [
    top(history, canRestore && button("Restore", reporting(() => restore(bucket, query.from, prefix)))),
    form,
    query.from && [
      later(() => load(bucket, query, after), (page) => [
        differences(bucket, query, page, after),
        pager("diff", { bucket, ...query, after }, page.next && { after: page.next }),
      ]),
      commands({ "Compare": holdfast("snapshot", "diff", bucket, query.from, ...to ? [to] : [], { prefix }) }),
    ],
  ];
}

async function load(bucket, query, after) {
  const entries = [];
  for (let request = 0; request < REQUESTS_OF_A_PAGE && entries.length < PAGE && after !== null; request++) {
    // While nothing matches, larger steps skip the changes outside the prefix.
    const limit = request > 0 && !entries.length ? 10 * PAGE : PAGE;
    const page = await admin("GET", bucketPath(bucket, "diff"), { query: { ...query, after, limit } });
    entries.push(...page.entries);
    after = page.next;
  }
  return { entries, next: after };
}

function differences(bucket, { from, to }, { entries, next }, after) {
  if (!entries.length) {
    if (next) return empty("info", "No differences so far", "More changes remain to be examined on the next page.");
    const text = `Compared ${describePoint(from)} with ${describePoint(to)}.`;
    return empty("good", after ? "No more differences" : "No differences", text);
  }
  const side = (it, which, at) =>
    it[which] && h(
      "a",
      { href: href("object", { bucket, key: it.key, at }), title: `Open it as of ${describePoint(at)}` },
      bytes(it[which].size),
    );
  const rows = table([
    ["Key", (it) => name(it.key), "main"],
    ["Change", (it) => badge(...CHANGES[it.change])],
    ["Size", (it) => [side(it, "from", from), it.from && it.to && " → ", side(it, "to", to)], "number"],
  ], entries);
  rows.classList.add("stacked");
  return rows;
}
