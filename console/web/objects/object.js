// One object: its preview, details, tags, history and versions.

import { historyCard } from "../history/files.js";
import { timeControl } from "../history/past.js";
import { listHistory } from "../history/points.js";
import { nullOn, s3, s3Url, s3Xml } from "../lib/api.js";
import { aws } from "../lib/commands.js";
import { ask, reporting } from "../lib/dialog.js";
import { h, icon, name } from "../lib/dom.js";
import { baseName, bytes, date } from "../lib/format.js";
import { go, href } from "../lib/router.js";
import { badge, button, card, commands, errorNotice, facts, header, later, notice, pager, table } from "../lib/ui.js";
import { all, element, serialize, text } from "../lib/xml.js";
import { deleteObject, deleteVersion, rename, restoreVersion, undelete } from "./actions.js";
import { breadcrumbs, folderOf } from "./browse.js";
import { versionsOf } from "./listing.js";
import { preview } from "./preview.js";
import { share } from "./shares.js";

export async function objectPage({ bucket, key, version, after }) {
  const target = { bucket, key, versionId: version };
  const [path, title] = [breadcrumbs(bucket, folderOf(key)), name(baseName(key) || key)];
  const versions = later(
    () =>
      Promise.all([
        versionsOf(bucket, key, after).catch(nullOn(403)),
        !key.endsWith("/") && listHistory(bucket, key).catch(nullOn(403)),
      ]),
    ([page, history]) => pastCards({ bucket, key, version, after }, page, history),
  );
  let headers;
  try {
    ({ headers } = await s3("HEAD", target));
  } catch (error) {
    const isGone = [404, 405].includes(error.status);
    return [
      path,
      header(title, null, timeControl("object", { bucket, key })),
      isGone ? notice("info", "This object was deleted, or never existed") : errorNotice(error),
      versions,
    ];
  }
  const toFolder = () => go("browse", { bucket, prefix: folderOf(key) });
  return [
    path,
    header(
      title,
      version && "You are looking at one version.",
      !version && timeControl("object", { bucket, key }),
      !version && button("Delete", reporting(() => deleteObject(bucket, key, toFolder)), { symbol: "trash" }),
      !version && button("Rename", reporting(() => rename(bucket, key))),
      downloadLink(target),
      button("Share", () => share(bucket, key, version), { look: "primary", symbol: "link" }),
    ),
    contents(target, headers),
    versions,
    commands({ "Download": aws("s3api", "get-object", { bucket, key, "version-id": version }, `./${baseName(key)}`) }),
  ];
}

export function downloadLink(target) {
  return h("a.button", { href: s3Url(target), download: true }, icon("download"), "Download");
}

/** The preview, the details and the tags. */
export function contents(target, headers, { isReadOnly = false } = {}) {
  return h(
    "div.split",
    card("Preview", null, preview(target, headers)),
    h("div.stack", details(target.key, headers), tags(target, { isReadOnly })),
  );
}

function details(key, headers) {
  const metadata = [...headers].filter(([header]) => header.startsWith("x-amz-meta-"));
  const retained = headers.get("x-amz-object-lock-retain-until-date");
  return card(
    "Details",
    null,
    facts(
      ["Key", name(key)],
      ["Size", bytes(Number(headers.get("content-length")))],
      ["Modified", date(headers.get("last-modified"))],
      ["Type", headers.get("x-holdfast-content-type")],
      ["ETag", h("code", headers.get("etag")?.replaceAll('"', ""))],
      ["Storage class", headers.get("x-amz-storage-class")],
      ["Encryption", headers.get("x-amz-server-side-encryption")],
      ["Replication", headers.get("x-amz-replication-status")?.toLowerCase()],
      ["Legal hold", headers.get("x-amz-object-lock-legal-hold") === "ON" && "On"],
      ["Locked until", retained && date(retained)],
      ...metadata.map(([header, value]) => [name(header.slice("x-amz-meta-".length)), name(value)]),
    ),
  );
}

