// An administrator's page about a bucket of any account: its owner, its size, and its move to another account.

import { admin, api, may, session } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, inform } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, count, date } from "../lib/format.js";
import { href } from "../lib/router.js";
import { badge, button, card, command, empty, facts, header, notice, prose } from "../lib/ui.js";

export async function ownerPage({ bucket = "" }) {
  const { buckets } = await admin("GET", "buckets", { query: { prefix: bucket, limit: 1 } });
  const found = buckets.find((it) => it.name === bucket);
  if (!found) return empty("bucket", "There is no such bucket", "It may have been deleted.");
  const owner = found.owner ?? session.account;
  const isForeign = owner !== session.account;
  return [
    h("nav.breadcrumbs", { "aria-label": "Path" }, h("a", { href: href("buckets") }, "Buckets")),
    header(
      name(bucket),
      null,
      h("a.button", { href: href("browse", { bucket }) }, isForeign ? "Browse with my key" : "Browse"),
      may("MoveBucket") && button("Move to another account", () => chooseAccount(bucket)),
    ),
    isForeign && notice(
      "info",
      `This bucket belongs to account ${owner}`,
      "Administering the store does not let you read its objects, unless its bucket policy grants that. To read them, " +
        "create a key in that account and sign in with it. The server's log records that step, and so does the audit log if it is on.",
      command(holdfast("iam", { account: owner }, "key", "create", { root: true, expires: "1h" })),
    ),
    card(
      "About this bucket",
      found.public && badge("Public", "warning"),
      facts(
        ["Owner", owner],
        ["Size", size(found.objects.count, found.objects.bytes)],
        ["Quota", quota(found.quota)],
        ["Storage policy", found.policy],
        ["Versioning", found.versioning],
        ["Created", date(found.created_ms)],
      ),
    ),
  ];
}

/** After a refused listing: a link to the page above, if the bucket is another account's and the user may know that. */
export async function foreignNotice(bucket, error) {
  if (error.status !== 403 || !may("ListBuckets")) return null;
  const list = await api("GET", "buckets", { query: { prefix: bucket } }).catch(() => null);
  return list?.buckets.some((it) => it.name === bucket && it.is_foreign) && notice(
    "info",
    "This bucket belongs to another account",
    h("a", { href: href("bucket", { bucket }) }, "See its owner, and how to read or move it"),
  );
}

function size(objects, length) {
  return `${count(objects, "object")}, ${bytes(length)}`;
}

function quota(limits) {
  const parts = [
    limits.bytes !== null && bytes(limits.bytes),
    limits.objects !== null && count(limits.objects, "object"),
  ];
  return parts.filter(Boolean).join(", ") || "no limit";
}

function move(bucket, body) {
  return admin("POST", `buckets/${bucket}/move`, { body });
}

function chooseAccount(bucket) {
  ask({
    title: `Move ${bucket} to another account`,
    text: "Nothing changes yet. The preview checks every object, which takes a while in a large bucket.",
    fields: [{ name: "account", label: "New owner", required: true, hint: "The account's name or id." }],
    submit: "Preview",
    command: ({ account }) => holdfast("bucket", "move", bucket, { to: account.trim() }),
    run: ({ account }) => move(bucket, { account: account.trim(), dry_run: true }),
    then: confirmMove,
  });
}

function confirmMove({ bucket, counted, from, to, policy, effects, obstacles }) {
  const list = (lines) => h("ul", lines.map((it) => h("li", prose(it))));
  if (obstacles.length) return inform(`${bucket} can't be moved now`, list(obstacles));
  const account = (it) => [
    h("div", h("strong", it.name), ` (${it.id})`),
    h("div", `Stores ${size(it.counted_objects, it.counted_bytes)}`),
    h("div", `Quota: ${quota(it.quota)}`),
  ];
  ask({
    title: `Move ${bucket} to account ${to.name}?`,
    text: [
      facts(
        ["Bucket", size(counted.count, counted.bytes)],
        ["From account", account(from)],
        ["To account", account(to)],
        ["Bucket policy", policy ? h("pre.preview", policy) : "none"],
      ),
      list(effects),
    ],
    submit: "Move",
    danger: true,
    command: () => holdfast("bucket", "move", bucket, { to: to.name, yes: true }),
    run: () => move(bucket, { account: to.id }).then(() => `moved ${bucket} to account ${to.name}`),
  });
}
