// Users, groups, roles, providers, policies and the directory of the signed-in account.

import { admin, may } from "../lib/api.js";
import { holdfast, piped } from "../lib/commands.js";
import { ask, reporting } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { date } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { badge, button, card, empty, header, later, pager, search, table } from "../lib/ui.js";
import { directoryCard, editDirectory } from "./directory.js";
import { describeGrant, grantAccess } from "./grants.js";
import { change, keysCard } from "./keys.js";
import { editPolicy, pretty } from "./policy_editor.js";
import { editProvider, providerCard } from "./providers.js";
import { sessionsCard, trustCard } from "./roles.js";

const KINDS = {
  user: "Users",
  group: "Groups",
  policy: "Policies",
  role: "Roles",
  "oidc-provider": "Providers",
  ldap: "Directories",
};

const PURPOSES = {
  user: "Give each person and application a user with only the rights that it needs.",
  group: "A group gives its policies to all its members.",
  role: "Users, pods and jobs assume a role to get credentials that expire.",
  "oidc-provider": "With an OpenID Connect provider, people sign in and jobs assume roles without a key.",
  ldap: "With Active Directory or OpenLDAP, people sign in with their password, and their groups give them rights.",
};

const DELETIONS = {
  user: "Its keys, sessions and inline policies are deleted with it.",
  role: "Its sessions and inline policies are deleted with it.",
  "oidc-provider": "Its sessions end.",
  ldap: "The sessions, keys and share links of its people end.",
};

function noun(kind) {
  return kind === "ldap" ? "directory" : kind.replace("oidc-", "");
}

export function tabs(current) {
  const tab = (text, target, id) => h("a", { href: target, "aria-current": id === current && "true" }, text);
  return h(
    "nav.segments",
    { "aria-label": "Kinds" },
    Object.entries(KINDS).map(([kind, text]) => tab(text, href("access", { kind }), kind)),
    may("ListSessions") && tab("Sessions", href("sessions"), "sessions"),
    may("ExplainAccess") && tab("Why denied?", href("explain"), "explain"),
  );
}

function link(kind, text) {
  return h("a", { href: href("holder", { kind, name: text }) }, name(text));
}

function policyName(arn) {
  return arn.split("/").pop();
}

function isBuiltIn(policy) {
  return policy.created_ms === 0;
}

export async function accessPage({ kind = "user", after }) {
  const { entities, next } = await admin("GET", `iam/entities/${encodeURIComponent(kind)}`, { query: { after } });
  const create = () =>
    may("ChangeIam") && button(`Create ${noun(kind)}`, () => createEntity(kind), { look: "primary", symbol: "plus" });
  const created = ["Created", (it) => isBuiltIn(it) ? badge("Built in") : date(it.created_ms), "wide"];
  const columns = kind === "policy"
    ? [["Name", (it) => link(kind, it.name), "main"], ["Attached to", (it) => it.attachments, "number"], created]
    : ["oidc-provider", "ldap"].includes(kind)
    ? [["Name", (it) => link(kind, it.name), "main"], created]
    : [["Name", (it) => link(kind, it.name)], [
      "Policies",
      (it) => [...it.policies.map(policyName), ...Object.keys(it.inline)].join(", "),
      "main",
    ], created];
  return [
    header("Users and rights", null, entities.length > 0 && kind !== "ldap" && create()),
    h(
      "div.toolbar",
      tabs(kind),
      search(`Open a ${noun(kind)} by name`, "", (text) => text.trim() && go("holder", { kind, name: text.trim() })),
    ),
    entities.length ? table(columns, entities) : empty(
      "users",
      `No ${KINDS[kind].toLowerCase()} yet`,
      PURPOSES[kind],
      create(),
    ),
    pager("access", { kind, after }, next && { after: next }),
  ];
}

export function sessionsPage(params) {
  return [header("Users and rights"), h("div.toolbar", tabs("sessions")), sessionsCard(params)];
}

