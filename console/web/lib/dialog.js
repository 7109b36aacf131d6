// Every change goes through a dialog, which says what will happen and shows the equivalent command.

import { fill, h, patch } from "./dom.js";
import { reload } from "./router.js";
import { button, command, errorNotice, prose, toast } from "./ui.js";

/** A labelled input. `options` are texts or `[value, text]`; `type` may also be `checkbox` or `textarea`. */
export function field({ label, hint, options, value = "", type = "text", ...attributes }) {
  let input;
  if (options) {
    const pairs = options.map((it) => Array.isArray(it) ? it : [it, it]);
    input = h(
      "select",
      attributes,
      pairs.map(([own, text]) => h("option", { value: own, selected: own === value }, text)),
    );
  } else if (type === "textarea") input = h("textarea", { rows: 14, spellcheck: "false", ...attributes }, value);
  else if (type === "checkbox") input = h("input", { type, checked: Boolean(value), ...attributes });
  else {input = h("input", {
      type,
      value,
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
      ...attributes,
    });}
  return h(`div.field.${type}`, h("label", h("span", label), input), hint && h("small.muted", hint));
}

export function valuesOf(form) {
  const inputs = [...form.elements].filter((it) => it.name);
  return Object.fromEntries(inputs.map((it) => [it.name, it.type === "checkbox" ? it.checked : it.value]));
}

/** Opens a modal window, and returns it. */
export function modal(title, ...content) {
  const close = button("", () => node.close(), { look: "quiet", symbol: "close", label: "Close this dialog" });
  const node = h("dialog", { "aria-label": title, onclose: () => node.remove() }, h("h2", title), content, close);
  document.body.append(node);
  node.showModal();
  return node;
}

/** A window with a result that the user must read or copy. */
export function inform(title, ...content) {
  const node = modal(
    title,
    h("div.stack", content, h("div.actions", button("Done", () => node.close(), { look: "primary" }))),
  );
}

/**
 * Asks before an action. `text`, `command` and `run` get the values of the `fields`; `text` may also be fixed.
 * A field is an element, or the options of `field`.
 * After `run`, a message that it returns is shown, and `then` is called with its result.
 */
export function ask({ title, text, fields = [], extra, submit, danger, command: commandOf, run, then = reload }) {
  const [explanation, preview, problem] = [h("div.stack"), h("div"), h("div")];
  const confirm = h(`button.button.${danger ? "danger" : "primary"}`, submit);
  const cancel = button("Cancel", () => node.close());
  const form = h(
    "form.stack",
    { oninput: update, onsubmit },
    explanation,
    fields.filter(Boolean).map((it) => it instanceof Node ? it : field(it)),
    extra,
    preview,
    problem,
    h("div.actions", cancel, confirm),
  );

  function update() {
    const values = valuesOf(form);
    const content = typeof text === "function" ? text(values) : text;
    if (content !== text || !explanation.firstChild) patch(explanation, content && h("div", [content]));
    try {
      patch(preview, commandOf && command(commandOf(values)));
    } catch {
      // A value is not valid yet. Submitting says which.
      patch(preview);
    }
  }

  async function onsubmit(event) {
    event.preventDefault();
    confirm.disabled = true;
    fill(problem);
    try {
      const result = await run(valuesOf(form));
      node.close();
      const message = result?.done ?? result;
      if (typeof message === "string") toast(prose(message));
      then(result);
    } catch (error) {
      fill(problem, errorNotice(error)).scrollIntoView({ block: "nearest" });
      if (!node.isConnected) toast(error.message);
    }
    confirm.disabled = false;
  }

  update();
  const node = modal(title, form);
  (form.querySelector("input, select, textarea") ?? (danger ? cancel : confirm)).focus();
  return form;
}

/** Cancels the dialogs of `ask`. Those of `inform` stay, because they may show a secret for the only time. */
export function cancelQuestions() {
  for (const node of document.querySelectorAll("dialog:has(> form)")) node.close();
}

/** For a click handler that loads something before it opens a dialog. */
export function reporting(action) {
  return () => action().catch((error) => inform("That did not work", errorNotice(error)));
}
