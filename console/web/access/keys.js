// The access keys of a user.

import { admin, may, now, session } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, inform } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { date } from "../lib/format.js";
import { reload } from "../lib/router.js";
import { badge, button, card, copyable, facts, notice, table, toast } from "../lib/ui.js";
import { clientSetup } from "./clients.js";

const LIFETIMES = [["", "Never"], ["1", "In 1 day"], ["30", "In 30 days"], ["90", "In 90 days"], ["365", "In a year"]];

/** Makes one change to users, groups, policies or keys. */
export async function change(body) {
  const changed = await admin("POST", "iam/changes", { body });
  for (const warning of changed.warnings ?? []) toast(`Warning: ${warning}`);
  // The server words the change as an instruction.
  return { ...changed, done: `Done: ${changed.done}` };
}

export function keysCard(user, keys) {
  const actions = (it) =>
    may("ChangeIam") &&
    h(
      "div.actions",
      it.state === "disabled"
        ? order(it, "enable", "Enable", "works again.")
        : order(it, "disable", "Disable", "stops working, with its sessions and share links, until you enable it."),
      order(
        it,
        "delete",
        "Delete",
        "is destroyed. Applications that use it fail, and its sessions and share links end.",
      ),
    );
  const columns = [
    ["Access key", (it) => [h("code", it.access_key), h("div", h("small.muted", name(it.description)))], "main"],
    ["State", (it) => [badge(it.state, it.state === "enabled" ? "good" : "warning"), it.policy && badge("limited")]],
    ["Expires", (it) => it.expires_ms ? date(it.expires_ms) : "Never", "wide"],
    ["Last used", (it) => it.last_used_ms ? date(it.last_used_ms) : "Never", "wide"],
    ["", actions, "end"],
  ];
  return card(
    "Access keys",
    may("ChangeIam") && button("Create key", () => create(user)),
    keys.length ? table(columns, keys) : h("p.muted", "The user needs a key to sign in or to use S3."),
  );
}

function order({ access_key }, verb, text, consequence) {
  return button(text, () =>
    ask({
      title: `${text} a key`,
      text: [h("code", access_key), " ", consequence],
      submit: text,
      danger: verb !== "enable",
      command: () => holdfast("iam", "key", verb, access_key),
      run: () => change({ change: `${verb}-key`, access_key }),
    }), { look: "quiet", label: `${text} ${access_key}` });
}

function create(user) {
  ask({
    title: "Create an access key",
    fields: [{ name: "description", label: "What is it for?" }, { name: "days", label: "Expires", options: LIFETIMES }],
    submit: "Create",
    command: ({ description, days }) =>
      holdfast("iam", "key", "create", { user, description, expires: days && `${days}d` }),
    run: ({ description, days }) =>
      change({ change: "create-key", user, description, expires_ms: days ? now() + days * 86400000 : null }),
    then: showNewKey,
  });
}

/** Shows the secret of a new key, with the configurations of clients. */
export function showNewKey({ access_key, secret_key, session_token }) {
  inform(
    "The new key",
    notice("warning", "Copy the secret now", "It can't be shown again."),
    facts(
      ["Access key", copyable(access_key, "the access key")],
      ["Secret key", copyable(secret_key, "the secret key")],
      ["Session token", session_token && copyable(session_token, "the session token")],
      ["Endpoint", copyable(session.s3_url, "the endpoint")],
    ),
    !session.is_s3_url_configured &&
      h("small.muted", "If clients reach S3 at another address, the operator sets ", h("code", "--public-url"), "."),
    clientSetup({ access_key, secret_key, session_token }),
  );
  reload();
}
