// Imports and caches of other stores, and replication to other buckets.

import { admin, may } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, count, duration, number } from "../lib/format.js";
import { badge, button, card, commands, empty, header, live, notice, progress, prose, table } from "../lib/ui.js";
import { importSteps, startImport } from "./imports.js";
import { pins } from "./safe_points.js";

const SHOWN_DIFFERENCES = 50;
const SHOWN_BUCKETS = 10;

async function load() {
  const [{ imports }, { caches }, { routes }] = await Promise.all([
    may("ListImports") ? admin("GET", "imports") : { imports: [] },
    may("ListCaches") ? admin("GET", "caches") : { caches: [] },
    admin("GET", "link-status"),
  ]);
  const troubled = [...imports, ...routes].filter((it) => it.differences || it.problems).map((it) => it.bucket);
  const buckets = may("ListLinkDifferences") ? [...new Set(troubled)].slice(0, SHOWN_BUCKETS) : [];
  const pages = await Promise.all(buckets.map(async (bucket) => {
    const page = await admin("GET", `buckets/${bucket}/differences`, { query: { limit: SHOWN_DIFFERENCES } });
    return { bucket, ...page };
  }));
  const replication = caches.length > 0 && may("GetReplication") &&
    await admin("GET", "replication", { query: { limit: 1 } });
  const pinned = replication.pins?.filter((pin) => caches.some((it) => it.bucket === pin.bucket)) ?? [];
  return { imports, caches, pinned, routes, pages };
}

export function linksPage() {
  return [
    header(
      "Imports and links",
      "Buckets that come from another store, or that are replicated to another bucket.",
      may("StartImport") && button("Start import", startImport, { look: "primary", symbol: "plus" }),
    ),
    live(3, load, ({ imports, caches, pinned, routes, pages }) => [
      imports.length > 0 && importsCard(imports),
      caches.length > 0 && cachesCard(caches),
      pinned.length > 0 && pins({ pins: pinned }),
      routes.length > 0 && routesCard(routes),
      pages.filter((it) => it.differences.length).map(differencesCard),
      !imports.length && !caches.length && !routes.length &&
      empty(
        "replication",
        "No imports or links",
        prose("start an import to move in, or register a destination with `holdfast admin link add`."),
      ),
    ]),
    commands({
      "Imports": holdfast("import", "status"),
      "Caches": holdfast("cache", "status"),
      "Replication to other buckets": holdfast("link", "status"),
    }),
  ];
}

function importsCard(imports) {
  const state = (it) => {
    if (it.error) return badge("waiting", "warning");
    if (it.problems && it.phase === "copied") return badge("incomplete", "warning");
    if (it.missing_space_bytes && it.phase === "copied") return badge("no space", "warning");
    if (it.releases && it.phase === "copying") return badge("releasing", "info");
    return badge(it.phase, it.problems ? "warning" : it.phase === "finished" ? "good" : "info");
  };
  const advance = (it) =>
    ["copying", "verifying", "finishing"].includes(it.phase) && it.bytes_total
      ? progress({ done: it.bytes_done, total: it.bytes_total, unit: "bytes", eta_seconds: it.left_seconds })
      : `${count(it.versions_done, "version")}, ${bytes(it.bytes_done)}`;
  const open = imports.filter((it) => it.phase !== "finished");
  return card(
    "Imports",
    open.length > 1 && importSteps(open),
    table([
      ["Bucket", (it) => name(it.bucket), "main"],
      ["Source", (it) => it.link ?? "", "wide"],
      ["State", state],
      ["Progress", advance, "number"],
      ["", (it) => h("div.actions", importSteps([it])), "end"],
    ], imports),
    imports.map((it) => trouble(it.bucket, it.error, it.problems, it.first_problems)),
    imports.filter((it) => it.missing_space_bytes).map((it) =>
      notice(
        "warning",
        it.bucket,
        `It is served from MinIO's files, because its copy needs ${
          bytes(it.missing_space_bytes)
        } more free space. A release moves it with less.`,
      )
    ),
    imports.filter((it) => it.set_aside_bucket).map((it) =>
      notice(
        "info",
        it.bucket,
        `The source has deleted or lost ${
          count(it.set_aside, "version")
        }. Bucket ${it.set_aside_bucket} keeps their bytes.`,
      )
    ),
    imports.filter((it) => it.deleted_at_source).map((it) =>
      notice(
        "info",
        it.bucket,
        `The source has deleted ${count(it.deleted_at_source, "version")} after the copy: kept here.`,
      )
    ),
  );
}

