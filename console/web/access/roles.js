// Who may assume a role, and the temporary credentials that exist.

import { admin, may } from "../lib/api.js";
import { holdfast, piped } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { date } from "../lib/format.js";
import { button, card, facts, later, pager, table } from "../lib/ui.js";
import { change } from "./keys.js";
import { editPolicy, pretty } from "./policy_editor.js";

/** `save(body)` makes a change, unless someone else has changed the trust policy. */
export function trustCard({ name: role, role: { trust, description, max_session_seconds } }, save) {
  const editTrust = () =>
    editPolicy({
      title: `Who may assume ${role}`,
      text: "Existing sessions stay until they expire or are revoked.",
      document: trust,
      is_trust: true,
      command: ({ document }) => piped(document, holdfast("iam", "role", "update", role, { trust: "-" })),
      run: ({ document }) => save({ change: "update-role", name: role, settings: { trust: document } }),
    });
  const editSettings = () =>
    ask({
      title: `Settings of ${role}`,
      fields: [
        { name: "description", label: "What is it for?", value: description },
        {
          name: "minutes",
          label: "Longest session (minutes)",
          type: "number",
          min: 60,
          max: 720,
          value: Math.round(max_session_seconds / 60),
          required: true,
        },
      ],
      submit: "Save",
      command: ({ description, minutes }) =>
        holdfast("iam", "role", "update", role, `--description=${description}`, { "max-session": `${minutes}m` }),
      run: ({ description, minutes }) =>
        change({ change: "update-role", name: role, settings: { description, max_session_seconds: minutes * 60 } }),
    });
  return card(
    "Trust policy",
    may("ChangeIam") && [button("Settings", editSettings), button("Edit trust policy", editTrust)],
    facts(["Purpose", description && name(description)], [
      "Longest session",
      `${Math.round(max_session_seconds / 60)} min`,
    ]),
    h("pre.preview", { tabindex: 0 }, pretty(trust)),
  );
}

/** The sessions of a role, or without one those of the account. */
export function sessionsCard({ role, after }) {
  return later(() => admin("GET", "iam/sessions", { query: { role, after } }), ({ sessions, next }) => {
    const revokeButton = (text, body, options) => may("RevokeSessions") && button(text, () => revoke(body), options);
    const columns = [
      [
        "Acts as",
        (it) => [
          name(it.arn.split(":").slice(5).join(":") + (it.name ? ` (${it.name})` : "")),
          h("div", h("small.muted", it.access_key)),
        ],
        "main",
      ],
      ["Kind", (it) => it.kind ?? "temporary key", "wide"],
      ["Obtained with", (it) => name(it.source_key ?? `${it.subject} of ${it.provider}`), "wide"],
      ["Expires", (it) => date(it.expires_ms)],
      [
        "",
        ({ access_key }) => revokeButton("Revoke", { access_key }, { look: "quiet", label: `Revoke ${access_key}` }),
        "end",
      ],
    ];
    return card(
      "Sessions",
      sessions.length > 0 && revokeButton("Revoke all", role ? { role } : { all: true }),
      sessions.length ? table(columns, sessions) : h("p.muted", "No temporary credentials are valid now."),
      pager("sessions", { role, after }, next && { after: next }),
    );
  });
}

function revoke({ access_key, ...others }) {
  ask({
    title: access_key ? "Revoke a session" : "Revoke all sessions",
    text: `${
      others.all ? "All sign-ins and share links of the account end at once, yours too." : "Access ends at once."
    } Anyone who still has the key or token that obtained a session can get a new one.`,
    submit: "Revoke",
    danger: true,
    command: () => holdfast("iam", "session", "revoke", others, ...(access_key ? [access_key] : [])),
    run: async () =>
      `Revoked sessions: ${(await admin("POST", "iam/sessions/revoke", { body: { access_key, ...others } })).revoked}`,
  });
}
