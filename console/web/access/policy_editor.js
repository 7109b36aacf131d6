// A dialog for a policy document, which the server validates as it is typed.

import { api } from "../lib/api.js";
import { ask } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { errorNotice, notice } from "../lib/ui.js";

export function pretty(document) {
  try {
    // Parsing would round a long number, or drop a repeated name.
    const parsed = JSON.parse(document);
    return JSON.stringify(parsed) === document.trim() ? JSON.stringify(parsed, null, 2) : document;
  } catch {
    return document;
  }
}

/** The editor shows these as JSON escapes, which is the only form that a Deny may have. */
const INVISIBLE = /[^\S \t\r\n]|[\u0085\u00ad\u200b-\u200f\u202a-\u202e\u2060-\u2069]/g;

/** A policy that allows reading and writing one bucket. */
export function example(bucket, Principal) {
  const allow = (Action, resource) => ({ Effect: "Allow", Principal, Action, Resource: `arn:aws:s3:::${resource}` });
  const objectActions = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"];
  return JSON.stringify({
    Version: "2012-10-17",
    Statement: [allow("s3:ListBucket", bucket), allow(objectActions, `${bucket}/*`)],
  });
}

/** Takes the options of `ask`, whose values gain `document`. With a `bucket` it is a bucket policy that replaces `stored`. With `is_trust` it says who may assume a role. */
export function editPolicy({ document = example("my-bucket"), bucket, stored, is_trust, fields = [], ...dialog }) {
  const verdict = h("div", { "aria-live": "polite" });
  const editor = {
    name: "document",
    type: "textarea",
    label: "Policy document (JSON)",
    value: pretty(document).replace(INVISIBLE, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`),
    required: true,
  };
  const form = ask({ submit: "Save", ...dialog, fields: [...fields, editor], extra: verdict });
  const input = form.elements.document;
  let timer;

  async function check() {
    const draft = input.value;
    const body = { document: draft, bucket, is_trust, stored: stored ?? document };
    const result = await api("POST", "policy-check", { body }).then(describe, errorNotice);
    if (draft === input.value) fill(verdict, result);
  }

  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(check, 300);
  });
  check();
}

function describe({ mistake, is_public, warnings }) {
  if (mistake) return notice("critical", "This policy is not valid", mistake);
  if (is_public) return notice("warning", "This policy is valid, and grants access to everyone", ...warnings);
  return warnings.length > 0
    ? notice("warning", "Parts of this policy may have no effect", ...warnings)
    : notice("good", "This policy is valid");
}
