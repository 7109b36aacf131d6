// The dialog that creates or changes a storage policy. It sends only what the user changed, so other settings stay.

import { admin, may } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, field, valuesOf } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { errorNotice, notice, prose } from "../lib/ui.js";
import { commitText, parseLayout } from "./layouts.js";
import { preview } from "./preview.js";

const AFTER_EDIT =
  "Existing objects keep their layout until you re-encode their bucket. An added region gets them too, and a removed one keeps its copies.";

/** A new policy has no `stored`, and starts with the layout of `template`. */
export async function editStoragePolicy(stored, template = stored) {
  const initial = stored ??
    { layout: "4+2", protect: "drive", drive_class: "default", ...template, regions: [], commit: "async" };
  const known = may("ListRegions") ? (await admin("GET", "regions")).regions.map((it) => it.name) : [];
  const regions = [...new Set([...initial.regions.map((it) => it.region), ...known.length > 1 ? known : []])];
  const changeOf = (values) => {
    const draft = draftOf(values, initial, regions);
    return stored ? difference(stored, draft) : { name: values.name.trim(), ...draft };
  };
  const result = h("section.stack.effects", { "aria-label": "Cost and failures", "aria-live": "polite" });
  const inputs = h(
    "div.stack",
    !stored && field({ name: "name", label: "Name", required: true, hint: "Lower-case letters, digits and hyphens." }),
    layoutFields(initial),
    regions.length > 0 && regionFields(initial, regions),
  );
  const form = ask({
    title: stored ? `Edit the policy ${stored.name}` : "Create a storage policy",
    text: stored && [AFTER_EDIT, stored.quorum && ` Another layout resets its write quorum of ${stored.quorum}.`],
    fields: [h("div.pairs", inputs, result)],
    submit: stored ? "Save" : "Create",
    command: (values) => commandOf(stored, changeOf(values)),
    run: (values) => save(stored, changeOf(values)),
  });
  let [timer, edits] = [null, 0];

  async function check(edit) {
    const content = await previewOf(form, stored, changeOf(valuesOf(form)));
    if (edit === edits) fill(result, content).removeAttribute("aria-busy");
  }

  function update() {
    showRelevantFields(form, regions);
    result.setAttribute("aria-busy", "true");
    clearTimeout(timer);
    timer = setTimeout(check, 250, ++edits);
  }

  form.addEventListener("input", update);
  update();
}

function previewOf(form, stored, change) {
  if (!may("PreviewStoragePolicy")) {
    return h("p.muted", prose("the preview needs the right `admin:PreviewStoragePolicy`."));
  }
  const invalid = form.querySelector("[type=number]:invalid");
  if (invalid) return notice("warning", invalid.labels[0].textContent, invalid.validationMessage);
  return preview(stored, stored ? change : { ...change, name: change.name || "new" }).catch((error) =>
    error.status === 400 ? notice("warning", "This can't be saved", prose(error.message)) : errorNotice(error)
  );
}

function layoutFields({ layout, protect, drive_class }) {
  const { copies, data = 4, parity = 2 } = parseLayout(layout);
  const amount = (name, label, value, min = 1) => field({ name, label, value, min, type: "number", required: true });
  return [
    field({
      name: "kind",
      label: "Layout",
      value: copies ? "copies" : "erasure",
      options: [["erasure", "Erasure coding"], ["copies", "Complete copies"]],
    }),
    h(
      "div.fields",
      amount("data", "Data fragments", data),
      amount("parity", "Parity fragments", parity, 0),
      amount("copies", "Number of copies", copies ?? 3),
    ),
    h(
      "div.fields",
      field({
        name: "protect",
        label: "Spread over",
        value: protect,
        options: [["drive", "Drives"], ["node", "Nodes"], ["zone", "Zones"]],
      }),
      field({ name: "drive_class", label: "Drive class", value: drive_class }),
    ),
  ];
}

function regionFields(policy, regions) {
  const row = (region) => {
    const named = policy.regions.find((it) => it.region === region);
    return h(
      "div.fields.choice",
      field({ name: `in:${region}`, type: "checkbox", label: region, value: named }),
      h("input", {
        name: `layout:${region}`,
        value: named?.layout,
        placeholder: "Same layout",
        "aria-label": `Layout in ${region}`,
        autocomplete: "off",
      }),
    );
  };
  const modes = ["async", ...regions.slice(1).map((_, index) => `semi-sync:${index + 1}`), "sync"];
  return [
    h(
      "fieldset",
      h("legend", "Keep a copy in"),
      regions.map(row),
      h("small.muted", "A region can have its own layout, such as 2+1 or copies:2."),
    ),
    field({
      name: "commit",
      label: "Acknowledge a write when",
      value: policy.commit,
      options: modes.map((it) => [it, `${commitText(it)} (${it})`]),
    }),
  ];
}

function showRelevantFields({ elements }, regions) {
  const show = (input, isShown) => (input.closest(".field") ?? input).hidden = input.disabled = !isShown;
  const isChosen = (region) => elements[`in:${region}`].checked;
  for (const name of ["data", "parity", "copies"]) {
    show(elements[name], (name === "copies") === (elements.kind.value === "copies"));
  }
  for (const region of regions) show(elements[`layout:${region}`], isChosen(region));
  if (elements.commit) show(elements.commit, regions.some(isChosen));
}

function draftOf(values, initial, regions) {
  const { blockLen } = parseLayout(initial.layout);
  const chosen = regions.filter((it) => values[`in:${it}`]).map((region) => ({
    ...initial.regions.find((it) => it.region === region),
    region,
    layout: values[`layout:${region}`].replaceAll(" ", "") || null,
  }));
  return {
    layout: values.kind === "copies"
      ? `copies:${values.copies}`
      : `${values.data}+${values.parity}${blockLen ? `/${blockLen}` : ""}`,
    protect: values.protect,
    drive_class: values.drive_class.trim() || "default",
    regions: chosen,
    commit: chosen.length ? values.commit : "async",
  };
}

function difference(stored, draft) {
  const isChanged = ([name, value]) => JSON.stringify(value) !== JSON.stringify(stored[name]);
  return Object.fromEntries(Object.entries(draft).filter(isChanged));
}

function commandOf(stored, { name = stored.name, layout, protect, drive_class, regions, commit }) {
  const { copies, data, parity, blockLen } = layout ? parseLayout(layout) : {};
  const unlessDefault = (value, usual) => (stored || value !== usual) && value;
  const copy = (it) => `${it.region}${it.layout ? `=${it.layout}` : ""}${it.drive_class ? `@${it.drive_class}` : ""}`;
  return holdfast(
    "policy",
    stored ? "update" : "create",
    name || "NAME",
    { copies, erasure: data && `${data}+${parity}`, "block-len": blockLen },
    { protect: unlessDefault(protect, "drive"), "drive-class": unlessDefault(drive_class, "default") },
    ...(regions ?? []).map((it) => ({ "region-copy": copy(it) })),
    { "no-region-copies": stored && regions?.length === 0, commit: unlessDefault(commit, "async") },
  );
}

async function save(stored, body) {
  if (!stored) return admin("POST", "policies", { body });
  const { policies } = await admin("GET", "policies");
  if (policies.find((it) => it.name === stored.name)?.generation !== stored.generation) {
    throw new Error("This policy was changed meanwhile. Reload the page to see it.");
  }
  return Object.keys(body).length > 0 && admin("PATCH", `policies/${stored.name}`, { body });
}