function cachesCard(caches) {
  const state = (it) => {
    if (it.is_removed) return badge("removing", "info");
    return it.error ? badge("failing", "warning") : badge("serving", "good");
  };
  return card(
    "Caches",
    null,
    table([
      ["Bucket", (it) => name(it.bucket), "main"],
      ["Source", (it) => `${it.link}/${it.source_bucket}`, "wide"],
      ["State", state],
      ["Size", (it) => `${bytes(it.bytes)} of ${bytes(it.budget_bytes)}`, "number wide"],
      ["Hits", (it) => `${number(it.hits)} of ${number(it.hits + it.misses)}`, "number"],
      ["Fetched", (it) => bytes(it.fetched_bytes), "number wide"],
      ["Saved", (it) => bytes(it.saved_bytes), "number"],
    ], caches),
    caches.map((it) => it.error && notice("warning", `${it.bucket} is failing`, it.error)),
  );
}

function routesCard(routes) {
  const state = (it) => {
    if (it.differences && !it.error) return badge("differs", "warning");
    if (it.error || it.failed) return badge(it.error ? "waiting" : "failing", "warning");
    if (it.is_comparing || it.pending) return badge(it.is_comparing ? "comparing" : "sending", "info");
    return badge("up to date", "good");
  };
  return card(
    "Replication to other buckets",
    null,
    table([
      ["Bucket", (it) => name(it.bucket), "main"],
      ["Destination", (it) => [name(it.destination), it.is_mirror && " (mirror)"]],
      ["State", state],
      ["Pending", (it) => number(it.pending), "number wide"],
      ["Failed", (it) => number(it.failed), "number wide"],
      ["Lag", (it) => duration(it.lag_seconds), "number"],
    ], routes),
    routes.map((it) => trouble(`${it.bucket} to ${it.destination}`, it.error, it.failed, it.failures)),
  );
}

function differencesCard({ bucket, differences, next }) {
  const state = (it) => {
    if (it.keep) return it.keep === "both" ? badge("accepted") : badge(`keeping ${it.keep}`, "info");
    return badge(it.kind === "mismatch" ? "differs" : it.kind.replace("_", " "), "warning");
  };
  return card(
    `Conflicts of ${bucket}`,
    null,
    table([
      ["Key or setting", (it) => it.setting ? `setting ${it.setting}` : name(it.key), "main"],
      ["Other side", (it) => name(it.destination ?? "import source"), "wide"],
      ["Reason", (it) => it.reason, "wide"],
      ["State", state],
      ["Choice", (it) => may("ResolveDifferences") && button("Resolve", () => resolve(bucket, it))],
    ], differences),
    next && prose(`\`holdfast admin link conflicts ${bucket}\` lists the rest.`),
  );
}

function resolve(bucket, { key, setting, destination, kind, reason }) {
  const sides = destination && kind === "left_out" ? [] : [["here", "This store's"], ["there", "The other store's"]];
  if (kind === "only_there") sides.shift();
  ask({
    title: "Resolve a conflict",
    text: [name(key ?? setting), `: ${reason}. Without versioning, the side that you don't keep is lost.`],
    fields: [{
      name: "keep",
      label: "Keep",
      value: "both",
      options: [["both", "Both: accept the conflict"], ...sides],
    }],
    submit: "Resolve",
    danger: true,
    command: ({ keep }) => holdfast("link", "resolve", bucket, { key, setting, destination, keep }),
    run: async ({ keep }) => {
      const body = { key, setting, destination, keep };
      const { chosen } = await admin("POST", `buckets/${bucket}/differences`, { body });
      return chosen ? "the choice is stored" : "the key has changed meanwhile: choose again";
    },
  });
}

function trouble(subject, error, total, keys) {
  return [
    error && notice("warning", `${subject} is waiting`, error),
    total > 0 &&
    notice(
      "warning",
      `${subject}: problems with ${count(total, "key")}`,
      h("ul", keys.slice(0, 10).map((it) => h("li", name(it.key), `: ${it.reason}`))),
    ),
  ];
}
