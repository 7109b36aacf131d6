// A bucket's settings. Each loads by itself, because each is a right of its own.

import { admin, may, nullOn, s3, s3Xml } from "../lib/api.js";
import { aws, holdfast } from "../lib/commands.js";
import { ask, reporting } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, number, parseBytes } from "../lib/format.js";
import { go } from "../lib/router.js";
import { bar, button, card, facts, header } from "../lib/ui.js";
import { element, serialize, text, toCliJson, xml } from "../lib/xml.js";
import { deleteFolder } from "../objects/actions.js";
import { breadcrumbs } from "../objects/browse.js";
import { accessSetting } from "./access.js";
import { CORS, LIFECYCLE, NOTIFICATIONS, REPLICATION } from "./kinds.js";
import { ruleSetting } from "./rules.js";
import { setting } from "./setting.js";

export async function settingsPage({ bucket }) {
  const found = may("ListBuckets") && await admin("GET", "buckets", { query: { prefix: bucket, limit: 1 } });
  const details = found && found.buckets.find((it) => it.name === bucket);
  return [
    breadcrumbs(bucket, ""),
    header(["Settings of ", name(bucket)]),
    h("div.pairs", versioning(bucket), encryption(bucket), details && [storagePolicy(details), quota(details)]),
    details && streamedUploads(details),
    accessSetting(bucket),
    [LIFECYCLE, REPLICATION, CORS, NOTIFICATIONS].map((kind) => ruleSetting(bucket, kind)),
    card(
      "Delete",
      [
        button("Delete all objects", reporting(() => deleteFolder(bucket, ""))),
        button("Delete bucket", () => deleteBucket(bucket), { symbol: "trash" }),
      ],
      h(
        "p.muted",
        "Only a bucket without objects and old versions can be deleted. A lifecycle rule removes old versions.",
      ),
    ),
  ];
}

function versioning(bucket) {
  return setting("Versioning", () => s3Xml("GET", { bucket, versioning: "" }), (root) => {
    const isOn = text(root, "Status") === "Enabled";
    const [Status, verb] = isOn ? ["Suspended", "Suspend"] : ["Enabled", "Enable"];
    const change = () =>
      ask({
        title: `${verb} versioning`,
        text: isOn
          ? "Versions that were written with versioning on stay. From now on, writing, renaming or deleting a key destroys whatever was written to it while versioning was off or suspended, even if that is an older version."
          : "Old versions use space until they are deleted. Versioning can later be suspended, but not switched off.",
        submit: verb,
        danger: isOn,
        command: () =>
          aws("s3api", "put-bucket-versioning", { bucket, "versioning-configuration": `Status=${Status}` }),
        run: () => s3("PUT", { bucket, versioning: "" }, { body: xml("VersioningConfiguration", { Status }) }),
      });
    return [
      button(verb, change),
      h(
        "p",
        isOn
          ? "On: replaced and deleted objects can be brought back."
          : `${text(root, "Status") ?? "Off"}: only a snapshot or a history window can undo a delete.`,
      ),
    ];
  });
}

function encryption(bucket) {
  const target = { bucket, encryption: "" };
  return setting("Encryption", () => s3Xml("GET", target).catch(nullOn(404)), (root) => {
    const wanted = ({ key }) => {
      const rule = key.trim() ? { SSEAlgorithm: "aws:kms", KMSMasterKeyID: key.trim() } : { SSEAlgorithm: "AES256" };
      return element("ServerSideEncryptionConfiguration", { Rule: { ApplyServerSideEncryptionByDefault: rule } });
    };
    const enable = () =>
      ask({
        title: "Encrypt new objects",
        text:
          "Existing objects stay as they are. Keep a copy of the keys that you supply to the store: without them, encrypted objects are lost.",
        fields: [{ name: "key", label: "KMS key", hint: "Optional. Without one, the store's master key is used." }],
        submit: "Enable",
        command: (it) =>
          aws("s3api", "put-bucket-encryption", {
            bucket,
            "server-side-encryption-configuration": toCliJson(wanted(it)),
          }),
        run: (it) => s3("PUT", target, { body: serialize(wanted(it)) }),
      });
    const disable = () =>
      ask({
        title: "Stop encrypting new objects",
        text: "Encrypted objects stay encrypted and readable.",
        submit: "Disable",
        danger: true,
        command: () => aws("s3api", "delete-bucket-encryption", { bucket }),
        run: () => s3("DELETE", target),
      });
    const key = text(root, "KMSMasterKeyID");
    const under = text(root, "SSEAlgorithm") === "aws:kms" &&
      (key ? [" under the KMS key ", name(key)] : " under the default KMS key");
    return text(root, "SSEAlgorithm")
      ? [button("Disable", disable), h("p", "On: new objects are encrypted with AES-256", under, ".")]
      : [button("Enable", enable), h("p", "Off: objects are encrypted only if the client asks for it.")];
  });
}

