// The gateways, workers and database servers of the topology page.

import { h, name } from "../lib/dom.js";
import { bytes, date, duration, number } from "../lib/format.js";
import { badge, card, table } from "../lib/ui.js";

const SHOWN = 50;
const DATABASE_TONES = { leader: "good", standby: "good", disconnected: "warning" };

export function services(status) {
  return [processes(status), database(status), drills(status)];
}

function titled(title, ...details) {
  return [h("strong", name(title)), h("div", h("small.muted", details.filter(Boolean).join(" · ")))];
}

/** `serve` lists no processes. */
function processes({ processes }) {
  const state = (it) =>
    it.online ? badge("online", "good") : badge(`offline for ${duration(it.last_seen_seconds)}`, "critical");
  return processes.length > 0 && card(
    "Gateways and workers",
    processes.length > SHOWN && h("small.muted", `${SHOWN} of ${number(processes.length)}, offline ones first`),
    table([
      ["Process", (it) => titled(it.address, it.name, it.version), "main"],
      ["Role", (it) => it.roles.join(", ")],
      ["Region", (it) => it.region, "wide"],
      ["State", state],
    ], processes.toSorted((a, b) => a.online - b.online).slice(0, SHOWN)),
  );
}

function database({ database_servers: servers, journal }) {
  if (journal) {
    const state = journal.state === "whole"
      ? badge("online", "good")
      : badge(journal.state, journal.state === "stopped" ? "critical" : "warning");
    const copies = `${journal.holders.length} of ${journal.holders_wanted}`;
    return card(
      "Gateway and database",
      state,
      h("p.muted", `Both run in this process. The database's journal has ${copies} copies on the drives.`),
    );
  }
  const server = (it) =>
    titled(
      it.name,
      it.reason,
      it.lag_bytes !== null && `${bytes(it.lag_bytes)} behind`,
      it.role === "leader" && `Standbys: ${it.standbys.join(", ") || "none"}`,
    );
  return servers.length > 0 && card(
    "Database servers",
    null,
    table([
      ["Server", server, "main"],
      ["Region", (it) => it.region ?? "Unknown", "wide"],
      [
        "State",
        (it) => badge(it.connection_failed ? "connection failed" : it.role, DATABASE_TONES[it.role] ?? "critical"),
      ],
    ], servers),
  );
}

function drills({ drills = [] }) {
  const passed = (it) => it.passed_ms !== null && `Last passed ${date(it.passed_ms)}: ${it.covered}`;
  const state = (it) => {
    if (it.failure) return badge("failed", "warning");
    return it.passed_ms === null ? badge("not run yet") : badge("passed", "good");
  };
  return drills.length > 0 && card(
    "Recovery drills",
    null,
    table([
      ["Region", (it) => titled(it.region, it.failure, passed(it)), "main"],
      ["State", state],
    ], drills),
  );
}
