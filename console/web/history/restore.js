// Restores a bucket, a prefix or a file: a dry run, the confirmation, and the progress of the job.
//
// A request with `is_s3_request` goes to S3 and has the user's own rights. Its `prefix` is a path: a folder with its
// final slash, or one file. Without a `point` it brings back deleted files. Other requests go to the admin API.

import { admin, may, nullOn } from "../lib/api.js";
import { holdfast, holdfastHistory } from "../lib/commands.js";
import { ask, inform, reporting } from "../lib/dialog.js";
import { fill, h, name } from "../lib/dom.js";
import { bytes, count, date, number } from "../lib/format.js";
import { go, href, reload } from "../lib/router.js";
import { badge, button, card, facts, live, notice, progress, table, toast } from "../lib/ui.js";
import { PREFIX } from "../settings/setting.js";
import { bucketPath, describePoint, onPath, pointField, pointsOf } from "./points.js";

/** A dry run examines up to so many pages of 1,000 changes. */
const DRY_RUN_PAGES = 20;
const EXAMPLES = 3;
const STATES = { running: ["Running", "info"], done: ["Done", "good"], cancelled: ["Cancelled", "warning"] };

function restoreCommand(bucket, { is_s3_request, point, prefix, keep_new, old_access }, options) {
  if (is_s3_request) {
    return holdfastHistory("restore", `s3://${bucket}/${prefix}`, { to: point, "keep-new": keep_new, ...options });
  }
  const flags = { prefix, "keep-new": keep_new, "old-access": old_access };
  return holdfast("snapshot", "restore", bucket, ...point ? [point] : [], { ...flags, ...options });
}

function sendToS3(method, word, bucket, { point, prefix, keep_new }, query) {
  return onPath(method, bucket, prefix, { [word]: point ?? "", "keep-new": keep_new || null, ...query });
}

/** Previews the restore of a file or a folder, and asks for the confirmation. */
export async function restorePath(bucket, prefix, point) {
  confirmRestore(bucket, await dryRun(bucket, { is_s3_request: true, prefix, point }));
}

export async function restore(bucket, point, prefix = "") {
  const points = await pointsOf(bucket);
  if (points.isEmpty) return inform("Nothing to restore", h("p", "This bucket has no snapshot and no history window."));
  const is_s3_request = !may("StartRestore");
  const path = { name: "prefix", label: "File or folder", hint: "End a folder with a slash. Empty: the whole bucket." };
  const form = ask({
    title: "Restore",
    text: "A dry run first shows what the restore would overwrite and delete. It changes nothing.",
    fields: [
      pointField(points, { name: "point", label: "Go back to", value: point }),
      { ...is_s3_request ? path : PREFIX, value: prefix },
      { name: "keep_new", type: "checkbox", label: "Keep objects that were added since" },
      !is_s3_request && { name: "old_access", type: "checkbox", label: "Also undo later ACLs, tags and encryption" },
    ],
    submit: "Dry run",
    command: (values) => restoreCommand(bucket, { ...values, is_s3_request }, { "dry-run": true }),
    async run(values) {
      if (!values.point) throw new Error("Choose a time or a snapshot.");
      const plan = await dryRun(bucket, { ...values, is_s3_request });
      return form.isConnected && plan;
    },
    then: (plan) => plan && confirmRestore(bucket, plan),
  });
}

/** One page of the differences between the point and the present. */
async function differences(bucket, request, after) {
  if (!request.is_s3_request) {
    const query = { from: request.point, prefix: request.prefix, after };
    const page = await admin("GET", bucketPath(bucket, "diff"), { query });
    return { ...page, entries: page.entries.map((it) => ({ ...it, size: (it.to ?? it.from).size })) };
  }
  const page = await sendToS3("GET", "x-holdfast-restore-preview", bucket, request, { "continuation-token": after });
  const entry = ({ key, restored_size, current_size, skipped }) => ({
    key: skipped ? `${key}: ${skipped}` : key,
    change: skipped ? "skipped" : restored_size === null ? "added" : current_size === null ? "removed" : "changed",
    size: current_size ?? restored_size,
  });
  return { ...page, entries: page.entries.map(entry) };
}

/** Sums up the differences between the point and the present, by their kind. */
async function dryRun(bucket, request) {
  const tally = () => ({ objects: 0, size: 0, keys: [] });
  const totals = { changed: tally(), added: tally(), removed: tally(), opened: tally(), skipped: tally() };
  let after;
  for (let pages = 0; pages < DRY_RUN_PAGES && after !== null; pages++) {
    const page = await differences(bucket, request, after);
    for (const { key, change, size, protections } of page.entries) {
      for (const total of protections ? [totals[change], totals.opened] : [totals[change]]) {
        total.objects += 1;
        total.size += size;
        if (total.keys.length < EXAMPLES) total.keys.push(key);
      }
    }
    after = page.next;
  }
  return { request, ...totals, isComplete: after === null };
}

