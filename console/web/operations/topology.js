// A picture of regions, zones, nodes and drives. Each can be selected to see its details and what its loss would cost.

import { admin, may } from "../lib/api.js";
import { fill, h, name, patch } from "../lib/dom.js";
import { baseName, bytes, count, number } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, bar, button, facts, header, live, notice, pager, progress, prose } from "../lib/ui.js";
import { addDrive, addNode, driveActions, nodeActions } from "./drives.js";
import { lossOf } from "./loss.js";
import { briefStatus, fillTone, groupNotice, groups } from "./overview.js";
import { services } from "./services.js";

/** The most nodes on a page. If they have more drives than this, only the selected node shows its drives. */
const PAGE = 100;
const LEVELS = ["region", "zone", "node"];
const OUTAGES = ["objects-unreadable", "region-offline", "versions-lost"];
const REDUCTIONS = ["zone-offline", "node-offline", "drive-offline", "redundancy-reduced"];
const MAX_PROBLEMS = 3;

const TONES = { online: "good", draining: "info", "read-only": "warning", degraded: "warning", empty: "neutral" };

function tone(state) {
  return TONES[state] ?? "critical";
}

function usedShare({ capacity_bytes, free_bytes }) {
  return capacity_bytes && 1 - free_bytes / capacity_bytes;
}

function kindOf(unit) {
  return unit.id ? "drive" : LEVELS.findLast((it) => unit[it]);
}

/** A unit is `{ region, zone, node, id }`, without the levels below its own. */
function isIn(drive, unit) {
  return Object.entries(unit).every(([level, value]) => drive[level] === value);
}

export function topologyPage(params) {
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
    if (unit.node && !latest.drives.some((it) => isIn(it, unit))) picture.refresh();
    panel.focus();
  };
  const loadAll = async () => {
    const node = selected?.node;
    const [topology, ...others] = await Promise.all([
      admin("GET", "topology", { query: { limit: PAGE, after: params.after, node } }),
      may("GetStatus") && briefStatus({ processes: true }),
      may("GetRepair") && admin("GET", "repair"),
    ]);
    // If another node was selected meanwhile, its drives may be missing.
    return node === selected?.node ? [{ ...topology, ...topology.page }, ...others] : loadAll();
  };
  const load = () =>
    loadAll().catch((error) => {
      fill(health);
      fill(cost);
      basis = null;
      throw error;
    });
  const picture = live(3, load, ([topology, status, repair]) => {
    latest = { ...topology, regions: status.regions ?? [], then: picture.refresh };
    patch(health, status && banner(status, repair, topology));
    patch(
      actions,
      latest.nodes.length > 0 && may("AddNode") && button("Add node", () => addNode(latest), { symbol: "plus" }),
      may("AddDrive") && button("Add drive", () => addDrive(latest), { look: "primary", symbol: "plus" }),
    );
    // A result must not outlive the state that it was computed for.
    const state = JSON.stringify([topology.fingerprint, status.at_risk?.fewest_spares]);
    if (selected && state !== basis) fill(cost, lossOf(selected));
    basis = state;
    if (selected) patch(summary, describe(selected, latest));
    return [
      regions(latest, { select, selected: JSON.stringify(selected) }),
      topology.node_count > PAGE &&
      h("small.muted", `${count(topology.node_count, "node")}. Those that are not online are on the first pages.`),
      pager("topology", params, topology.next && { after: topology.next }),
      status && services(status),
    ];
  });
  return [header("Topology", null, actions), health, h("div.with-panel", picture, panel)];
}

/** Green only if no region has a problem. */
function banner(status, repair, topology) {
  const isElsewhere = ({ region }) => region && region !== status.region;
  const isShown = ({ code, subject }) => OUTAGES.includes(code) || (REDUCTIONS.includes(code) && isElsewhere(subject));
  const problems = groups(status.findings).filter((group) => group.some(isShown));
  const isIntactHere = status.at_risk?.at_risk === 0;
  return h(
    "section.stack",
    { "aria-label": "Redundancy" },
    problems.slice(0, MAX_PROBLEMS).map((it) => groupNotice(it)),
    problems.length > MAX_PROBLEMS && h("a", { href: href("overview") }, "Show all findings"),
    !(isIntactHere && problems.length > 0) && redundancy(status, repair, topology),
  );
}

