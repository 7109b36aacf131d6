// The list of storage policies.

import { admin, may } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, inform, reporting } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { badge, button, commands, header, later, table } from "../lib/ui.js";
import { editStoragePolicy } from "./editor.js";
import { layoutText, overheadOf, times } from "./layouts.js";
import { preview } from "./preview.js";

export async function storagePage() {
  const { policies } = await admin("GET", "policies");
  const create = reporting(() => editStoragePolicy(null, policies.find((it) => it.name === "default")));
  const list = table([
    ["Name", (it) => h("strong", it.name), "end"],
    ["Layout", layout, "end"],
    ["Space", space, "end"],
    ["Spread over", (it) => `${it.protect}s`, "wide"],
    ["Regions", regions],
    ["", actions, "end"],
  ], policies);
  list.classList.add("stacked");
  return [
    header(
      "Storage policies",
      "How objects are split over drives and copied to regions. A bucket's settings choose its policy.",
      may("CreateStoragePolicy") && button("Create policy", create, { look: "primary", symbol: "plus" }),
    ),
    list,
    commands({ "Policies": holdfast("policy", "list"), "Double failures and durability": holdfast("policy", "check") }),
  ];
}

function layout({ layout, drive_class, rules }) {
  return [
    h("span", layoutText(layout), drive_class !== "default" && ` on ${drive_class}`),
    rules.length > 0 && badge(count(rules.length, "rule")),
  ];
}

/** For a large object that is written in one of the policy's regions. */
function space({ layout, regions }) {
  return times(regions.reduce((sum, it) => sum + overheadOf(it.layout ?? layout), 0) || overheadOf(layout));
}

function regions({ regions, commit, filters }) {
  if (!regions.length) return h("span.muted", "Only where it is written");
  return [
    h("span", regions.map((it) => it.layout ? `${it.region} (${layoutText(it.layout)})` : it.region).join(", ")),
    badge(commit, "info"),
    filters.length > 0 && badge("filtered"),
  ];
}

function actions(policy) {
  const action = (verb, run) => button(verb, run, { look: "quiet", label: `${verb} ${policy.name}` });
  const check = () => inform(`Policy ${policy.name}`, later(() => preview(policy, {}), (content) => content));
  const remover = may("DeleteStoragePolicy") &&
    button("", () => remove(policy), {
      look: policy.name === "default" ? "quiet.gap" : "quiet",
      symbol: "trash",
      label: `Delete ${policy.name}`,
    });
  return h(
    "div.actions",
    may("PreviewStoragePolicy") && action("Check", check),
    may("UpdateStoragePolicy") && action("Edit", reporting(() => editStoragePolicy(policy))),
    remover,
  );
}

function remove(policy) {
  ask({
    title: "Delete a storage policy",
    text: ["This deletes ", h("strong", name(policy.name)), ", unless a bucket uses it. Stored objects stay readable."],
    submit: "Delete",
    danger: true,
    command: () => holdfast("policy", "delete", policy.name),
    run: () => admin("DELETE", `policies/${policy.name}`),
  });
}
