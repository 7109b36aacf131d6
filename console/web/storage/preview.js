// The cost of a storage policy and the failures that it survives, as the server computes them.

import { admin } from "../lib/api.js";
import { h, icon } from "../lib/dom.js";
import { bytes, count } from "../lib/format.js";
import { prose } from "../lib/ui.js";
import { layoutText, times } from "./layouts.js";

/** From the best to the worst. */
const WRITES = {
  unaffected: ["good", "Reads and writes continue."],
  degraded: ["good", "Reads continue, and writes with fewer fragments."],
  stopped: ["warning", "Reads continue. Writes stop."],
};

/** Shows `change` applied to the policy `stored`. Without `stored` it is a new policy. */
export async function preview(stored, change) {
  const view = await admin("POST", `policies/${stored?.name ?? "new"}/preview`, { body: change });
  const regions = [...Map.groupBy(view.layouts, (it) => it.region).values()];
  const total = regions.reduce((sum, [main]) => sum + main.overhead, 0);
  const hasRegions = view.metadata.some((it) => it.region);
  return [
    h(
      "div",
      h("p.figure", times(total)),
      h(
        "small.muted",
        `1 TB of large objects${hasRegions ? ` written in ${regions[0][0].region}` : ""} takes ${
          Number(total.toFixed(2))
        } TB on the drives.`,
      ),
    ),
    regions.map((it) => inRegion(it, regions.length > 1)),
    hasRegions && h("div.outcomes", outcome("A region", ...regionLoss({ ...stored, ...change }))),
    view.metadata.some((it) => it.region && it.database !== "survives") &&
    h("small.warning", "The database may not survive the loss of a region, and no object can be read without it."),
    h(
      "details",
      h("summary", h("small", "Assumes complete objects and a working database")),
      h("div.lines", view.metadata.map((it) => h("small.muted", prose(`${it.summary}.`)))),
    ),
  ];
}

function usedFor({ used_for }) {
  return used_for.replace(/(?<=below |from )(\d+) bytes/g, (_, size) => bytes(Number(size)));
}

function outcome(lost, tone, text) {
  return h(`div.outcome.${tone}`, icon(tone), h("span", h("strong", `${lost} lost: `), text));
}

/** Each line is the worst case among the region's layouts. */
function inRegion(layouts, hasOthers) {
  const [main, ...others] = layouts;
  const least = (field) => Math.min(...layouts.map((it) => it[field]));
  const [spares, atFirst] = [least("spares"), least("spares_at_acknowledgement")];
  const failure = ({ domain }, index) => {
    const cases = layouts.map((it) => it.failures[index]);
    const writes = Object.keys(WRITES).findLast((effect) => cases.some((it) => it.writes === effect));
    const loss = ["critical", hasOthers ? "This region loses its copies." : "Objects are lost."];
    return outcome(`A ${domain}`, ...cases.some((it) => it.loses) ? loss : WRITES[writes]);
  };
  const [drive, ...larger] = main.failures.map(failure);
  return h(
    "div.outcomes",
    h(
      "h3",
      hasOthers ? `${main.region}: ${layoutText(main.layout)}, ${times(main.overhead)}` : layoutText(main.layout),
    ),
    others.map((it) => h("small.muted", `${layoutText(it.layout)} (${times(it.overhead)}) for ${usedFor(it)}`)),
    drive,
    spares > 1 && outcome(`${spares} drives`, "good", "Reads continue. Writes stop if too few drives remain."),
    larger,
    atFirst < spares && h("small.muted", `A write is acknowledged once it can lose ${count(atFirst, "drive")}.`),
  );
}

function regionLoss({ regions = [], filters = [], commit = "async" }) {
  if (!regions.length) return ["critical", "The objects that were written there are lost."];
  if (regions.length === 1) {
    return ["critical", `Objects written in ${regions[0].region} have no other copy. Choose a second region.`];
  }
  const filtered = filters.length ? " Objects that match no copy filter are lost." : "";
  if (commit === "async") return ["warning", `Objects that were not yet copied are lost.${filtered}`];
  const stops = commit === "sync" || Number(commit.split(":")[1]) === regions.length - 1;
  return [
    filtered || stops ? "warning" : "good",
    `${filtered || "New objects survive."}${stops ? " Writes stop until you declare it down." : ""}`,
  ];
}
