// A picture of regions, zones, nodes and drives. Each can be selected to see its details and what its loss would cost.

import { admin, may } from "../lib/api.js";
import { fill, h, name, patch } from "../lib/dom.js";
import { baseName, bytes, count } from "../lib/format.js";
import { badge, bar, button, facts, header, live, notice, progress, prose } from "../lib/ui.js";
import { addDrive, addNode, driveActions, nodeActions } from "./drives.js";
import { lossOf } from "./loss.js";
import { fillTone } from "./overview.js";

/** With more drives than this, each is a small square. */
const DENSE = 96;
const LEVELS = ["region", "zone", "node"];

const TONES = { online: "good", draining: "info", "read-only": "warning", degraded: "warning", empty: "neutral" };

function tone(state) {
  return TONES[state] ?? "critical";
}

function usedShare(drives) {
  const sum = (field) => drives.reduce((total, it) => total + it[field], 0);
  return sum("capacity_bytes") && 1 - sum("free_bytes") / sum("capacity_bytes");
}

/** A unit is `{ region, zone, node, id }`, without the levels below its own. */
function isIn(drive, unit) {
  return Object.entries(unit).every(([level, value]) => drive[level] === value);
}

export function topologyPage() {
  let [selected, latest, basis] = [null, null, null];
  const [summary, cost] = [h("div"), h("div")];
  const panel = h("aside.card.panel", { "aria-label": "Selection", tabindex: -1 }, summary, cost);
  fill(
    summary,
    h("h2", "What if it fails?"),
    h("p.muted", "Select a region, zone, node or drive to see what its loss would cost."),
  );
  const actions = h("div.actions");
  const health = h("div");

  const select = (unit) => {
    selected = unit;
    fill(cost, lossOf(unit));
    picture.redraw();
    panel.focus();
  };
  const load = () =>
    Promise.all([
      admin("GET", "topology"),
      may("GetStatus") && admin("GET", "status"),
      may("GetRepair") && admin("GET", "repair"),
    ]).catch((error) => {
      fill(health);
      fill(cost);
      basis = null;
      throw error;
    });
  const picture = live(3, load, ([topology, status, repair]) => {
    latest = { ...topology, nodes: status.nodes ?? [], regions: status.regions ?? [], then: picture.refresh };
    patch(health, status && redundancy(status, repair));
    patch(
      actions,
      latest.nodes.length > 0 && may("AddNode") && button("Add node", () => addNode(latest), { symbol: "plus" }),
      may("AddDrive") && button("Add drive", () => addDrive(latest), { look: "primary", symbol: "plus" }),
    );
    // A result must not outlive the state that it was computed for.
    const state = JSON.stringify([topology.drives.map((it) => it.id + it.state), status.at_risk?.fewest_spares]);
    if (selected && state !== basis) fill(cost, lossOf(selected));
    basis = state;
    if (selected) patch(summary, describe(selected, latest));
    return regions(latest, { select, selected: JSON.stringify(selected) });
  });
  return [header("Topology", null, actions), health, h("div.with-panel", picture, panel)];
}

function redundancy({ at_risk: risk, debts, regions, region }, repair) {
  const where = regions.length > 1 ? ` in ${region}` : "";
  if (!risk) {
    return notice(
      "info",
      `Counting the objects at risk${where}`,
      "Wait for the result before you take anything else away.",
    );
  }
  if (risk.at_risk === 0 && debts === 0) {
    return notice("good", `Full redundancy${where}`, "Every object has all its fragments.");
  }
  const repairing = repair && [
    repair.progress.total > 0 && progress(repair.progress),
    repair.state === "paused" && "Repair is paused. Resume it under Background work.",
    repair.blocked > 0 &&
    `${count(repair.blocked, "fragment")} can't be rebuilt: ${
      repair.last_error || "a drive to read from or write to is missing"
    }.`,
  ];
  if (risk.unreadable > 0) {
    return notice(
      "critical",
      `${count(risk.unreadable, "object or part", "objects or parts")} can't be read${where}`,
      "Bring the offline drives back.",
      repairing,
    );
  }
  const amount = risk.at_risk > 0
    ? `${
      count(risk.at_risk, "object or part lacks", "objects or parts lack")
    } fragments. The worst can lose ${risk.fewest_spares} more.`
    : "Some fragments wait for repair.";
  return notice("warning", `Reduced redundancy${where}`, amount, repairing);
}

