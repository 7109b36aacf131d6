// Restores a bucket or a prefix: a dry run, the confirmation, and the progress of the job.

import { admin, may, nullOn } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, inform, reporting } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, count, date, number } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { badge, button, card, facts, live, notice, progress, table } from "../lib/ui.js";
import { PREFIX } from "../settings/setting.js";
import { bucketPath, describePoint, pointField, pointsOf } from "./points.js";

/** A dry run examines up to so many pages of 1,000 changes. */
const DRY_RUN_PAGES = 20;
const EXAMPLES = 3;
const STATES = { running: ["Running", "info"], done: ["Done", "good"], cancelled: ["Cancelled", "warning"] };

function restoreCommand(bucket, { point, prefix, keep_new, old_access }, options) {
  const flags = { prefix, "keep-new": keep_new, "old-access": old_access };
  return holdfast("snapshot", "restore", bucket, point, { ...flags, ...options });
}

export async function restore(bucket, point, prefix = "") {
  const points = await pointsOf(bucket);
  if (points.isEmpty) return inform("Nothing to restore", h("p", "This bucket has no snapshot and no history window."));
  const form = ask({
    title: "Restore",
    text: "A dry run first shows what the restore would overwrite and delete. It changes nothing.",
    fields: [
      pointField(points, { name: "point", label: "Go back to", value: point }),
      { ...PREFIX, value: prefix },
      { name: "keep_new", type: "checkbox", label: "Keep objects that were added since" },
      { name: "old_access", type: "checkbox", label: "Also undo later ACLs, tags and encryption" },
    ],
    submit: "Dry run",
    command: (request) => restoreCommand(bucket, request, { "dry-run": true }),
    async run(request) {
      const plan = await dryRun(bucket, request);
      return form.isConnected && plan;
    },
    then: (plan) => plan && confirmRestore(bucket, plan),
  });
}

/** Sums up the differences between the point and the present, by their kind. */
async function dryRun(bucket, request) {
  const tally = () => ({ objects: 0, size: 0, keys: [] });
  const totals = { changed: tally(), added: tally(), removed: tally(), opened: tally() };
  let after;
  for (let pages = 0; pages < DRY_RUN_PAGES && after !== null; pages++) {
    const query = { from: request.point, prefix: request.prefix, after };
    const page = await admin("GET", bucketPath(bucket, "diff"), { query });
    for (const { key, change, from, to, protections } of page.entries) {
      for (const total of protections ? [totals[change], totals.opened] : [totals[change]]) {
        total.objects += 1;
        total.size += (to ?? from).size;
        if (total.keys.length < EXAMPLES) total.keys.push(key);
      }
    }
    after = page.next;
  }
  return { request, ...totals, isComplete: after === null };
}

function confirmRestore(bucket, { request, changed, added, removed, opened, isComplete }) {
  const scope = h("strong", name(request.prefix ? `${bucket}/${request.prefix}*` : bucket));
  if (isComplete && changed.objects + removed.objects + (request.keep_new ? 0 : added.objects) === 0) {
    const text = ["Restoring ", scope, ` to ${describePoint(request.point)} would change nothing.`];
    return inform("Nothing to restore", h("p", text));
  }
  const amount = ({ objects, size, keys }) => [
    h("strong", `${isComplete ? "" : "at least "}${count(objects, "object")}`),
    objects > 0 && ` (${bytes(size)})`,
    h(
      "div.lines",
      keys.map((key) => h("small.muted.clipped", { title: key }, name(key))),
      objects > keys.length && h("small.muted", "…"),
    ),
  ];
  ask({
    title: "Confirm the restore",
    text: h(
      "div.stack",
      h("p", "This puts ", scope, ` back to ${describePoint(request.point)}.`),
      facts(
        ["Overwrites", amount(changed)],
        [request.keep_new ? "Keeps" : "Deletes", amount(added)],
        ["Brings back", amount(removed)],
      ),
      opened.objects > 0 && notice(
        "warning",
        request.old_access ? "Users who are denied access now may get it" : "Later restrictions stay",
        [
          request.old_access
            ? "The restore puts back old tags, ACLs and encryption. "
            : "The restore keeps narrower ACLs and tags, and skips objects that were encrypted since. ",
          "There were later changes to the tags, encryption or ACL of ",
          amount(opened),
        ],
      ),
      !isComplete && notice(
        "warning",
        `Only the first ${number(DRY_RUN_PAGES * 1000)} changes were examined`,
        "The restore may change many more objects. The command with --dry-run counts them all.",
      ),
      h(
        "p",
        "Changes between this dry run and the start are reverted too. A snapshot is taken first, so the restore can be undone.",
      ),
    ),
    submit: "Restore",
    danger: true,
    command: () => restoreCommand(bucket, request, { yes: true }),
    // The previous release refuses the field, so it is sent only if it is set.
    run: () => {
      const body = { ...request, old_access: request.old_access || undefined };
      return admin("POST", bucketPath(bucket, "restore"), { body });
    },
    then: () => go("history", { bucket }),
  });
}

function cancel(bucket) {
  ask({
    title: "Cancel the restore",
    text: "The objects that it has restored or deleted so far stay so. You can undo that afterwards.",
    submit: "Stop restoring",
    danger: true,
    command: () => holdfast("snapshot", "restore", bucket, { cancel: true }),
    run: () => admin("DELETE", bucketPath(bucket, "restore")),
  });
}

async function undo({ bucket, undo_snapshot, prefix }) {
  confirmRestore(bucket, await dryRun(bucket, { point: undo_snapshot, prefix, keep_new: false }));
}

export function newestRestore(bucket) {
  return live(2, () => admin("GET", bucketPath(bucket, "restore")).catch(nullOn(404)), (job) => job && jobCard(job));
}

function jobCard(job) {
  const { bucket, state, changes_done: done, changes_total: total, undo_snapshot } = job;
  const isRunning = state === "running";
  const skipped = [["Key", (it) => name(it.key)], ["Reason", (it) => it.reason]];
  return card(
    "Latest restore",
    isRunning
      ? may("CancelRestore") && button("Cancel restore", () => cancel(bucket))
      : may("StartRestore") && button("Undo", reporting(() => undo(job))),
    facts(
      ["State", [
        badge(...STATES[state] ?? [state]),
        job.skipped > 0 && badge(`${number(job.skipped)} skipped`, "warning"),
      ]],
      ["Back to", describePoint(job.point) + (job.keep_new ? ", keeping new objects" : "")],
      ["Prefix", job.prefix && name(job.prefix)],
      ["Started", date(job.started_ms)],
      ["Objects", `${number(job.restored)} restored, ${number(job.deleted)} deleted`],
      ["State before", h("a", { href: href("browse", { bucket, at: undo_snapshot }) }, undo_snapshot)],
    ),
    isRunning && (total === null ? h("p.muted", "Counting the changes…") : progress({ done, total, unit: "changes" })),
    job.skipped > 0 &&
      h(
        "details",
        h("summary", `Skipped keys (${number(job.skipped_keys.length)} shown)`),
        table(skipped, job.skipped_keys),
      ),
  );
}
