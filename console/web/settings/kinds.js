// The settings that are lists of rules: how each rule reads, and the form for a new one. See `rules.js`.

import { admin, may } from "../lib/api.js";
import { h, name } from "../lib/dom.js";
import { badge } from "../lib/ui.js";
import { all, text } from "../lib/xml.js";
import { PREFIX } from "./setting.js";

function objects(prefix) {
  return prefix ? ["objects whose keys begin with ", h("strong", name(prefix))] : h("strong", "all objects");
}

function scope(rule) {
  const isNarrower = rule.querySelector("Tag, ObjectSizeGreaterThan, ObjectSizeLessThan");
  return ["For ", objects(text(rule, "Prefix")), isNarrower && " that match its tags and sizes"];
}

function disabled(rule) {
  return text(rule, ":scope > Status") === "Disabled" && badge("Disabled");
}

function texts(rule, tag) {
  return all(rule, tag).map((it) => it.textContent).join(", ");
}

function words(input) {
  return input.split(/[\s,]+/).filter(Boolean);
}

/** A list of choices if the user may see them, or else a text field. */
async function choice(action, path, pick, field) {
  if (!may(action)) return { ...field, required: true };
  const options = pick(await admin("GET", path));
  if (!options.length) throw new Error(field.missing);
  return { name: field.name, label: field.label, options };
}

/** A copy in the console's own region protects only what is written elsewhere. */
function otherRegionsFirst({ here, regions }) {
  const others = regions.map((it) => it.name).filter((it) => it !== here);
  return others.length ? [...others, [here, `${here} (this region: only for objects that are written in others)`]] : [];
}

function lifecycleActions(rule) {
  const when = (action) =>
    text(action, "Date")
      ? `on ${text(action, "Date").slice(0, 10)}`
      : `after ${text(action, "Days, NoncurrentDays, DaysAfterInitiation")} days`;
  const describe = {
    Expiration: (it) =>
      text(it, "ExpiredObjectDeleteMarker") ? "remove delete markers without versions" : `delete ${when(it)}`,
    NoncurrentVersionExpiration: (it) =>
      `destroy old versions ${when(it)}${
        text(it, "NewerNoncurrentVersions") ? `, except the newest ${text(it, "NewerNoncurrentVersions")}` : ""
      }`,
    Transition: (it) => `move to ${text(it, "StorageClass")} ${when(it)}`,
    NoncurrentVersionTransition: (it) => `move old versions to ${text(it, "StorageClass")} ${when(it)}`,
    AbortIncompleteMultipartUpload: (it) => `abort unfinished uploads ${when(it)}`,
  };
  return [...rule.children].map((it) => describe[it.localName]?.(it)).filter(Boolean).join("; ");
}

const LIFECYCLE_ACTIONS = {
  expire: ["Delete objects", (Days) => ({ Expiration: { Days } })],
  noncurrent: ["Destroy old versions", (NoncurrentDays) => ({ NoncurrentVersionExpiration: { NoncurrentDays } })],
  infrequent: ["Move to STANDARD_IA", (Days) => ({ Transition: { Days, StorageClass: "STANDARD_IA" } })],
  archive: ["Move to GLACIER", (Days) => ({ Transition: { Days, StorageClass: "GLACIER" } })],
  abort: [
    "Abort unfinished uploads",
    (DaysAfterInitiation) => ({ AbortIncompleteMultipartUpload: { DaysAfterInitiation } }),
  ],
};

export const LIFECYCLE = {
  title: "Lifecycle",
  resource: "lifecycle",
  root: "LifecycleConfiguration",
  item: "Rule",
  putCommand: "put-bucket-lifecycle-configuration",
  option: "lifecycle-configuration",
  deleteCommand: "delete-bucket-lifecycle",
  empty: "No rules: objects stay until they are deleted.",
  afterRemoval: "What the rule has deleted does not come back.",
  danger: true,
  warning: ({ action, prefix, days }) => [
    {
      expire: "This deletes ",
      noncurrent: "This destroys the old versions of ",
      abort: "This destroys the unfinished uploads of ",
    }[action] ?? "This changes the storage class of ",
    objects(prefix),
    ` after ${
      days || "some"
    } days. It applies to existing ones too, so those that are old enough are affected at once.`,
  ],
  fields: () => [
    { name: "action", label: "Action", options: Object.entries(LIFECYCLE_ACTIONS).map(([id, [title]]) => [id, title]) },
    { name: "days", label: "After days", type: "number", min: 1, required: true },
    PREFIX,
  ],
  build: ({ action, days, prefix }) => ({
    Filter: { Prefix: prefix },
    Status: "Enabled",
    ...LIFECYCLE_ACTIONS[action][1](days),
  }),
  describe: (rule) => [scope(rule), `: ${lifecycleActions(rule)}.`, disabled(rule)],
};

