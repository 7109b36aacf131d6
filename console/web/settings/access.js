// A bucket's public prefixes and its bucket policy.

import { admin, may, nullOn, s3 } from "../lib/api.js";
import { aws, holdfast } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { button, notice, table } from "../lib/ui.js";
import { editPolicy, example, pretty } from "../access/policy_editor.js";
import { PREFIX, setting } from "./setting.js";

export function accessSetting(bucket) {
  const policyText = async () => (await s3("GET", { bucket, policy: "" }).catch(nullOn(404)))?.text();
  const load = () => Promise.all([policyText(), may("GetBucketAccess") && admin("GET", `buckets/${bucket}/access`)]);
  return setting("Access", load, ([policy, access]) => {
    const unchanged = async () => {
      if (await policyText() !== policy) {
        throw new Error("The bucket policy was changed meanwhile. Reload the page to see it.");
      }
    };
    const edit = () =>
      editPolicy({
        title: "Edit the bucket policy",
        bucket,
        stored: policy,
        document: policy ?? example(bucket, { AWS: "arn:aws:iam::ACCOUNT-ID:user/NAME" }),
        command: ({ document }) => aws("s3api", "put-bucket-policy", { bucket, policy: document }),
        run: ({ document }) => unchanged().then(() => s3("PUT", { bucket, policy: "" }, { body: document })),
      });
    const remove = () =>
      ask({
        title: "Delete the bucket policy",
        text: "This destroys the document. Whatever it allows or denies ends, public prefixes included.",
        submit: "Delete",
        danger: true,
        command: () => aws("s3api", "delete-bucket-policy", { bucket }),
        run: () => unchanged().then(() => s3("DELETE", { bucket, policy: "" })),
      });
    return [
      [
        policy && button("Delete policy", remove),
        button("Edit policy", edit),
        may("ChangeBucketAccess") && button("Make public", () => publish(bucket)),
      ],
      access && exposure(bucket, access),
      policy
        ? h("details", h("summary", "Bucket policy"), h("pre.preview", { tabindex: 0 }, pretty(policy)))
        : h("p.muted", "There is no bucket policy."),
    ];
  });
}

function scope(prefix) {
  return prefix
    ? ["every object whose key begins with ", h("strong", name(prefix))]
    : h("strong", "every object in this bucket");
}

function exposure(bucket, access) {
  const isPrivate = !access.published.length && !access.otherwise_public && !access.public_object_acls;
  const columns = [
    ["Anyone can download", scope, "main"],
    [
      "",
      (prefix) =>
        may("ChangeBucketAccess") && button("Make private", () => unpublish(bucket, prefix, access), { look: "quiet" }),
      "end",
    ],
  ];
  return [
    isPrivate && h("p", "Not public."),
    access.otherwise_public && notice("warning", "The bucket policy or the bucket's ACL grants access to everyone"),
    access.public_object_acls && notice("info", "Single objects can be public by their own ACLs"),
    access.published.length > 0 &&
    [
      access.blocked && notice("info", "The public access block keeps this from taking effect"),
      table(columns, access.published),
    ],
  ];
}

function publish(bucket) {
  ask({
    title: "Make objects public",
    text: (
      { prefix },
    ) => [
      "Anyone, without a key, will be able to download ",
      scope(prefix),
      ", later uploads too. Listing stays private.",
    ],
    fields: [PREFIX],
    submit: "Make public",
    danger: true,
    command: ({ prefix }) => holdfast("bucket", "publish", bucket, { prefix }),
    run: ({ prefix }) => admin("POST", `buckets/${bucket}/access`, { body: { publish: [prefix] } }),
  });
}

function unpublish(bucket, prefix, access) {
  const wider = access.published.find((it) => it !== prefix && prefix.startsWith(it));
  ask({
    title: "Make objects private",
    text: [
      "This removes the public prefix for ",
      scope(prefix),
      ".",
      wider !== undefined &&
      notice("warning", "These objects stay public", ["Anyone can still download ", scope(wider), "."]),
      (access.otherwise_public || access.public_object_acls) &&
      notice("warning", "A policy statement or an ACL may keep them public"),
    ],
    submit: "Make private",
    command: () => holdfast("bucket", "unpublish", bucket, { prefix }),
    run: () =>
      admin("POST", `buckets/${bucket}/access`, { body: prefix ? { unpublish: [prefix] } : { unpublish_all: true } }),
  });
}
