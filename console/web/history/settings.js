// The settings of a bucket's history, and the space that it holds.

import { admin, may, now } from "../lib/api.js";
import { holdfast } from "../lib/commands.js";
import { ask, reporting } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { bytes, count, date, exactDate, number, parseBytes, parseSpan, span } from "../lib/format.js";
import { badge, bar, button, card, facts, live, notice, table } from "../lib/ui.js";
import { bucketPath, keptFor, PAGE } from "./points.js";
import { chosenRegions, destinations, lockEnd, optionalSpan, regionFields, regionOptions } from "./snapshots.js";

export function historySettings(bucket) {
  return live(5, () => admin("GET", bucketPath(bucket, "history")), (history) => [
    history.is_full && notice(
      "critical",
      "History has reached its size limit, so new objects are refused",
      "Raise the limit, delete snapshots or shorten the window.",
    ),
    h("div.pairs", retention(history), schedules(history)),
  ]);
}

/** The route replaces all settings, so it must not overwrite a change that the dialog did not show. */
function save({ bucket, settings }, changes) {
  const query = { if_settings: JSON.stringify(settings) };
  return admin("PUT", bucketPath(bucket, "history"), { query, body: { ...settings, ...changes } });
}

function retention(history) {
  const { settings, kept, window_from_ms } = history;
  const isLocked = settings.window_locked_until_ms > now();
  return card(
    "Window and space",
    may("SetHistory") && [
      settings.window_seconds && button("Lock window", () => lockWindow(history)),
      button("Change", () => change(history)),
    ],
    facts(
      ["Window", settings.window_seconds ? keptFor(settings.window_seconds) : "Off: only snapshots can be read"],
      ["Readable from", window_from_ms && exactDate(window_from_ms + 999)],
      ["Locked until", isLocked && date(settings.window_locked_until_ms)],
      ["Held by history", [
        `${bytes(kept.bytes)} in ${count(kept.count, "version")} `,
        history.is_pruning && badge("Being pruned"),
      ]],
      [
        "Size limit",
        settings.max_bytes
          ? [
            bytes(settings.max_bytes),
            bar(kept.bytes / settings.max_bytes, "Limit used", history.is_full ? "critical" : "good"),
          ]
          : "The byte quota of the bucket or its account, if any",
      ],
      ["Change feed", settings.feed_seconds ? `Kept for ${span(settings.feed_seconds)}` : "Off"],
    ),
  );
}

function change(history) {
  const { bucket, settings, kept } = history;
  const wanted = (values) => ({
    window_seconds: optionalSpan(values.window),
    max_bytes: values.size.trim() ? parseBytes(values.size) : null,
    feed_seconds: optionalSpan(values.feed),
  });
  function warnings(values) {
    try {
      const { window_seconds, max_bytes, feed_seconds } = wanted(values);
      return [
        window_seconds < settings.window_seconds &&
        `This destroys the history ${
          window_seconds ? `older than ${span(window_seconds)}` : "of the window"
        }, except for snapshots. `,
        feed_seconds < settings.feed_seconds && "Readers of the feed that are further behind must start over. ",
        max_bytes > 0 && max_bytes <= kept.bytes &&
        `History holds ${bytes(kept.bytes)}, so new objects will be refused.`,
      ];
    } catch {
      return [];
    }
  }
  const exact = (size) => parseBytes(bytes(size)) === size ? bytes(size) : size;
  ask({
    title: "Change the history settings",
    text: (values) => ["Leave a field empty to switch it off. ", h("strong.critical", warnings(values))],
    fields: [
      {
        name: "window",
        label: "Window: keep deleted and overwritten files for",
        value: span(settings.window_seconds),
        hint: "Every second of this period can be read and restored. Such as 12h or 7d.",
      },
      {
        name: "size",
        label: "Size limit",
        value: settings.max_bytes ? exact(settings.max_bytes) : "",
        hint:
          "While history alone holds this much, new objects are refused. Such as 500 GiB. If empty, the byte quotas apply.",
      },
      {
        name: "feed",
        label: "Change feed",
        value: span(settings.feed_seconds),
        hint: "How long clients can pull the bucket's changes. Up to 7d.",
      },
    ],
    submit: "Save",
    command(values) {
      const { window_seconds, max_bytes, feed_seconds } = wanted(values);
      const options = {
        window: span(window_seconds) || "off",
        "max-size": max_bytes ?? "off",
        feed: span(feed_seconds) || "off",
      };
      return holdfast("history", "set", bucket, options, {
        yes: window_seconds < settings.window_seconds || feed_seconds < settings.feed_seconds,
      });
    },
    run(values) {
      const changes = wanted(values);
      // A lock that has ended goes with its window.
      if (!changes.window_seconds && settings.window_locked_until_ms <= now()) changes.window_locked_until_ms = null;
      return save(history, changes);
    },
  });
}