function redundancy({ at_risk: risk, debts, regions, region }, repair, { units, drives }) {
  const where = regions.length > 1 ? ` in ${region}` : "";
  if (!risk) {
    return notice(
      "info",
      `Counting the objects at risk${where}`,
      "Wait for the result before you take anything else away.",
    );
  }
  if (risk.at_risk === 0 && debts === 0) {
    if (units.some((it) => it.region === region && ["degraded", "offline"].includes(it.state))) {
      return notice(
        "warning",
        `Some drives${where} need attention`,
        "Every object has all its fragments, but not every drive works. Bring them back or replace them.",
      );
    }
    const advice = drives.some((it) => it.draining?.drained) && "Select a drive marked “empty” to remove it.";
    return notice("good", `Full redundancy${where}`, "Every object has all its fragments.", advice);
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
    const share = usedShare(it);
    const label = `Drive ${it.path} on ${it.node}: ${it.state}, ${Math.round(share * 100)} % full`;
    return pick(
      `drive.${tone(it.draining?.drained ? "empty" : it.state)}`,
      { region: it.region, zone: it.zone, node: it.node, id: it.id },
      label,
      name(baseName(it.path)),
      h("small", it.draining?.drained ? "empty" : it.state === "online" ? `${Math.round(share * 100)} %` : it.state),
      h(`span.fill.${fillTone(share)}`, { style: `width: ${Math.round(share * 100)}%` }),
    );
  };
  const level = ([kind, ...below], parent) => {
    if (!kind) return view.drives.filter((it) => isIn(it, parent)).map(drive);
    return view.units.filter((it) => kindOf(it) === kind && isIn(it, parent)).map((totals) => {
      const { [kind]: title, state } = totals;
      const unit = { ...parent, [kind]: title };
      const members = level(below, unit);
      return h(
        `div.unit.${kind}`,
        pick(
          "unit-title",
          unit,
          `${prose(kind)[0]} ${title}: ${state}`,
          h("small.muted", kind),
          name(title),
          state !== "online" && badge(state, tone(state)),
          !members.length &&
            h("small.muted.totals", `${count(totals.drives, "drive")}, ${Math.round(usedShare(totals) * 100)} % full`),
        ),
        members.length > 0 && h("div.members", members),
      );
    });
  };
  const isDense = view.units.some((it) => it.node && !view.drives.some((drive) => drive.node === it.node));
  return h(
    isDense ? "div.stack.dense" : "div.stack",
    isDense && h("small.muted", "Select a node to see its drives."),
    level(LEVELS, {}),
  );
}

function describe(unit, view) {
  const kind = kindOf(unit);
  const drives = view.drives.filter((it) => isIn(it, unit));
  const it = unit.id ? drives[0] : view.units.find((it) => kindOf(it) === kind && isIn(it, unit));
  if (!it) {
    return view.node_count > PAGE
      ? [h("h2", "Not on this page"), h("p.muted", "It was removed, or has moved to another page.")]
      : [h("h2", "Removed"), h("p.muted", "It is no longer part of the store.")];
  }
  const node = kind === "node" && view.nodes.find((it) => it.name === unit.node);
  const isElsewhere = unit.region !== view.here;
  return h(
    "div.stack",
    h("h2", prose(kind), " ", name(unit.id ? it.path : unit[kind])),
    facts(
      ["State", [
        badge(it.state, tone(it.state)),
        view.regions.some((it) => it.name === unit.region && it.declared_down) && badge("declared down", "warning"),
      ]],
      ["Cause", unit.id ? it.reason : node?.reason],
      ["Used", [`${Math.round(usedShare(it) * 100)} %`, bar(usedShare(it), "Used space", fillTone(usedShare(it)))]],
      ["Capacity", unit.id && it.capacity_bytes > 0 && bytes(it.capacity_bytes)],
      ["Drives", !unit.id && number(it.drives)],
      ["Node", unit.id && name(it.node)],
      ["Class", unit.id && it.class !== "default" && it.class],
      ["Version", node?.version],
      ["Id", unit.id && h("code", unit.id)],
    ),
    it.draining && drainProgress(it.draining),
    isElsewhere && (unit.id || node) &&
      h("small.muted", `To change it, open the console of a gateway in ${unit.region}.`),
    !isElsewhere && drives.length > 0 &&
      h("div.actions", unit.id ? driveActions(it, view) : node && nodeActions(node, drives, view)),
  );
}

function drainProgress(drain) {
  if (drain.drained) return notice("good", "Drained", "Its data is on other drives, so it can be removed.");
  return notice(
    drain.obstacle ? "warning" : "info",
    "Moving its data to other drives",
    progress(drain.progress),
    drain.obstacle && prose(drain.obstacle),
  );
}