function storagePolicy({ name: bucket, policy: current, has_no_safe_points: isOptedOut }) {
  const load = async () => may("ListStoragePolicies") ? (await admin("GET", "policies")).policies : [];
  return setting("Storage policy", load, (policies) => {
    const own = policies.find((it) => it.name === current);
    const change = () =>
      ask({
        title: "Change the storage policy",
        text: "New objects follow the new policy. Existing ones keep their layout until you re-encode them.",
        fields: [{
          name: "policy",
          label: "Policy",
          value: current,
          options: policies.map((it) => [it.name, `${it.name} (${it.layout})`]),
        }],
        submit: "Change",
        command: ({ policy }) => holdfast("bucket", "set-policy", bucket, policy),
        run: (body) => admin("PUT", `buckets/${bucket}/policy`, { body }),
      });
    const reencode = () =>
      ask({
        title: "Re-encode existing objects",
        text:
          `Objects with another layout are rewritten by the policy ${current}, in the background. They stay readable.`,
        submit: "Start",
        command: () => holdfast("bucket", "reencode", bucket),
        run: () => admin("POST", `buckets/${bucket}/reencode`, { body: {} }),
        then: () => go("work"),
      });
    const verb = isOptedOut ? "on" : "off";
    const switchPoints = () =>
      ask({
        title: `Turn safe points ${verb}`,
        text: isOptedOut
          ? "Each region that the bucket is copied to keeps the newest moment of which it has every object."
          : "This frees the space that the points hold. If a region is then lost, objects that were deleted meanwhile can't be brought back.",
        submit: `Turn ${verb}`,
        danger: !isOptedOut,
        command: () => holdfast("bucket", "safe-points", bucket, verb),
        run: () => admin("PUT", `buckets/${bucket}/safe-points`, { body: { enabled: Boolean(isOptedOut) } }),
      });
    const showsPoints = isOptedOut || own?.regions?.length > 0;
    return [
      [
        showsPoints && may("SetBucketSafePoints") && button(`Turn safe points ${verb}`, switchPoints),
        may("StartReencode") && button("Re-encode", reencode),
        own && may("SetBucketStoragePolicy") && button("Change", change),
      ],
      facts(["Policy", current], ["Layout", own?.layout], ["Spread over", own && `${own.protect}s`], [
        "Regions",
        own?.regions?.length > 0 && `${own.regions.map((it) => it.region).join(", ")} (${own.commit})`,
      ]),
    ];
  });
}

function streamedUploads({ name: bucket, streamed_uploads: isOn }) {
  const verb = isOn ? "off" : "on";
  const change = () =>
    ask({
      title: `Turn streamed uploads ${verb}`,
      text: isOn
        ? "Uploads without a length are then refused. ffmpeg does not report that."
        : "An upload without a length, as ffmpeg sends it, is then stored even if its client does not wait for the response.",
      submit: `Turn ${verb}`,
      command: () => holdfast("bucket", "streamed-uploads", bucket, verb),
      run: () => admin("PUT", `buckets/${bucket}/streamed-uploads`, { body: { enabled: !isOn } }),
    });
  return card(
    "Streamed uploads",
    may("SetBucketStreamedUploads") && button(`Turn ${verb}`, change),
    h("p", isOn ? "Uploads of unknown length are accepted." : "Uploads of unknown length are refused, as at AWS."),
  );
}

function quota({ name: bucket, quota: limit, counted, objects }) {
  const used = counted ?? objects;
  const wanted = (it) => ({
    bytes: it.bytes.trim() ? parseBytes(it.bytes) : null,
    objects: it.objects ? Number(it.objects) : null,
  });
  const exact = (size) => parseBytes(bytes(size)) === size ? bytes(size) : size;
  const change = () =>
    ask({
      title: "Set the quota",
      text: "Writes beyond it are refused. Leave a field empty for no limit.",
      fields: [
        {
          name: "bytes",
          label: "Size",
          value: limit.bytes === null ? "" : exact(limit.bytes),
          hint: "Such as 500 GiB or 2 TB.",
        },
        { name: "objects", label: "Objects", type: "number", min: 0, value: limit.objects ?? "" },
      ],
      submit: "Save",
      command: (values) =>
        holdfast("bucket", "quota", bucket, { ...wanted(values), none: !values.bytes.trim() && !values.objects }),
      run: (values) => admin("PUT", `buckets/${bucket}/quota`, { body: wanted(values) }),
    });
  const usage = (value, most, format) =>
    most === null
      ? `${format(value)}, no limit`
      : [`${format(value)} of ${format(most)}`, bar(value / most, "Quota used")];
  return card(
    "Quota",
    may("SetBucketQuota") && button("Change", change),
    facts(["Size", usage(used.bytes, limit.bytes, bytes)], ["Objects", usage(used.count, limit.objects, number)]),
  );
}

function deleteBucket(bucket) {
  ask({
    title: "Delete a bucket",
    text: [
      "This deletes ",
      h("strong", name(bucket)),
      " and all its settings for good. It is refused unless the bucket is empty and has no snapshots, history window or forks.",
    ],
    submit: "Delete",
    danger: true,
    command: () => aws("s3", "rb", `s3://${bucket}`),
    run: () => s3("DELETE", { bucket }),
    then: () => go("buckets"),
  });
}
