// The size of each kind of data in the whole store, and the command that frees it.

import { admin } from "../lib/api.js";
import { h, name } from "../lib/dom.js";
import { bytes } from "../lib/format.js";
import { href } from "../lib/router.js";
import { card, later, prose, table } from "../lib/ui.js";

export function spaceCard(params) {
  return later(() => admin("GET", "space", { query: { count_all: params.count_all } }), (view) => report(view, params));
}

function report({ uses, drives }, params) {
  const size = (it) => `${it.bound?.replace("-", " ") ?? ""} ${it.bound === "not-counted" ? "" : bytes(it.bytes)}`;
  const kind = (it) => [h("div", prose(it.title)), h("small.muted", prose(it.to_free))];
  const used = ([region, it]) =>
    ` The drives' file systems in ${region} use ${bytes(it.capacity_bytes - it.free_bytes)} of ${
      bytes(it.capacity_bytes)
    }.`;
  const countAll = !params.count_all && uses.some((it) => it.bound?.startsWith("at-")) &&
    h("a.button", { href: href("usage", { ...params, count_all: "yes" }) }, "Count all rows");
  return card(
    "Where the space is",
    countAll,
    h("p.muted", "Sizes are without parity and replicas.", Object.entries(drives).map(used)),
    table([
      ["Kind, and how to free it", kind, "main"],
      ["Size", size, "number"],
      ["Most in", ({ largest }) => largest && [name(largest.name), ` (${bytes(largest.bytes)})`], "wide wraps"],
    ], uses.filter((it) => it.bytes > 0 || it.bound === "not-counted")),
  );
}
