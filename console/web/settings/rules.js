// A setting that is a list of rules in one XML document. `kinds.js` describes each.
//
// Rules are added to and removed from the stored document, so those that the form can't express stay as they are.

import { nullOn, s3 } from "../lib/api.js";
import { aws } from "../lib/commands.js";
import { ask, reporting } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button, table } from "../lib/ui.js";
import { element, parseXml, serialize, toCliJson } from "../lib/xml.js";
import { setting } from "./setting.js";

/** A part of the lifecycle configuration that is not in its document. */
const MINIMUM_SIZE = "x-amz-transition-default-minimum-object-size";

export function ruleSetting(bucket, kind) {
  const target = { bucket, [kind.resource]: "" };
  async function load() {
    const response = await s3("GET", target).catch(nullOn(404));
    return { source: await response?.text(), minimum: response?.headers.get(MINIMUM_SIZE) };
  }
  const rulesOf = (root) => [...root.children].filter((it) => it.localName !== "Role");

  return setting(kind.title, load, ({ source, minimum }) => {
    const stored = () => source ? parseXml(source) : element(kind.root, kind.start ?? {});
    const isDeletion = (root) => kind.deleteCommand && !rulesOf(root).length;
    const saving = (edit) => ({
      command(values) {
        const root = edit(values);
        if (isDeletion(root)) return aws("s3api", kind.deleteCommand, { bucket });
        return aws("s3api", kind.putCommand, {
          bucket,
          [MINIMUM_SIZE.replace("x-amz-", "")]: minimum,
          [kind.option]: { ...kind.cliStart, ...toCliJson(root) },
        });
      },
      async run(values) {
        const root = edit(values);
        if ((await load()).source !== source) {
          throw new Error("These rules were changed meanwhile. Reload the page to see them.");
        }
        await (isDeletion(root)
          ? s3("DELETE", target)
          : s3("PUT", target, { body: serialize(root), headers: minimum && { [MINIMUM_SIZE]: minimum } }));
      },
    });
    const added = (values) => {
      const root = stored();
      root.append(element(kind.item, kind.build(values, bucket, rulesOf(root))));
      return root;
    };
    const removed = (index) => {
      const root = stored();
      rulesOf(root)[index].remove();
      return root;
    };
    const add = async () =>
      ask({
        title: `Add a rule: ${kind.title}`,
        text: kind.warning,
        danger: kind.danger,
        fields: await kind.fields(),
        submit: "Add rule",
        ...saving(added),
      });
    const remove = (index) =>
      ask({
        title: `Remove a rule: ${kind.title}`,
        text: [h("p", kind.describe(rules[index])), h("p.muted", kind.afterRemoval)],
        submit: "Remove",
        danger: true,
        ...saving(() => removed(index)),
      });
    const edit = () =>
      ask({
        title: `Edit as XML: ${kind.title}`,
        text: [
          "This replaces all rules. ",
          kind.danger && "Expirations apply to existing objects too, and can't be undone.",
        ],
        fields: [{
          name: "source",
          type: "textarea",
          label: "Configuration",
          value: indented(stored()),
          required: true,
        }],
        submit: "Save",
        danger: kind.danger,
        ...saving((values) => checked(values.source)),
      });
    const rules = rulesOf(stored());
    const columns = [
      ["Rule", (index) => kind.describe(rules[index]), "main"],
      [
        "",
        (index) =>
          button("", () => remove(index), { look: "quiet", symbol: "trash", label: `Remove rule ${index + 1}` }),
        "end",
      ],
    ];
    return [
      [button("Edit as XML", edit, { look: "quiet" }), button("Add rule", reporting(add), { symbol: "plus" })],
      rules.length ? table(columns, [...rules.keys()]) : h("p.muted", kind.empty),
    ];
  });
}

function checked(source) {
  const root = parseXml(source.trim());
  const mistake = root.ownerDocument.querySelector("parsererror");
  if (mistake) throw new Error(`This is not well-formed XML: ${(mistake.querySelector("div") ?? mistake).textContent}`);
  return root;
}

function indented(node, margin = "") {
  const tag = node.localName;
  if (!node.children.length) return margin + serialize(node).replace(/ xmlns="[^"]*"/, "");
  const children = [...node.children].map((child) => indented(child, `${margin}  `));
  return [`${margin}<${tag}>`, ...children, `${margin}</${tag}>`].join("\n");
}