function createEntity(kind) {
  if (kind === "oidc-provider") return editProvider();
  if (kind === "ldap") return editDirectory();
  const dialog = {
    title: `Create a ${kind}`,
    fields: [{ name: "name", label: "Name", required: true }],
    submit: "Create",
    run: async (it) => ({
      ...await change({ change: `create-${kind}`, name: it.name.trim(), document: it.document }),
      name: it.name.trim(),
    }),
    then: (created) => go("holder", { kind, name: created.name }),
  };
  if (kind === "policy") {
    editPolicy({
      ...dialog,
      command: (it) => piped(it.document, holdfast("iam", "policy", "create", it.name.trim(), "-")),
    });
  } else ask({ ...dialog, command: (it) => holdfast("iam", kind, "create", it.name.trim()) });
}

/** Saves an edited document, unless someone else has changed it since the page was loaded. */
async function saveEdit(kind, entity, documentOf, body) {
  const current = await admin("GET", `iam/entities/${kind}/${encodeURIComponent(entity.name)}`);
  if (documentOf(current) !== documentOf(entity)) {
    throw new Error("This policy was changed meanwhile. Reload the page to see it.");
  }
  return change(body);
}

/** The page of one user, group, role, provider or policy. */
export async function holderPage({ kind, name: wanted }) {
  const entity = await admin("GET", `iam/entities/${encodeURIComponent(kind)}/${encodeURIComponent(wanted)}`);
  const mayChange = may("ChangeIam") && !isBuiltIn(entity);
  const remove = () =>
    ask({
      title: `Delete a ${noun(kind)}`,
      text: [
        "This deletes ",
        h("strong", name(entity.name)),
        " for good. ",
        DELETIONS[kind] ?? "It is refused while anything is still attached to it.",
      ],
      submit: "Delete",
      danger: true,
      command: () => holdfast("iam", kind, "delete", ...kind === "ldap" ? [] : [entity.name]),
      run: () =>
        change(
          kind === "policy"
            ? { change: "delete-policy", policy: entity.arn }
            : { change: `delete-${kind}`, name: kind === "ldap" ? undefined : entity.name },
        ),
      then: () => go("access", { kind }),
    });
  return [
    h(
      "nav.breadcrumbs",
      { "aria-label": "Path" },
      h("a", { href: href("access", { kind }) }, KINDS[kind]),
      link(kind, entity.name),
    ),
    header(
      name(entity.name),
      name(entity.arn),
      ["user", "role"].includes(kind) && may("ExplainAccess") &&
        h("a.button", { href: href("explain", { principal: `${kind}:${entity.name}` }) }, "Check a right"),
      mayChange && button(`Delete ${noun(kind)}`, remove, { symbol: "trash" }),
    ),
    cardsOf(kind, entity, mayChange),
    kind === "user" && may("ListIamKeys") &&
    later(() => admin("GET", "iam/keys", { query: { user: entity.name } }), ({ keys }) => keysCard(entity.name, keys)),
  ];
}

function cardsOf(kind, entity, mayChange) {
  if (kind === "policy") return documentCard(entity, mayChange);
  if (kind === "oidc-provider") return providerCard(entity);
  if (kind === "ldap") return directoryCard(entity);
  if (kind !== "role") return [policiesCard(kind, entity), membersCard(kind, entity)];
  return [
    trustCard(entity, (body) => saveEdit(kind, entity, (it) => it.role.trust, body)),
    policiesCard(kind, entity),
    may("ListSessions") && sessionsCard({ role: entity.name }),
  ];
}

function documentCard(policy, mayChange) {
  const edit = () =>
    editPolicy({
      title: `Edit ${policy.name}`,
      text: `The change applies at once to the ${policy.attachments} users, groups and roles that have this policy.`,
      document: policy.document,
      command: ({ document }) => piped(document, holdfast("iam", "policy", "update", policy.name, "-")),
      run: ({ document }) =>
        saveEdit("policy", policy, (it) => it.document, { change: "update-policy", policy: policy.arn, document }),
    });
  return card(
    "Document",
    mayChange && button("Edit", edit),
    h("pre.preview", { tabindex: 0 }, pretty(policy.document)),
  );
}

/** Suggestions for a field: the first page of a kind. */
async function suggestions(kind) {
  const { entities } = await admin("GET", `iam/entities/${kind}`);
  return h("datalist", { id: "suggestions" }, entities.map((it) => h("option", { value: it.name })));
}

