// The settings of an account's LDAP directory.

import { admin, may } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { go } from "../lib/router.js";
import { button, card, facts } from "../lib/ui.js";
import { change } from "./keys.js";
import { groupLines, lifetimeSeconds, lifetimeText, policiesByName } from "./providers.js";

/** The settings that are plain text or have one value a line, with their flags. */
const FIELDS = [
  {
    name: "servers",
    label: "Servers",
    isList: true,
    required: true,
    hint: "One a line, such as ldaps://dc1.example.com.",
  },
  { name: "bases", flag: "base", label: "Bases", isList: true, required: true, hint: "One DN a line." },
  { name: "bind_dn", flag: "bind-dn", label: "Bind DN", hint: "The account that searches. Empty for anonymous." },
  { name: "user_filter", flag: "user-filter", label: "User filter", hint: "Optional, such as (mail=%s)." },
  {
    name: "group_bases",
    flag: "group-base",
    label: "Search groups below",
    isList: true,
    hint: "Optional. One DN a line.",
  },
  { name: "group_filter", flag: "group-filter", label: "Group filter", hint: "Optional, such as (member=%d)." },
];

function settingsOf(values) {
  const lines = (text) => text.split("\n").map((it) => it.trim()).filter(Boolean);
  const read = ({ name, isList }) => [name, isList ? lines(values[name]) : values[name].trim() || null];
  return {
    ...Object.fromEntries(FIELDS.map(read)),
    groups: policiesByName(values.groups),
    people: policiesByName(values.people),
    ca: values.ca.trim() || null,
    key_lifetime_seconds: lifetimeSeconds(values.key_lifetime),
  };
}

function command(values) {
  const settings = settingsOf(values);
  const flags = FIELDS.filter((it) => it.flag)
    .flatMap((it) => [settings[it.name]].flat().map((value) => ({ [it.flag]: value })));
  const groups = groupLines(settings.groups).map((group) => ({ group }));
  const people = groupLines(settings.people).map((person) => ({ person }));
  return holdfast("iam", "ldap", "set", ...settings.servers, ...flags, ...groups, ...people, {
    "bind-password-file": values.bind_password && "FILE",
    ca: settings.ca && "FILE",
    "key-lifetime": lifetimeText(settings),
  });
}

/** Connects a directory, or edits the one with these settings. */
export function editDirectory(old = {}) {
  async function run(values) {
    const { entities } = await admin("GET", "iam/entities/ldap");
    if (JSON.stringify(entities[0]?.directory ?? {}) !== JSON.stringify(old)) {
      throw new Error("The directory was changed meanwhile. Reload the page to see it.");
    }
    return change({ change: "put-ldap", settings: settingsOf(values), bind_password: values.bind_password || null });
  }
  const area = (name, label, value, hint) => ({ name, label, value, hint, type: "textarea", rows: 2 });
  const fields = FIELDS.map(({ name, label, hint, isList, required }) => ({
    ...isList ? area(name, label, (old[name] ?? []).join("\n"), hint) : { name, label, hint, value: old[name] ?? "" },
    required,
  }));
  ask({
    title: old.servers ? "Edit the directory" : "Connect a directory",
    fields: [
      ...fields.slice(0, 3),
      {
        name: "bind_password",
        label: "Bind password",
        type: "password",
        autocomplete: "new-password",
        hint: old.bind_dn && "Leave it empty to keep it for the same servers.",
      },
      area("groups", "Policies of groups", groupLines(old.groups).join("\n"), "One GROUP=POLICY a line."),
      area("people", "Policies of people", groupLines(old.people).join("\n"), "Optional. One PERSON=POLICY a line."),
      area("ca", "CA certificates (PEM)", old.ca ?? "", "Optional."),
      ...fields.slice(3),
      {
        name: "key_lifetime",
        label: "Key lifetime",
        value: lifetimeText(old),
        hint: "How long personal keys and share links may last after a sign-in. By default: 30d. 0 turns keys off.",
      },
    ],
    submit: "Test and save",
    command,
    run,
    then: () => go("holder", { kind: "ldap", name: "directory" }),
  });
}

export function directoryCard({ directory }) {
  const lines = (values) => values.length > 0 && values.map((it) => h("div", name(it)));
  return card(
    "Settings",
    may("ChangeIam") && button("Edit", () => editDirectory(directory)),
    facts(
      ...FIELDS.map((it) => [it.label, lines([directory[it.name] ?? []].flat())]),
      ["Policies of groups", lines(groupLines(directory.groups))],
      ["Policies of people", lines(groupLines(directory.people))],
      ["Key lifetime", lifetimeText(directory)],
      ["CA certificates", directory.ca && "Its own"],
    ),
  );
}
