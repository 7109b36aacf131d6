// The cost of losing a region, zone, node or drive.

import { admin, may, now } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { h, patch } from "../lib/dom.js";
import { bytes, clock, count, number } from "../lib/format.js";
import { button, commands, errorNotice, later, notice, objectLink, prose } from "../lib/ui.js";

const LISTED = 100;
/** Pages of versions that are checked before the user is asked whether to continue. */
const FIRST_PAGES = 10;
const DATABASE_EFFECTS = {
  survives: ["good", "The database would survive"],
  stops: ["critical", "The database would stop"],
  lost: ["critical", "The database would be lost"],
};

export function lossOf({ region, zone, node, id }) {
  const isRegion = !zone && !id;
  if (!may(isRegion ? "ListVersionsOnlyInRegion" : "CheckLoss")) return null;
  return h(
    "section.stack.loss",
    { "aria-label": "If it is lost" },
    h("div.card-header", h("h3", "If it is lost"), h("small.muted", `as of ${clock(now())}`)),
    isRegion ? regionLoss(region) : localLoss(id ? { region, drive: id } : { region, zone, node }),
    commands(
      isRegion
        ? { "Objects that only this region has": holdfast("region", "plan", region) }
        : { "Failures that a policy survives": holdfast("policy", "check", "default") },
    ),
  );
}

function regionLoss(region) {
  if (!may("GetRegionOutage")) return [metadata(), regionObjects(region)];
  return later(
    () => admin("GET", `regions/${region}/outage`),
    (outage) => [metadata(outage.metadata), regionObjects(region), ...regionWrites(outage)],
  );
}

function localLoss(query) {
  return later(
    () => admin("GET", "topology/loss", { query }),
    (loss) => [metadata(loss.metadata), data(loss), writes(loss), assumptions(loss, query.drive)],
  );
}

/** An older worker reports no `loss`. */
function metadata(loss) {
  const unknown = [loss?.region === null ? "info" : "warning", "The effect on the database is unknown"];
  const [tone, title] = DATABASE_EFFECTS[loss?.database] ?? unknown;
  const caveat = tone !== "good" && "The results below assume that the database is available.";
  return notice(tone, title, loss && prose(`${loss.summary}.`), caveat);
}

function objectList(versions) {
  return h(
    "ul.lost",
    { tabindex: 0 },
    versions.map((it) => h("li", objectLink(it), " ", h("small.muted", bytes(it.size)))),
  );
}

function data(loss) {
  const unreadable = count(loss.unreadable_blobs, "object or part", "objects or parts");
  if (loss.lost.length) {
    const title = loss.is_list_complete
      ? `${count(loss.lost.length, "object")} would be lost`
      : "Objects would be lost, among them these";
    return notice(
      "critical",
      title,
      !loss.is_list_complete && `This region could no longer read ${unreadable}.`,
      objectList(loss.lost),
    );
  }
  if (!loss.is_count_complete) {
    return notice(
      "warning",
      "Not every object could be checked",
      "None of the others would be lost. Select it again to repeat the check.",
    );
  }
  if (loss.unreadable_blobs === 0) {
    return notice(
      "good",
      "No object would be lost",
      loss.fewest_spares !== null && `The worst could lose ${count(loss.fewest_spares, "more fragment")}.`,
    );
  }
  return loss.is_list_complete
    ? notice(
      "warning",
      `This region could no longer read ${unreadable}`,
      "Each has a copy in another region, or belongs to a deleted object or an unfinished upload.",
    )
    : notice(
      "critical",
      `This region could no longer read ${unreadable}`,
      "Those that were checked have a copy in another region, but there are too many to check all.",
    );
}

function writes(loss) {
  const having = (effect) => loss.writes.filter((it) => it.effect === effect);
  const reasons = (list) => list.map((it) => `Policy ${it.policy}: ${it.reason}.`);
  const [stopped, degraded] = [having("stopped"), having("degraded")];
  if (stopped.length) return notice("critical", "Writes would stop", ...reasons(stopped));
  if (degraded.length) {
    return notice(
      "warning",
      "Writes would continue with fewer fragments",
      `Repair adds the others once there are drives for them. This affects the policies ${
        degraded.map((it) => it.policy).join(", ")
      }.`,
    );
  }
  return notice("good", "Writes would continue");
}

function assumptions({ offline_drives }, isDrive) {
  return h(
    "small.muted",
    offline_drives > 0 &&
      `This assumes that the ${
        offline_drives === 1 ? "drive that is" : `${offline_drives} drives that are`
      } offline now stay so. `,
    !isDrive && "It covers drives only, not gateways or database servers in the same place.",
  );
}

function regionWrites({ buckets, has_database_leader }) {
  const stopped = buckets.filter((it) => it.writes === "stop").map((it) => it.bucket);
  const names = stopped.slice(0, 10).join(", ") +
    (stopped.length > 10 ? ` and ${number(stopped.length - 10)} more` : "");
  return [
    stopped.length > 0 &&
    notice(
      "critical",
      "Writes that wait for this region may stop",
      `Buckets: ${names}.`,
      prose("they continue once you run `holdfast admin region down`."),
    ),
    has_database_leader &&
    notice("warning", "The database's leader is in this region", "All writes would wait for its failover."),
    h("small.muted", "Clients of this region's gateways would need another endpoint."),
  ];
}

/** Yields each page of each bucket, as `region plan` reads them. */
async function* pagesOnlyIn(region) {
  let buckets = { next: undefined };
  do {
    buckets = await admin("GET", "buckets", { query: { after: buckets.next } });
    for (const { name: bucket } of buckets.buckets.filter((it) => it.objects.count > 0)) {
      let page = { next: undefined };
      do {
        page = await admin("GET", `regions/${region}/alone`, { query: { bucket, after: page.next } });
        yield { ...page, bucket };
      } while (page.next);
    }
  } while (buckets.next);
}

function regionObjects(region) {
  const [box, pages] = [h("div.stack"), pagesOnlyIn(region)];
  const found = { checked: 0, lost: 0, listed: [], offline: 0, isDone: false, budget: 0 };

  function draw() {
    const { checked, lost, listed, offline, isDone, budget } = found;
    const result = lost > 0
      ? notice(
        "critical",
        `${isDone ? "" : "At least "}${count(lost, "object")} would be lost`,
        "No other region has all their bytes.",
        objectList(listed),
      )
      : isDone && notice("good", "No object would be lost", "Every object has a complete copy in another region.");
    const control = budget > 0
      ? button("Stop", () => found.budget = 0)
      : button("Check the rest", () => scan(Infinity));
    patch(
      box,
      h("div", result),
      !isDone && h("div.actions", h("span.muted", `${count(checked, "version")} checked so far`), control),
      offline > 0 && h("small.muted", `This assumes that the offline drives of other regions (${offline}) come back.`),
    );
  }

  async function scan(budget) {
    found.budget = budget;
    try {
      do {
        draw();
        const { done, value: page } = await pages.next();
        found.isDone = done;
        if (done) break;
        found.checked += page.looked_at;
        found.lost += page.versions.length;
        found.offline = page.offline_drives;
        found.listed.push(
          ...page.versions.slice(0, LISTED - found.listed.length).map((it) => ({ ...it, bucket: page.bucket })),
        );
      } while (--found.budget > 0 && box.isConnected);
      draw();
    } catch (error) {
      patch(box, errorNotice(error));
    }
  }

  scan(FIRST_PAGES);
  return box;
}