function regions(view, { select, selected }) {
  const pick = (look, unit, label, ...content) =>
    h(`button.${look}`, {
      type: "button",
      "aria-label": label,
      title: label,
      "aria-pressed": String(JSON.stringify(unit) === selected),
      onclick: () => select(unit),
    }, content);
  const drive = (it) => {
    const share = usedShare([it]);
    const label = `Drive ${it.path} on ${it.node}: ${it.state}, ${Math.round(share * 100)} % full`;
    return pick(
      `drive.${tone(it.state)}`,
      { region: it.region, id: it.id },
      label,
      name(baseName(it.path)),
      h("small", it.draining?.drained ? "empty" : it.state === "online" ? `${Math.round(share * 100)} %` : it.state),
      h(`span.fill.${fillTone(share)}`, { style: `width: ${Math.round(share * 100)}%` }),
    );
  };
  const level = (drives, [kind, ...below], parent) => {
    if (!kind) return drives.map(drive);
    return [...Map.groupBy(drives, (it) => it[kind])].map(([title, members]) => {
      const [unit, state] = [{ ...parent, [kind]: title }, stateOf(members)];
      return h(
        `div.unit.${kind}`,
        pick(
          "unit-title",
          unit,
          `${prose(kind)[0]} ${title}: ${state}`,
          h("small.muted", kind),
          name(title),
          state !== "online" && badge(state, tone(state)),
        ),
        h("div.members", level(members, below, unit)),
      );
    });
  };
  return h(view.drives.length > DENSE ? "div.stack.dense" : "div.stack", level(view.drives, LEVELS, {}));
}

function stateOf(drives) {
  if (drives.every((it) => tone(it.state) === "critical")) return "offline";
  if (drives.some((it) => ["critical", "warning"].includes(tone(it.state)))) return "degraded";
  return drives.some((it) => it.state === "draining") ? "draining" : "online";
}

function describe(unit, view) {
  const drives = view.drives.filter((it) => isIn(it, unit));
  if (!drives.length) return [h("h2", "Removed"), h("p.muted", "It is no longer part of the store.")];
  const [first] = drives;
  const kind = unit.id ? "drive" : LEVELS.findLast((it) => it in unit);
  const state = unit.id ? first.state : stateOf(drives);
  const node = kind === "node" && view.nodes.find((it) => it.name === unit.node);
  const isElsewhere = unit.region !== view.here;
  return h(
    "div.stack",
    h("h2", prose(kind), " ", name(unit.id ? first.path : unit[kind])),
    facts(
      ["State", [
        badge(state, tone(state)),
        view.regions.some((it) => it.name === unit.region && it.declared_down) && badge("declared down", "warning"),
      ]],
      ["Cause", unit.id ? first.reason : node?.reason],
      ["Used", [
        `${Math.round(usedShare(drives) * 100)} %`,
        bar(usedShare(drives), "Used space", fillTone(usedShare(drives))),
      ]],
      ["Capacity", unit.id && first.capacity_bytes > 0 && bytes(first.capacity_bytes)],
      ["Drives", !unit.id && String(drives.length)],
      ["Node", unit.id && name(first.node)],
      ["Class", unit.id && first.class !== "default" && first.class],
      ["Version", node?.version],
      ["Id", unit.id && h("code", unit.id)],
    ),
    drainProgress(drives),
    isElsewhere && (unit.id || node) &&
      h("small.muted", `To change it, open the console of a gateway in ${unit.region}.`),
    !isElsewhere && h("div.actions", unit.id ? driveActions(first, view) : node && nodeActions(node, drives, view)),
  );
}

function drainProgress(drives) {
  const drains = drives.map((it) => it.draining).filter(Boolean);
  if (!drains.length) return null;
  if (drains.every((it) => it.drained)) {
    return notice("good", "Drained", "Its data is on other drives, so it can be removed.");
  }
  const sum = (field) => drains.reduce((total, it) => total + it.progress[field], 0);
  const eta = Math.max(...drains.map((it) => it.progress.eta_seconds ?? 0));
  const obstacle = drains.find((it) => it.obstacle)?.obstacle;
  return notice(
    obstacle ? "warning" : "info",
    "Moving its data to other drives",
    progress({ done: sum("done"), total: sum("total"), unit: "bytes", eta_seconds: eta }),
    obstacle && prose(obstacle),
  );
}