function lockWindow(history) {
  ask({
    title: "Lock the window",
    text: ({ lock }) =>
      `No key can shorten the window of ${span(history.settings.window_seconds)}, not even the root key, until ${
        lockEnd(lock)
      }. ` +
      "A lock can be extended, but never shortened or removed.",
    fields: [{ name: "lock", label: "Lock for", required: true, hint: "From now, such as 30d." }],
    submit: "Lock",
    danger: true,
    command: ({ lock }) => holdfast("history", "set", history.bucket, { "lock-window": span(parseSpan(lock)) }),
    run: ({ lock }) => save(history, { window_locked_until_ms: now() + parseSpan(lock) * 1000 }),
  });
}

function schedules(history) {
  const list = history.settings.schedules;
  const actions = (it) => {
    const action = (verb, symbol, run) =>
      button("", run, { look: "quiet", symbol, label: `${verb} the schedule of ${span(it.every_seconds)}` });
    return may("SetHistory") && h(
      "div.actions",
      action("Change", "settings", reporting(() => editSchedule(history, it))),
      action("Remove", "trash", () => removeSchedule(history, it)),
    );
  };
  const describe = (it) => [
    `Every ${span(it.every_seconds)}, keep ${number(it.keep)}`,
    it.lock_seconds && `, lock for ${span(it.lock_seconds)}`,
    it.regions.length > 0 && `, copy to ${it.regions.join(" and ")}`,
  ];
  return card(
    "Schedules",
    may("SetHistory") && button("Add schedule", reporting(() => editSchedule(history))),
    list.length
      ? table([["Snapshots", describe], ["", actions, "end"]], list)
      : h("p.muted", "None. A schedule takes snapshots at an interval and deletes the oldest."),
  );
}

function otherSchedules(history, every_seconds) {
  return history.settings.schedules.filter((it) => it.every_seconds !== every_seconds);
}

/** A new schedule adopts the snapshots of a removed one with its interval. Returns a test for such an interval. */
async function mayAdopt({ bucket, snapshots: total }) {
  const { snapshots = [] } = may("ListSnapshots") &&
    await admin("GET", bucketPath(bucket, "snapshots"), { query: { limit: PAGE } });
  return (seconds) => snapshots.length < total || snapshots.some((it) => it.every_seconds === seconds);
}

async function editSchedule(history, old) {
  const regions = [...new Set([...await destinations(), ...old?.regions ?? []])];
  const adopts = !old && await mayAdopt(history);
  function loss(values) {
    try {
      const { every_seconds, keep } = wanted(values);
      if (old) return keep < old.keep && `Saving deletes all but the newest ${count(keep, "snapshot")} at once. `;
      return adopts(every_seconds) &&
        `That includes any snapshots that a removed schedule took every ${span(every_seconds)}. `;
    } catch {
      return false;
    }
  }
  const wanted = (values) => ({
    every_seconds: parseSpan(values.every),
    keep: Number(values.keep),
    lock_seconds: optionalSpan(values.lock),
    regions: chosenRegions(regions, values),
  });
  ask({
    title: old ? "Change a schedule" : "Add a schedule",
    text: (values) => [
      `The schedule keeps its newest ${count(Number(values.keep), "snapshot")}. `,
      "Older ones are deleted, unless they are locked. ",
      h("strong.critical", loss(values)),
      values.lock.trim() && h("strong", "No key can delete a locked snapshot, not even the root key."),
    ],
    fields: [
      {
        name: "every",
        label: "Every",
        value: span(old?.every_seconds ?? 3600),
        required: true,
        readonly: Boolean(old),
        hint: !old && "Such as 15m, 1h or 1d.",
      },
      { name: "keep", label: "Keep", type: "number", min: 1, max: 1000, value: old?.keep ?? 48, required: true },
      { name: "lock", label: "Lock each for", value: span(old?.lock_seconds), hint: "Optional, such as 7d." },
      ...regionFields(regions, old?.regions),
    ],
    submit: "Save",
    command(values) {
      const { every_seconds, keep, lock_seconds, regions } = wanted(values);
      const options = {
        every: span(every_seconds),
        keep,
        lock: span(lock_seconds) || (old?.lock_seconds && "off"),
        "no-regions": old?.regions.length > 0 && !regions.length,
        yes: Boolean(loss(values)),
      };
      return holdfast("snapshot", "schedule", history.bucket, options, ...regionOptions(regions));
    },
    // The server refuses a second schedule with the same interval.
    run: (values) => save(history, { schedules: [...otherSchedules(history, old?.every_seconds), wanted(values)] }),
  });
}

function removeSchedule(history, { every_seconds }) {
  ask({
    title: "Remove a schedule",
    text: `No more snapshots are taken every ${span(every_seconds)}. The existing ones stay until you delete them.`,
    submit: "Remove",
    danger: true,
    command: () => holdfast("snapshot", "schedule", history.bucket, { every: span(every_seconds), remove: true }),
    run: () => save(history, { schedules: otherSchedules(history, every_seconds) }),
  });
}
