// The safe points and pins of the replication page.

import { bucketPath } from "../history/points.js";
import { admin, may, s3 } from "../lib/api.js";
import { holdfast, holdfastPin } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, date, duration, number } from "../lib/format.js";
import { go } from "../lib/router.js";
import { badge, button, card, progress, table } from "../lib/ui.js";

export function safePoints({ safe_points: points, as_of_ms: now }) {
  if (!points) return null;
  const age = (it) => [
    it.as_of_ms !== null
      ? `${duration(Math.max(0, now - it.as_of_ms) / 1000)} ago`
      : it.dropped_ms !== null
      ? badge("Dropped for space", "warning")
      : "None yet",
    it.as_of_ms !== null && it.is_outdated && badge("By earlier rules"),
    it.lost > 0 && badge(`${number(it.lost)} lost`, "critical"),
    it.is_damaged && badge("Damaged copies", "warning"),
  ];
  return card(
    "Safe points",
    null,
    h(
      "p.muted",
      "Automatic snapshots to which a bucket can return if the other regions are lost. The oldest come first.",
    ),
    table([
      ["Bucket", (it) => name(it.bucket), "main"],
      ["Region", (it) => it.region],
      ["Intact as of", age, "number"],
      ["Bucket's points hold", (it) => bytes(it.kept.bytes), "number"],
      ["Waits for", (it) => it.waits_for === null ? "" : name(it.waits_for), "wide"],
      ["", (it) => may("NameSafePoint") && it.as_of_ms !== null && button("Keep", () => keep(it)), "end"],
    ], points),
  );
}

function keep({ bucket, region }) {
  ask({
    title: "Keep a safe point",
    text: [
      `A snapshot keeps the point that ${region} now has of `,
      h("strong", name(bucket)),
      ". You can then read, fork or restore it, also while other regions are down.",
    ],
    fields: [
      { name: "name", label: "Name", required: true, hint: "Up to 48 lower-case letters, digits and single hyphens." },
    ],
    submit: "Keep",
    command: (it) => holdfast("snapshot", "create", bucket, it.name, { from: `@${region}` }),
    run: (it) => admin("POST", bucketPath(bucket, "safe-points", region, "snapshots", it.name)),
    then: () => go("history", { bucket }),
  });
}

const PIN_BADGES = {
  "listing": ["Listing"],
  "ready": ["Ready", "good"],
  "over-budget": ["Over budget", "warning"],
  "lost": ["Objects lost", "critical"],
  "changing": ["Objects keep changing", "warning"],
};

export function pins(view) {
  if (!view.pins) return null;
  const state = (it) =>
    it.state === "copying"
      ? progress({ done: it.ready_bytes, total: it.bytes, unit: "bytes" })
      : badge(...PIN_BADGES[it.state]);
  return card(
    "Pins",
    null,
    h("p.muted", "Prefixes that stay in a cache. These copies protect nothing."),
    table([
      ["Prefix", (it) => name(`${it.bucket}/${it.prefix}`), "main"],
      ["Region", (it) => it.region],
      ["Name", (it) => it.name, "wide"],
      ["Size", (it) => bytes(it.bytes), "number"],
      ["State", state],
      ["Expires", (it) => date(it.expires_ms), "wide"],
      ["", (it) => button("Release", () => release(it)), "end"],
    ], view.pins),
  );
}

function release({ bucket, prefix, region, name: pin }) {
  ask({
    title: "Release a pin",
    text: [
      `${region} may drop the copies of `,
      h("strong", name(`${bucket}/${prefix}`)),
      " that nothing else keeps there. The objects stay readable from their own regions, or from a cache's source.",
    ],
    submit: "Release",
    danger: true,
    command: () => holdfastPin("release", `s3://${bucket}/${prefix}`, { region, name: pin }),
    run: () => s3("POST", { bucket, "x-holdfast-pin-delete": pin, prefix, region }),
  });
}
