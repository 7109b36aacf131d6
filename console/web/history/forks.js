// Forks: writable buckets that start as a past state of another bucket.

import { admin, may, nullOn } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, inform } from "../lib/dialog.js";
import { h, icon, name } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { badge, button, card, facts, live, prose, table } from "../lib/ui.js";
import { describePoint, pointField, pointsOf } from "./points.js";

export async function fork(base, point) {
  const points = await pointsOf(base);
  if (points.isEmpty) return inform("Nothing to fork", h("p", "A fork starts from a snapshot. Take one first."));
  ask({
    title: "Fork a bucket",
    text: [
      "A fork is a private, writable bucket that starts as a past state of ",
      h("strong", name(base)),
      ". No bytes are copied, and writes to one bucket don't affect the other.",
    ],
    fields: [
      pointField(points, { name: "point", label: "Start from", value: point }),
      {
        name: "name",
        label: "New bucket",
        required: true,
        hint: "3 to 63 lower-case letters, digits, dots and hyphens.",
      },
      { name: "drop_denies", type: "checkbox", label: "Don't apply the base's Denies on reading" },
    ],
    submit: "Fork",
    command: (it) => holdfast("fork", "create", base, it.point, it.name.trim(), { "drop-denies": it.drop_denies }),
    run: ({ point, name, drop_denies }) =>
      admin("POST", "forks", { body: { base, point, name: name.trim(), drop_denies } }),
    then: (created) => go("browse", { bucket: created.name }),
  });
}

function detach({ name: bucket, base }) {
  ask({
    title: "Detach a fork",
    text: [
      h("strong", name(bucket)),
      ` becomes an ordinary bucket that no longer needs ${base}. It keeps all its objects.`,
    ],
    submit: "Detach",
    command: () => holdfast("fork", "detach", bucket),
    run: () => admin("POST", `forks/${bucket}/detach`),
  });
}

function deleteFork({ name: bucket, base }) {
  ask({
    title: "Delete a fork",
    text: [
      "This deletes the bucket ",
      h("strong", name(bucket)),
      ` and every object that was written to it. It can't be undone. ${base} is not changed. `,
      "It is refused while the fork has snapshots, a history window or forks of its own.",
    ],
    fields: [{ name: "check", label: "Type the name of the fork", required: true }],
    submit: "Delete",
    danger: true,
    command: () => holdfast("fork", "delete", bucket, { yes: true }),
    run({ check }) {
      if (check.trim() !== bucket) throw new Error("That is not the name of this fork.");
      return admin("DELETE", `forks/${bucket}`);
    },
    then: () => go("history", { bucket: base }),
  });
}

function state(it) {
  return it.state === "attached"
    ? badge("Attached")
    : badge(`${prose(it.state)[0]}: ${count(it.objects_done, "object")}`, "info");
}

function actions(it) {
  return it.state === "attached" && [
    may("DetachFork") && button("Detach", () => detach(it), { label: `Detach ${it.name}` }),
    may("DeleteFork") &&
    button("", () => deleteFork(it), { look: "quiet", symbol: "trash", label: `Delete ${it.name}` }),
  ];
}

/** Where the bucket comes from if it is a fork, and its own forks. */
export function forksCard(bucket) {
  const load = () =>
    Promise.all([admin("GET", `forks/${encodeURIComponent(bucket)}`).catch(nullOn(404)), admin("GET", "forks")]);
  return live(5, load, ([own, { forks, next }]) => {
    const children = forks.filter((it) => it.base === bucket);
    const link = (it) => h("a.entry", { href: href("browse", { bucket: it.name }) }, icon("bucket"), name(it.name));
    const rows = table([
      ["Bucket", link, "main"],
      ["Started as", (it) => describePoint(it.point), "wide"],
      ["State", state],
      ["", (it) => h("div.actions", actions(it)), "end"],
    ], children);
    rows.classList.add("stacked");
    return [
      own?.base && card(
        "This bucket is a fork",
        actions(own),
        facts(
          ["Base", h("a", { href: href("history", { bucket: own.base }) }, name(own.base))],
          ["Started as", describePoint(own.point)],
          ["State", state(own)],
          ["Denies", own.keeps_denies ? "Those of the base hold" : "Only its own"],
        ),
      ),
      (children.length > 0 || next) && card(
        "Forks",
        null,
        next &&
          h(
            "small.muted",
            `Among the store's first ${forks.length} forks. `,
            h("code", "holdfast admin fork list"),
            " shows all.",
          ),
        children.length > 0 && rows,
      ),
    ];
  });
}