function policiesCard(kind, entity) {
  const holder = { [kind]: entity.name };
  const command = (verb, ...words) => holdfast("iam", kind, verb, entity.name, ...words);
  const attach = async () =>
    ask({
      title: "Attach a policy",
      fields: [{
        name: "policy",
        label: "Policy",
        required: true,
        list: "suggestions",
        hint: "A name, or one of read-only, read-write, write-only and admin.",
      }],
      extra: await suggestions("policy"),
      submit: "Attach",
      command: ({ policy }) => command("attach", policy.trim()),
      run: ({ policy }) => change({ change: "attach", holder, policy: policy.trim() }),
    });
  const putInline = (policy) =>
    saveEdit(kind, entity, (it) => it.inline[policy.name], { change: "put-inline", holder, ...policy });
  const edit = (own) =>
    editPolicy({
      title: own ? `Edit ${own}` : "Write an inline policy",
      text: !own && "An inline policy of the same name is replaced.",
      fields: [!own && { name: "name", label: "Name", required: true }],
      document: entity.inline[own],
      command: ({ name = own, document }) => piped(document, command("put-policy", name.trim(), "-")),
      run: ({ name = own, document }) => putInline({ name: name.trim(), document }),
    });
  const remove = ({ title, arn }) =>
    ask({
      title: arn ? "Detach a policy" : "Delete an inline policy",
      text: [
        name(entity.name),
        " loses what ",
        h("strong", name(title)),
        " allows, and is no longer bound by what it denies.",
        !arn && " The document is destroyed.",
      ],
      submit: arn ? "Detach" : "Delete",
      danger: true,
      command: () => arn ? command("detach", arn) : command("delete-policy", title),
      run: () =>
        change(arn ? { change: "detach", holder, policy: arn } : { change: "delete-inline", holder, name: title }),
    });
  const rows = [
    ...entity.policies.map((arn) => ({ title: policyName(arn), arn })),
    ...Object.keys(entity.inline).map((title) => ({ title })),
  ];
  const actions = (it) =>
    may("ChangeIam") &&
    h(
      "div.actions",
      !it.arn && button("Edit", () => edit(it.title), { look: "quiet", label: `Edit ${it.title}` }),
      button("", () => remove(it), { look: "quiet", symbol: "trash", label: `Remove ${it.title}` }),
    );
  return card(
    "Policies",
    may("ChangeIam") &&
      [
        button("Write inline policy", () => edit()),
        button("Attach policy", reporting(attach)),
        button("Grant access", reporting(() => grantAccess(kind, entity, putInline)), { look: "primary" }),
      ],
    rows.length
      ? table([[
        "Name",
        (it) =>
          it.arn ? link("policy", it.title) : [name(it.title), badge("Inline"), describeGrant(entity.inline[it.title])],
        "main",
      ], [
        "",
        actions,
        "end",
      ]], rows)
      : h("p.muted", `This ${kind} has no policy of its own.`),
  );
}

/** A user's groups, or a group's users. */
function membersCard(kind, entity) {
  const [other, title, names] = kind === "user"
    ? ["group", "Groups", entity.groups]
    : ["user", "Members", entity.members];
  const membership = (verb, nameOf) => {
    const pair = (values) => ({ [kind]: entity.name, [other]: nameOf(values) });
    return {
      command: (values) => holdfast("iam", "group", verb, pair(values).group, pair(values).user),
      run: (values) => change({ change: `${verb}-member`, ...pair(values) }),
    };
  };
  const label = kind === "user" ? "Add to group" : "Add member";
  const add = async () =>
    ask({
      title: label,
      fields: [{ name: "name", label: `Name of the ${other}`, required: true, list: "suggestions" }],
      extra: await suggestions(other),
      submit: "Add",
      ...membership("add", (it) => it.name.trim()),
    });
  const remove = (own) =>
    ask({
      title: "End a membership",
      text: "The group's policies no longer apply to the user.",
      submit: "Remove",
      danger: true,
      ...membership("remove", () => own),
    });
  const columns = [
    ["Name", (it) => link(other, it), "main"],
    [
      "",
      (it) =>
        may("ChangeIam") && button("", () => remove(it), { look: "quiet", symbol: "trash", label: `Remove ${it}` }),
      "end",
    ],
  ];
  return card(
    title,
    may("ChangeIam") && button(label, reporting(add)),
    names.length ? table(columns, names) : h("p.muted", "None."),
  );
}
