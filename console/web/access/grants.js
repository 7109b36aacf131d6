// Gives a user, group or role a bucket or a folder. Each grant is an ordinary inline policy.

import { api, s3 } from "../lib/api.js";
import { holdfast, piped } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";

const ARN = "arn:aws:s3:::";
const READ = ["s3:GetObject*"];
const UPLOAD = ["s3:PutObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];
const LEVELS = {
  read: { title: "List and read", actions: READ, lists: true },
  write: {
    title: "List, read, write and delete",
    actions: [...READ, ...UPLOAD, "s3:*ObjectTagging", "s3:DeleteObject"],
    lists: true,
  },
  upload: { title: "Upload and overwrite", actions: UPLOAD },
};

function documentOf({ bucket, folder, level }) {
  // In a folder's name these characters are not wildcards or variables.
  const pattern = `${folder.replace(/[*?$]/g, (it) => `\${${it}}`)}*`;
  const allow = (Action, resource, Condition) => ({ Effect: "Allow", Action, Resource: ARN + resource, Condition });
  const { actions, lists } = LEVELS[level];
  const Statement = [
    allow(actions, `${bucket}/${pattern}`),
    allow(["s3:GetBucketLocation", ...lists && !folder ? ["s3:ListBucket*"] : []], bucket),
    lists && folder &&
    allow(["s3:ListBucket", "s3:ListBucketVersions"], bucket, { StringLike: { "s3:prefix": pattern } }),
  ];
  return JSON.stringify({ Version: "2012-10-17", Statement: Statement.filter(Boolean) });
}

/** The grant that a policy stands for; `undefined` if it was written or changed by hand. */
function grantOf(document) {
  const [, bucket, pattern] = /"arn:aws:s3:::([^/"]+)\/((?:[^"\\]|\\.)*)\*"/.exec(document) ?? [];
  if (!bucket) return undefined;
  const folder = JSON.parse(`"${pattern}"`).replace(/\$\{([*?$])\}/g, "$1");
  return Object.keys(LEVELS).map((level) => ({ bucket, folder, level })).find((it) => documentOf(it) === document);
}

export function describeGrant(document) {
  const grant = grantOf(document);
  return grant &&
    h("div", h("small.muted", `${LEVELS[grant.level].title} in `, name(`${grant.bucket}/${grant.folder}`)));
}

/** The inline policy for the dialog's values. It replaces only an earlier grant of the same folder. */
function policyOf(values, inline) {
  const [bucket, path] = [values.bucket.trim(), values.folder.trim().replace(/^\/+|\/+$/g, "")];
  if (!/^[a-z\d.-]{3,63}$/.test(bucket)) {
    throw new Error("A bucket's name has 3 to 63 lower-case letters, digits, dots or hyphens.");
  }
  const folder = path && `${path}/`;
  const isSamePlace = (it) => it?.bucket === bucket && it.folder === folder;
  const earlier = Object.keys(inline).find((it) => isSamePlace(grantOf(inline[it])));
  const taken = Object.keys(inline).map((it) => it.toLowerCase());
  const base = [bucket, ...path.toLowerCase().match(/\w+/g) ?? []].join("-").slice(0, 100);
  let free = base;
  for (let number = 2; taken.includes(free); number++) free = `${base}-${number}`;
  return { name: earlier ?? free, document: documentOf({ bucket, folder, level: values.level }) };
}

/** A grant may precede its bucket, but more often the name is mistyped. */
async function outcome(entity, bucket) {
  const isMissing = await s3("GET", { bucket, location: "" }).then(() => false, (error) => error.status === 404);
  return isMissing
    ? `Warning: the grant is saved, but there is no bucket ${bucket}.`
    : `Granted ${entity.name} access to ${bucket}.`;
}

/** `save` gets the `name` and the `document` of the policy. */
export async function grantAccess(kind, entity, save) {
  const { buckets } = await api("GET", "buckets");
  ask({
    title: "Grant access to a bucket",
    text: [
      "This adds to the other rights of ",
      h("strong", name(entity.name)),
      ", and replaces an earlier grant of the same folder.",
    ],
    fields: [
      { name: "bucket", label: "Bucket", required: true, list: "buckets" },
      { name: "folder", label: "Folder", hint: "Such as reports/2030. Leave it empty for the whole bucket." },
      { name: "level", label: "Rights", options: Object.entries(LEVELS).map(([id, it]) => [id, it.title]) },
    ],
    extra: h(
      "datalist",
      { id: "buckets" },
      buckets.filter((it) => !it.is_foreign).map((it) => h("option", { value: it.name })),
    ),
    submit: "Grant",
    command(values) {
      const policy = policyOf(values, entity.inline);
      return piped(policy.document, holdfast("iam", kind, "put-policy", entity.name, policy.name, "-"));
    },
    run: (values) =>
      save(policyOf(values, entity.inline)).then(() => outcome(entity, values.bucket.trim()), (error) => {
        if (error.code !== "LimitExceeded") throw error;
        throw new Error(
          `The inline policies of this ${kind} are at their size limit. Remove one, or grant access through ${
            kind === "role" ? "an attached policy" : "a further group"
          }.`,
        );
      }),
  });
}