export const REPLICATION = {
  title: "Replication",
  resource: "replication",
  root: "ReplicationConfiguration",
  item: "Rule",
  cliStart: { Role: "" },
  putCommand: "put-bucket-replication",
  option: "replication-configuration",
  deleteCommand: "delete-bucket-replication",
  empty: "No rules: objects are copied only to the regions of the storage policy.",
  afterRemoval: "Existing copies stay. New objects are no longer copied by this rule.",
  warning: "A delete applies to all regions, so a copy is not a backup.",
  fields: async () => [
    await choice("ListRegions", "regions", otherRegionsFirst, {
      name: "region",
      label: "Copy to region",
      missing: "This store has one region. In a cluster, add another with `holdfast admin region add NAME`.",
    }),
    PREFIX,
    { name: "existing", type: "checkbox", label: "Also copy existing objects", value: true },
  ],
  build: ({ region, prefix, existing }, bucket, others) => ({
    Priority: Math.max(0, ...others.map((it) => Number(text(it, "Priority") ?? 0))) + 1,
    Status: "Enabled",
    Filter: { Prefix: prefix },
    ExistingObjectReplication: existing ? { Status: "Enabled" } : undefined,
    Destination: { Bucket: `arn:aws:s3:::${bucket}@${region.trim()}` },
  }),
  describe(rule) {
    const arn = text(rule, "Destination > Bucket");
    const [, , , region, , resource] = arn.split(":");
    const place = resource.split("@")[1] ?? (region || `bucket ${resource}`);
    return [scope(rule), ": copy to ", h("strong", place), ".", disabled(rule)];
  },
};

export const CORS = {
  title: "CORS",
  resource: "cors",
  root: "CORSConfiguration",
  item: "CORSRule",
  putCommand: "put-bucket-cors",
  option: "cors-configuration",
  deleteCommand: "delete-bucket-cors",
  empty: "No rules: scripts of other sites can't use this bucket.",
  afterRemoval: "Scripts of these sites lose their access.",
  warning: "A rule lets a site's scripts read responses. It grants no rights.",
  fields: () => [
    { name: "origins", label: "Sites", required: true, hint: "Such as https://app.example.com, or * for all." },
    {
      name: "methods",
      label: "Methods",
      options: [["GET HEAD", "Read"], ["GET HEAD PUT POST DELETE", "Read and write"]],
    },
  ],
  build: ({ origins, methods }) => ({
    AllowedOrigin: words(origins).map((it) => it.replace(/\/$/, "")),
    AllowedMethod: words(methods),
    AllowedHeader: "*",
    ExposeHeader: "ETag",
  }),
  describe: (
    rule,
  ) => ["Allow ", texts(rule, "AllowedMethod"), " from ", h("strong", name(texts(rule, "AllowedOrigin"))), "."],
};

/** The webhook that an ARN names. MinIO's `ID:kafka` is the webhook `ID.kafka`. */
const webhookOf = (arn) =>
  arn.startsWith("arn:aws:") ? arn.split(":").at(-1) : arn.replace(/:webhook$/, "").split(":").slice(4).join(".");

export const NOTIFICATIONS = {
  title: "Notifications",
  resource: "notification",
  root: "NotificationConfiguration",
  item: "QueueConfiguration",
  putCommand: "put-bucket-notification-configuration",
  option: "notification-configuration",
  empty: "No rules: no events are sent.",
  afterRemoval: "Later events are not sent.",
  fields: async () => [
    await choice("ListWebhooks", "webhooks", ({ webhooks }) => webhooks.map((it) => it.name), {
      name: "webhook",
      label: "Webhook",
      missing: "There is no webhook yet. Create one with `holdfast admin webhook create NAME --url URL`.",
    }),
    {
      name: "events",
      label: "When objects are",
      options: [["s3:ObjectCreated:*", "Created"], ["s3:ObjectRemoved:*", "Deleted"], [
        "s3:ObjectCreated:* s3:ObjectRemoved:*",
        "Created or deleted",
      ]],
    },
    PREFIX,
  ],
  build: ({ webhook, events, prefix }) => ({
    Queue: `arn:holdfast:sqs::${webhook.trim()}:webhook`,
    Event: words(events),
    Filter: prefix &&
      { S3Key: { FilterRule: { Name: "prefix", Value: encodeURIComponent(prefix).replaceAll("%2F", "/") } } },
  }),
  describe: (rule) => [
    "Send ",
    texts(rule, "Event"),
    " to ",
    h("strong", name(webhookOf(text(rule, "Queue, Topic, CloudFunction")))),
    all(rule, "FilterRule").map((it) => [`, ${text(it, "Name").toLowerCase()} `, h("strong", name(text(it, "Value")))]),
    ".",
  ],
};
