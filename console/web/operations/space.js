// The size of each kind of data, and the command that frees it.

import { admin } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { h, name } from "../lib/dom.js";
import { bytes } from "../lib/format.js";
import { href } from "../lib/router.js";
import { card, commands, facts, header, later, prose, table } from "../lib/ui.js";

export function spacePage({ count_all }) {
  return [
    header("Where the space is", "Sizes of objects are without parity and replicas."),
    later(() => admin("GET", "space", { query: { count_all } }), (view) => report(view, count_all)),
    commands({ "Space": holdfast("space") }),
  ];
}

function report({ uses, drives }, countsAll) {
  const size = (it) => `${it.bound?.replace("-", " ") ?? ""} ${it.bound === "not-counted" ? "" : bytes(it.bytes)}`;
  const used = (it) => `${bytes(it.capacity_bytes - it.free_bytes)} of ${bytes(it.capacity_bytes)} used`;
  const countAll = !countsAll && uses.some((it) => it.bound?.startsWith("at-")) &&
    h("a.button", { href: href("space", { count_all: "yes" }) }, "Count all rows");
  return [
    card(
      "Kinds of data",
      countAll,
      table([
        ["Kind", (it) => prose(it.title), "main"],
        ["Size", size, "number"],
        ["Most in", ({ largest }) => largest && [name(largest.name), ` (${bytes(largest.bytes)})`], "wide"],
        ["To free it", (it) => (it.bytes > 0 || it.bound) && prose(it.to_free), "wide"],
      ], uses),
    ),
    card("File systems of the drives", null, facts(...Object.entries(drives).map(([at, it]) => [at, used(it)]))),
  ];
}
