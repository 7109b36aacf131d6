// Why a request is allowed or denied.

import { admin, may } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { field, valuesOf } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { go } from "../lib/router.js";
import { badge, command, header, later, notice, search, table } from "../lib/ui.js";
import { tabs } from "./users.js";

const ACTIONS = [
  "GetObject",
  "PutObject",
  "DeleteObject",
  "ListObjectsV2",
  "ListBuckets",
  "CreateBucket",
  "PutObjectTagging",
];

export function explainPage(question) {
  const { request, principal, action = "GetObject", bucket, key, ip } = question;
  const onsubmit = (event) => {
    event.preventDefault();
    go("explain", valuesOf(form));
  };
  const form = h(
    "form.card.stack",
    { onsubmit },
    h(
      "div.fields",
      field({
        name: "principal",
        label: "Who",
        value: principal,
        required: true,
        hint: "A user, a role, an access key, or anonymous.",
      }),
      field({ name: "action", label: "Action", value: action, required: true, list: "actions" }),
      field({ name: "bucket", label: "Bucket", value: bucket }),
      field({ name: "key", label: "Key or prefix", value: key }),
      field({ name: "ip", label: "From address", value: ip, hint: "Optional. By default 127.0.0.1." }),
    ),
    h("datalist", { id: "actions" }, ACTIONS.map((value) => h("option", { value }))),
    h("div.actions", h("button.button.primary", "Explain")),
  );
  const body = {
    principal: principal?.trim(),
    action: action.trim(),
    bucket: bucket?.trim() || null,
    key: key || null,
    conditions: ip ? [["aws:SourceIp", ip.trim()]] : [],
  };
  const resource = body.bucket ? [`s3://${body.bucket}${key ? `/${key}` : ""}`] : [];
  return [
    header("Users and rights", "Evaluates a request as the gateway would, without running it."),
    h("div.toolbar", tabs("explain")),
    form,
    principal && question.action && [
      later(() => admin("POST", "iam/explain", { body }), explanation),
      command(holdfast("iam", "explain", { as: body.principal, "source-ip": ip?.trim() }, body.action, ...resource)),
    ],
    may("FindAuditEvent") &&
    search("Or explain a past request, by its id", request ?? "", (it) => go("explain", { request: it.trim() })),
    request && [
      later(() => admin("GET", `audit/${encodeURIComponent(request)}`), past),
      command(holdfast("iam", "explain", { request })),
    ],
  ];
}

function past({ event }) {
  if (!event) {
    return notice(
      "warning",
      "This request was not found",
      "Only recent refusals and the end of an audit file are searched.",
    );
  }
  const { operation, status, time, principal, detail, decisions = [] } = event;
  const summary = `${operation ?? event.method} at ${time} from ${principal?.arn ?? "an unknown sender"}`;
  return [
    notice(
      status < 400 ? "good" : "critical",
      `Status ${status ?? "unknown"}`,
      name(summary),
      detail && h("div", name(detail)),
    ),
    decisions.length > 0 && stepsTable(decisions),
  ];
}

function explanation({ allowed, principal, steps, warnings = [] }) {
  return [
    notice(allowed ? "good" : "critical", allowed ? "Allowed" : "Denied", name(principal)),
    stepsTable(steps),
    warnings.length > 0 && notice("warning", "Warnings", ...warnings),
  ];
}

function stepsTable(steps) {
  return table([
    ["Needs", (it) => [h("code", it.action), h("div", h("small.muted", name(it.resource)))]],
    ["Result", (it) => badge(it.allowed ? "allowed" : "denied", it.allowed ? "good" : "critical")],
    ["Reason", (it) => name(it.reason), "main"],
  ], steps);
}