function tags(target, { isReadOnly }) {
  const load = async () => {
    const root = await s3Xml("GET", { ...target, tagging: "" }).catch(nullOn(403));
    return root && all(root, "Tag").map((it) => ({ Key: text(it, "Key"), Value: text(it, "Value") }));
  };
  const change = (dialog, changed) =>
    ask({
      ...dialog,
      command: (values) =>
        aws("s3api", "put-object-tagging", {
          bucket: target.bucket,
          key: target.key,
          "version-id": target.versionId,
          tagging: { TagSet: changed(dialog.shown, values) },
        }),
      run: async (values) => s3("PUT", { ...target, tagging: "" }, { body: tagging(changed(await load(), values)) }),
    });
  const without = (list, key) => list.filter((it) => it.Key !== key);
  return later(load, (shown) => {
    if (!shown) return null;
    const fields = [{ name: "Key", label: "Name", required: true }, { name: "Value", label: "Value" }];
    const add = () =>
      change({ title: "Set a tag", fields, submit: "Save", shown }, (list, tag) => [...without(list, tag.Key), tag]);
    const remove = ({ Key }) =>
      change({
        title: "Remove a tag",
        text: ["This removes ", h("strong", name(Key)), "."],
        submit: "Remove",
        danger: true,
        shown,
      }, (list) => without(list, Key));
    const columns = [
      ["Name", (it) => name(it.Key)],
      ["Value", (it) => name(it.Value)],
      !isReadOnly && [
        "",
        (it) => button("", () => remove(it), { look: "quiet", symbol: "trash", label: `Remove tag ${it.Key}` }),
        "end",
      ],
    ];
    return card(
      "Tags",
      !isReadOnly && button("Add tag", add, { look: "quiet", symbol: "plus" }),
      shown.length ? table(columns.filter(Boolean), shown) : h("p.muted", "No tags."),
    );
  });
}

function tagging(list) {
  const root = element("Tagging", { TagSet: { Tag: list.map(({ Key }) => ({ Key })) } });
  // A value may be empty, and must be there.
  all(root, "Tag").forEach((tag, index) => tag.append(element("Value", list[index].Value)));
  return serialize(root);
}

/** With a window, the key's history has its versions too. Those of a further page also get their own list. */
function pastCards(params, page, history) {
  if (!history?.window_seconds) return versionsCard(params, page);
  const actions = ({ version_id }) => {
    const version = page?.versions.find((it) => it.version === version_id);
    return version && versionActions(params, version);
  };
  return [
    history.entries.length > 0 && historyCard(params.bucket, params.key, history, actions),
    (page?.next || params.after) && versionsCard(params, page),
  ];
}

function versionActions({ bucket, key, after }, it) {
  return h(
    "div.actions",
    it.isMarker && it.isLatest && button("Undelete", reporting(() => undelete(bucket, key))),
    !it.isMarker && !it.isLatest && button("Restore", reporting(() => restoreVersion(bucket, it))),
    button("", reporting(() => deleteVersion(bucket, it, after)), {
      look: "quiet",
      symbol: "trash",
      label: `Delete version ${it.version}`,
    }),
  );
}

function versionsCard(params, page) {
  const { bucket, key } = params;
  if (!page || page.versions.every((it) => it.version === "null" && it.isLatest && !it.isMarker)) return null;
  const when = (it) => [
    it.isMarker
      ? date(it.modified)
      : h("a", { href: href("object", { bucket, key, version: it.version }) }, date(it.modified)),
    it.isMarker ? badge("Delete marker", "warning") : it.isLatest && badge("Current", "good"),
  ];
  return card(
    "Versions",
    null,
    table([["Written", when], ["Size", (it) => !it.isMarker && bytes(it.size), "number"], [
      "Id",
      (it) => h("code", it.version),
      "wide",
    ], ["", (it) => versionActions(params, it), "end"]], page.versions),
    pager("object", params, page.next && { after: page.next }),
  );
}
