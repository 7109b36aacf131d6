// The list of buckets.

import { admin, api, may, s3, session } from "../lib/api.js";
import { aws } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, icon, name, patch } from "../lib/dom.js";
import { bytes, date, number } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { badge, button, empty, header, pager, search, table } from "../lib/ui.js";
import { xml } from "../lib/xml.js";

export async function bucketsPage({ prefix, after, last }) {
  const list = await api("GET", "buckets", { query: { prefix, after } });
  const create = () => button("Create bucket", createBucket, { look: "primary", symbol: "plus" });
  // A user who sees all buckets as an administrator may still be allowed to list only one folder.
  const open = (!list.is_all || (session.user && may("ListBuckets"))) && button("Open by name", openByName);
  const next = list.next && { after: list.next, last: list.buckets.at(-1)?.name };
  if (!list.buckets.length && !prefix && !after && !next) {
    return [
      header("Buckets"),
      list.is_all
        ? empty("bucket", "No buckets yet", "A bucket holds your files. Create one, then drop files into it.", create())
        : empty(
          "bucket",
          "Your policies name no bucket",
          "If you were given access to one, open it by its name.",
          open,
        ),
    ];
  }
  return [
    header(
      "Buckets",
      !list.is_all && "These are the buckets and folders that your policies let you list.",
      open,
      create(),
    ),
    search(
      "Find buckets by the start of their name",
      prefix,
      (text) => go("buckets", { prefix: text.trim().toLowerCase() || null }),
    ),
    list.buckets.length
      ? withSizes(list, { prefix, after: last })
      : empty("bucket", "No bucket found", "No name on this page begins with that text."),
    pager("buckets", { prefix, after }, next),
  ];
}

/** Sizes and owners take several queries for each bucket, so they are filled in later, and left out if that fails. */
function withSizes(list, query) {
  const box = h("div", bucketTable(list, new Map()));
  const show = ({ buckets }) => patch(box, bucketTable(list, new Map(buckets.map((it) => [it.name, it]))));
  if (may("ListBuckets")) admin("GET", "buckets", { query }).then(show, () => {});
  return box;
}

function bucketTable(list, known) {
  const link = (it) => [
    h(
      "a.entry",
      { href: href(it.is_foreign ? "bucket" : "browse", { bucket: it.name, prefix: it.prefix || null }) },
      icon("bucket"),
      name(it.prefix ? `${it.name}/${it.prefix}` : it.name),
    ),
    known.get(it.name)?.public && badge("Public", "warning"),
  ];
  const detail = (cell) => (it) => known.has(it.name) && cell(known.get(it.name));
  const owner = (it) => h("a", { href: href("bucket", { bucket: it.name }) }, it.owner);
  // The admin API names owners only if the store has several accounts.
  const hasOwners = [...known.values()].some((it) => it.owner);
  const details = [
    ...hasOwners ? [["Owner", detail(owner)]] : [],
    ["Objects", detail((it) => number(it.objects.count)), "number wide"],
    ["Size", detail((it) => bytes(it.objects.bytes)), "number"],
    ["Storage policy", detail((it) => it.policy), "wide"],
  ];
  const created = ["Created", (it) => date(it.created ?? it.created_ms), "wide"];
  return table(
    [["Name", link, "main"], ...may("ListBuckets") ? details : [], ...list.is_all ? [created] : []],
    list.buckets,
  );
}

function createBucket() {
  ask({
    title: "Create a bucket",
    fields: [
      { name: "bucket", label: "Name", required: true, hint: "3 to 63 lower-case letters, digits, dots and hyphens." },
      { name: "versions", type: "checkbox", label: "Keep old versions, so that deletes can be undone" },
    ],
    submit: "Create",
    command: ({ bucket, versions }) => {
      const enable = aws("s3api", "put-bucket-versioning", { bucket, "versioning-configuration": "Status=Enabled" });
      return aws("s3", "mb", `s3://${bucket.trim()}`) + (versions ? ` &&\n${enable}` : "");
    },
    async run(values) {
      const bucket = values.bucket.trim();
      await s3("PUT", { bucket });
      if (values.versions) {
        await s3("PUT", { bucket, versioning: "" }, { body: xml("VersioningConfiguration", { Status: "Enabled" }) });
      }
      return { bucket };
    },
    then: (query) => go("browse", query),
  });
}

function openByName() {
  const folder = (text) => text.trim().replace(/^\//, "").replace(/[^/]$/, "$&/");
  ask({
    title: "Open a bucket",
    fields: [{ name: "bucket", label: "Name", required: true }, {
      name: "prefix",
      label: "Folder",
      hint: "Optional, such as reports/",
    }],
    submit: "Open",
    command: ({ bucket, prefix }) => aws("s3", "ls", `s3://${bucket.trim()}/${folder(prefix)}`),
    run: ({ bucket, prefix }) => ({ bucket: bucket.trim(), prefix: folder(prefix) }),
    then: (query) => go("browse", query),
  });
}
