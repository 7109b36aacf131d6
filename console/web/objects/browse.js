// The folders and objects of a bucket.

import { deletedCard, deletedIn } from "../history/files.js";
import { timeControl } from "../history/past.js";
import { may } from "../lib/api.js";
import { aws } from "../lib/commands.js";
import { reporting } from "../lib/dialog.js";
import { h, icon, name } from "../lib/dom.js";
import { go, href } from "../lib/router.js";
import { button, commands, empty, errorNotice, header, pager, search } from "../lib/ui.js";
import { createFolder, downloadFolder } from "./actions.js";
import { entries } from "./entries.js";
import { chooseFiles, droppedFiles } from "./files.js";
import { listAll, listObjects, listVersions } from "./listing.js";
import { foreignNotice } from "./owner.js";
import { shareFolder } from "./shares.js";
import { upload } from "./uploads.js";

/** The folder that a prefix lies in, with its final slash. */
export function folderOf(prefix) {
  return prefix.slice(0, prefix.lastIndexOf("/") + 1);
}

/** Links to the list of buckets, the bucket, and each folder down to `folder`, optionally at a past point. */
export function breadcrumbs(bucket, folder, at) {
  const segments = folder.split("/").slice(0, -1);
  const link = (text, prefix) => h("a", { href: href("browse", { bucket, prefix, at }) }, name(text || "(no name)"));
  return h(
    "nav.breadcrumbs",
    { "aria-label": "Path" },
    h("a", { href: href("buckets") }, "Buckets"),
    link(bucket),
    segments.map((text, index) => link(text, `${segments.slice(0, index + 1).join("/")}/`)),
  );
}

export async function browsePage(params) {
  const { bucket, prefix = "", deleted, after } = params;
  const folder = folderOf(prefix);
  const send = (files) => upload(bucket, folder, files);
  const uploadFiles = () =>
    button("Upload files", () => chooseFiles({ multiple: true }, send), { look: "primary", symbol: "upload" });
  const history = deleted && await deletedIn(bucket, folder);
  const list = deleted ? (query) => listBeside(history, query) : listObjects;
  const query = { ...params, prefix, delimiter: "/" };
  const content = await list(query).then((page) => {
    const pages = pager("browse", { bucket, prefix, deleted, after }, page.next);
    return [
      entries(params, folder, page, pages, () => listAll(list, query)) ??
        (!history?.entries?.length && nothing(params, folder, uploadFiles())),
      pages,
    ];
  }, async (error) => [await foreignNotice(bucket, error), errorNotice(error)]);
  const toggle = h("input", {
    type: "checkbox",
    checked: Boolean(deleted),
    onchange: () => go("browse", { bucket, prefix, deleted: deleted ? null : 1 }),
  });
  const url = `s3://${bucket}/${folder}`;
  return dropZone(
    send,
    breadcrumbs(bucket, folder),
    header(
      name(folder.split("/").at(-2) || bucket),
      null,
      h("a.button", { href: href("history", { bucket, path: may("GetHistory") ? null : folder }) }, "History"),
      h("a.button", { href: href("settings", { bucket }) }, icon("settings"), "Settings"),
      button("New folder", () => createFolder(bucket, folder), { symbol: "plus" }),
      button("Upload folder", () => chooseFiles({ webkitdirectory: true }, send), { symbol: "folder" }),
      uploadFiles(),
    ),
    h(
      "div.toolbar",
      search(
        "Jump to a prefix",
        prefix.slice(folder.length),
        (text) => go("browse", { bucket, prefix: folder + text, deleted }),
      ),
      timeControl("browse", { bucket, prefix }),
      h("label.inline", toggle, "Show deleted"),
      button("Share folder", () => shareFolder(bucket, folder), { look: "quiet", symbol: "link" }),
      button("Download as ZIP", reporting(() => downloadFolder(bucket, folder)), { look: "quiet", symbol: "download" }),
    ),
    deleted && deletedCard(bucket, folder, history),
    content,
    commands({
      "List": aws("s3", "ls", url),
      "Upload a folder": aws("s3", "sync", ".", url),
      "Download this folder": aws("s3", "sync", url, "."),
    }),
  );
}

/** A page of versions, without the deleted files that `history` shows. */
async function listBeside(history, query) {
  const page = await listVersions(query).catch((error) => {
    if (error.status === 403 && history?.window_seconds) return listObjects(query);
    throw error;
  });
  const shown = new Set(history?.entries.map((it) => !it.folder && it.key));
  return { ...page, objects: page.objects.filter((it) => !(it.isMarker && shown.has(it.key))) };
}

function nothing({ prefix = "", after, deleted }, folder, action) {
  if (prefix !== folder) {
    return empty("file", "Nothing found", [
      "No name in this folder begins with ",
      name(prefix.slice(folder.length)),
      ".",
    ]);
  }
  if (after && deleted) return empty("file", "Only older versions here", "This page holds no current object.");
  return empty(
    "upload",
    `This ${folder ? "folder" : "bucket"} is empty`,
    "Drop files or folders anywhere on this page.",
    action,
  );
}

function dropZone(send, ...content) {
  const zone = h("div.stack.drop-zone", {
    ondragover(event) {
      if (!event.dataTransfer.types.includes("Files")) return;
      event.preventDefault();
      zone.classList.add("dropping");
    },
    ondragleave: () => zone.classList.remove("dropping"),
    ondrop(event) {
      event.preventDefault();
      zone.classList.remove("dropping");
      reporting(async () => send(await droppedFiles(event.dataTransfer)))();
    },
  }, content);
  return zone;
}
