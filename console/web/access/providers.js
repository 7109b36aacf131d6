// The settings of an OpenID Connect provider.

import { admin, may } from "../lib/api.js";
import { holdfast, piped } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { parseSpan, span } from "../lib/format.js";
import { go } from "../lib/router.js";
import { button, card, facts } from "../lib/ui.js";
import { change } from "./keys.js";

/** The settings that are plain text or lists of words, with their flags. */
const FIELDS = [
  {
    name: "audiences",
    flag: "audience",
    label: "Audiences",
    isList: true,
    hint: "Of tokens for roles, separated by spaces.",
  },
  {
    name: "console_client",
    flag: "console-client",
    label: "Console client id",
    hint: "Optional. Lets people sign in here.",
  },
  {
    name: "client_secret_file",
    flag: "client-secret-file",
    label: "Client secret file",
    hint: "A name in gateway.oidc_secrets.",
  },
  { name: "groups_claim", flag: "groups-claim", label: "Groups claim", hint: "By default: groups." },
  {
    name: "subject_claims",
    flag: "subject-claim",
    label: "Subject claims",
    isList: true,
    hint: "Further claims by which roles may name subjects, such as oid.",
  },
  { name: "scopes", flag: "scope", label: "Scopes", isList: true, hint: "By default: profile email." },
  { name: "keys_url", flag: "keys-url", label: "URL of the signing keys", hint: "By default it is discovered." },
  { name: "token_file", flag: "token-file", label: "Token file for the keys", hint: "A name in gateway.oidc_secrets." },
];

function textOf(value) {
  return [value ?? []].flat().join(" ");
}

export function groupLines(groups = {}) {
  return Object.entries(groups).flatMap(([group, policies]) => policies.map((it) => `${group}=${it.split("/").pop()}`));
}

export function lifetimeText({ key_lifetime_seconds: seconds }) {
  return seconds === 0 ? "0" : span(seconds);
}

export function lifetimeSeconds(text) {
  const lifetime = text.trim();
  return lifetime === "0" ? 0 : lifetime ? parseSpan(lifetime) : null;
}

/** The inverse of `groupLines`. */
export function policiesByName(text) {
  const groups = new Map();
  for (const line of text.split("\n").map((it) => it.trim()).filter(Boolean)) {
    const [, group, policy] = /^(.+)=([^=]+)$/.exec(line) ?? [];
    if (!group) throw new Error(`Write "${line}" as GROUP=POLICY.`);
    groups.set(group.trim(), [...groups.get(group.trim()) ?? [], policy.trim()]);
  }
  return Object.fromEntries(groups);
}

function settingsOf(values) {
  const read = (
    { name, isList },
  ) => [name, isList ? values[name].split(/\s+/).filter(Boolean) : values[name].trim() || null];
  return {
    ...Object.fromEntries(FIELDS.map(read)),
    groups: policiesByName(values.groups),
    ca: values.ca.trim() || null,
    userinfo: values.userinfo,
    key_lifetime_seconds: lifetimeSeconds(values.key_lifetime),
  };
}

function command(issuer, settings) {
  const flags = FIELDS.flatMap((it) => [settings[it.name]].flat().map((value) => ({ [it.flag]: value })));
  const groups = groupLines(settings.groups).map((group) => ({ group }));
  const others = { userinfo: settings.userinfo, ca: settings.ca && "-", "key-lifetime": lifetimeText(settings) };
  const line = holdfast("iam", "oidc-provider", "set", issuer, ...flags, ...groups, others);
  return settings.ca ? piped(settings.ca, line) : line;
}

/** Adds a provider, or edits the one with these settings. */
export function editProvider(old = {}) {
  const issuerOf = (values) => old.issuer ?? values.issuer.trim();
  const nameOf = (values) => issuerOf(values).replace(/^\w+:\/\/|\/+$/g, "");
  async function run(values) {
    const { entities } = await admin("GET", "iam/entities/oidc-provider");
    const current = entities.find((it) => it.name === nameOf(values))?.provider ?? {};
    if (JSON.stringify(current) !== JSON.stringify(old)) {
      throw new Error(
        old.issuer
          ? "This provider was changed meanwhile. Reload the page to see it."
          : "This provider exists already.",
      );
    }
    const settings = { ...settingsOf(values), issuer: issuerOf(values) };
    return { ...await change({ change: "put-oidc-provider", settings }), name: nameOf(values) };
  }
  ask({
    title: old.issuer ? "Edit a provider" : "Add a provider",
    fields: [
      !old.issuer && { name: "issuer", label: "Issuer", required: true, hint: "Its URL, as in the claim iss." },
      ...FIELDS.map(({ name, label, hint }) => ({ name, label, hint, value: textOf(old[name]) })),
      {
        name: "groups",
        type: "textarea",
        rows: 3,
        label: "Policies of groups",
        value: groupLines(old.groups).join("\n"),
        hint: "For the console. One GROUP=POLICY a line.",
      },
      {
        name: "key_lifetime",
        label: "Key lifetime",
        value: lifetimeText(old),
        hint: "How long personal keys and share links may last after a sign-in. By default: 12h. 0 turns keys off.",
      },
      { name: "userinfo", type: "checkbox", label: "Request missing claims from userinfo", value: old.userinfo },
      { name: "ca", type: "textarea", rows: 3, label: "CA certificates (PEM)", value: old.ca ?? "", hint: "Optional." },
    ],
    submit: "Save",
    command: (values) => command(issuerOf(values), settingsOf(values)),
    run,
    then: (saved) => go("holder", { kind: "oidc-provider", name: saved.name }),
  });
}

export function providerCard({ provider }) {
  const shown = (text) => text && name(text);
  return card(
    "Settings",
    may("ChangeIam") && button("Edit", () => editProvider(provider)),
    facts(
      ["Issuer", name(provider.issuer)],
      ...FIELDS.map((it) => [it.label, shown(textOf(provider[it.name]))]),
      ["Policies of groups", provider.console_client && groupLines(provider.groups).map((it) => h("div", name(it)))],
      ["Key lifetime", lifetimeText(provider)],
      ["Missing claims", provider.userinfo && "Requested from userinfo"],
      ["CA certificates", provider.ca && "Its own"],
      ["Redirect URI to register", provider.console_client && h("code", location.origin + location.pathname)],
    ),
  );
}