function confirmRestore(bucket, { request, changed, added, removed, opened, skipped, isComplete }) {
  const { is_s3_request, prefix, point, keep_new } = request;
  const scope = h("strong", name(prefix ? `${bucket}/${prefix}${is_s3_request ? "" : "*"}` : bucket));
  if (isComplete && changed.objects + removed.objects + skipped.objects + (keep_new ? 0 : added.objects) === 0) {
    const text = point
      ? ["Restoring ", scope, ` to ${describePoint(point)} would change nothing.`]
      : ["The history window has no deleted file of ", scope, "."];
    return inform("Nothing to restore", h("p", text));
  }
  const status = h("div");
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
      point
        ? h("p", "This puts ", scope, ` back to ${describePoint(point)}.`)
        : h("p", "This undeletes ", scope, ", and changes no file that exists."),
      facts(
        ["Overwrites", point && amount(changed)],
        [keep_new ? "Keeps" : "Deletes", point && !(keep_new && is_s3_request) && amount(added)],
        ["Brings back", amount(removed)],
        ["Skips", skipped.objects > 0 && amount(skipped)],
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
      point && h("p", "Changes between this dry run and the start are reverted too. The restore can be undone."),
    ),
    extra: status,
    submit: "Restore",
    danger: Boolean(point),
    command: () => restoreCommand(bucket, request, { yes: true }),
    async run() {
      if (is_s3_request) {
        const job = await follow(bucket, await sendToS3("POST", "x-holdfast-restore", bucket, request), status);
        return status.isConnected && job;
      }
      // The previous release refuses the field `old_access`, so it is sent only if it is set.
      const body = { point, prefix, keep_new, old_access: request.old_access || undefined };
      return admin("POST", bucketPath(bucket, "restore"), { body });
    },
    then(job) {
      if (job === false) return;
      if (!is_s3_request || job?.state !== "done" || job.skipped) {
        return go("history", { bucket, path: is_s3_request ? prefix : null });
      }
      toast(`${count(job.restored, "object")} restored.`);
      reload();
    },
  });
}

/** Shows a restore's progress in the dialog's element `status`, until it ends or the dialog is closed. */
async function follow(bucket, job, status) {
  while (job?.state === "running" && status.isConnected) {
    fill(status, progressOf(job), h("small.muted", "The restore continues if you close this dialog."));
    await new Promise((resolve) => setTimeout(resolve, 300));
    job = await onPath("GET", bucket, job.prefix, { "x-holdfast-restore": "" });
  }
  return job;
}

function progressOf({ changes_done: done, changes_total: total }) {
  return total === null ? h("p.muted", "Counting the changes…") : progress({ done, total, unit: "changes" });
}

function cancel({ bucket, prefix }) {
  const is_s3_request = !may("CancelRestore");
  ask({
    title: "Cancel the restore",
    text: "The objects that it has restored or deleted so far stay so. You can undo that afterwards.",
    submit: "Stop restoring",
    danger: true,
    command: () => restoreCommand(bucket, { is_s3_request, prefix: is_s3_request ? prefix : "" }, { cancel: true }),
    run: () =>
      is_s3_request
        ? sendToS3("POST", "x-holdfast-restore-cancel", bucket, { prefix })
        : admin("DELETE", bucketPath(bucket, "restore")),
  });
}

async function undo({ bucket, is_s3_request, undo_snapshot, prefix }) {
  confirmRestore(bucket, await dryRun(bucket, { is_s3_request, point: undo_snapshot, prefix, keep_new: false }));
}

export function newestRestore(bucket, path) {
  const load = () =>
    may("GetRestore")
      ? admin("GET", bucketPath(bucket, "restore")).catch(nullOn(404))
      : onPath("GET", bucket, path, { "x-holdfast-restore": "" }).catch(nullOn(403));
  return live(2, load, (job) => job && jobCard({ ...job, bucket }));
}

function jobCard(job) {
  const { bucket, state, is_s3_request, undo_snapshot } = job;
  const isRunning = state === "running";
  const skipped = [["Key", (it) => name(it.key)], ["Reason", (it) => it.reason]];
  return card(
    "Latest restore",
    isRunning
      ? (is_s3_request || may("CancelRestore")) && button("Cancel restore", () => cancel(job))
      : (is_s3_request || may("StartRestore")) && button("Undo", reporting(() => undo(job))),
    facts(
      ["State", [
        badge(...STATES[state] ?? [state]),
        job.skipped > 0 && badge(`${number(job.skipped)} skipped`, "warning"),
      ]],
      ["Back to", job.point && describePoint(job.point) + (job.keep_new ? ", keeping new objects" : "")],
      [is_s3_request ? job.point ? "Path" : "Deleted files of" : "Prefix", job.prefix && name(job.prefix)],
      ["Started", date(job.started_ms)],
      ["Objects", `${number(job.restored)} restored, ${number(job.deleted)} deleted`],
      ["State before", h("a", { href: href("browse", { bucket, at: undo_snapshot }) }, undo_snapshot)],
    ),
    isRunning && progressOf(job),
    job.skipped > 0 &&
      h(
        "details",
        h("summary", `Skipped keys (${number(job.skipped_keys.length)} shown)`),
        table(skipped, job.skipped_keys),
      ),
  );
}
