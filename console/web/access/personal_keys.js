// The keys that a person who signed in through a provider makes for S3 clients.

import { api, now } from "../lib/api.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { date } from "../lib/format.js";
import { button, empty, header, table } from "../lib/ui.js";
import { showNewKey } from "./keys.js";

const LIFETIMES = [[3600, "In 1 hour"], [86400, "In 1 day"], [604800, "In 7 days"], [2592000, "In 30 days"]];

function create(latestMs) {
  const shorter = LIFETIMES.filter(([seconds]) => now() + seconds * 1000 < latestMs);
  ask({
    title: "Create a personal key",
    text: "The key has the rights of your groups in S3, and keeps working after you sign out.",
    fields: [
      { name: "description", label: "What is it for?" },
      { name: "seconds", label: "Expires", options: [["", `On ${date(latestMs)}`], ...shorter] },
    ],
    submit: "Create",
    run: ({ description, seconds }) => api("POST", "keys", { body: { description, seconds: Number(seconds) || null } }),
    then: showNewKey,
  });
}

function revoke({ access_key }) {
  ask({
    title: "Revoke a key",
    text: [h("code", access_key), " stops working at once. Programs that use it fail."],
    submit: "Revoke",
    danger: true,
    run: () => api("DELETE", "keys", { query: { id: access_key } }),
  });
}

export async function personalKeysPage() {
  const { keys, latest_expiry_ms } = await api("GET", "keys");
  const columns = [
    ["Access key", (it) => [h("code", it.access_key), h("div", h("small.muted", name(it.description)))], "main"],
    ["Created", (it) => date(it.created_ms), "wide"],
    ["Expires", (it) => date(it.expires_ms)],
    ["", (it) => button("Revoke", () => revoke(it), { look: "quiet", label: `Revoke ${it.access_key}` }), "end"],
  ];
  const hint = latest_expiry_ms
    ? "A new key comes with a configuration that you can paste."
    : "An administrator has turned personal keys off.";
  return [
    header(
      "My keys",
      "Keys for rclone, the aws CLI and other S3 clients.",
      latest_expiry_ms && button("Create key", () => create(latest_expiry_ms), { look: "primary" }),
    ),
    keys.length ? table(columns, keys) : empty("lock", "No keys", hint),
  ];
}
