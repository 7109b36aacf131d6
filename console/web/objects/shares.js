// Share links: creating one, and the list of those that are valid.

import { describePoint, splitAlias } from "../history/points.js";
import { api, now, session } from "../lib/api.js";
import { aws, holdfastShare } from "../lib/commands.js";
import { ask, field, inform } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, count, date, duration, parseBytes, span } from "../lib/format.js";
import { href } from "../lib/router.js";
import { button, copyable, empty, header, notice, objectLink, pager, table } from "../lib/ui.js";

const LIFETIMES = [["3600", "1 hour"], ["86400", "1 day"], ["604800", "7 days"]];
const FOLDER_LIFETIMES = [...LIFETIMES, ["2592000", "30 days"], ["7776000", "90 days"]];

export function share(bucket, key, version_id) {
  const { at } = splitAlias({ bucket });
  let wantedMs;
  ask({
    title: "Share an object",
    text: [
      "Anyone with the link can download ",
      h("strong", name(key)),
      at ? ` as of ${describePoint(at)}` : version_id ? " in this version" : ", including what replaces it later,",
      " until the link expires or you revoke it.",
      at && " The link also ends when that state is no longer in the history.",
    ],
    fields: [{ name: "seconds", label: "Valid for", options: LIFETIMES, value: "86400" }],
    extra: h("small.muted", `The command makes a link ${at ? "" : "to the current version "}that can't be revoked.`),
    submit: "Create link",
    // Version 1 of the CLI otherwise presigns with Signature Version 2, which an operator can turn off.
    command: ({ seconds }) =>
      "aws configure set s3.signature_version s3v4\n" +
      aws("s3", "presign", `s3://${bucket}/${key}`, { "expires-in": seconds }),
    run({ seconds }) {
      wantedMs = seconds * 1000;
      return api("POST", "shares", { body: { bucket, key, version_id, seconds: Number(seconds) } });
    },
    then: (link) => showLink(link, link.expires_ms - link.created_ms < wantedMs),
  });
}

/** Creates a folder link or an upload link. */
export function shareFolder(bucket, key) {
  const place = () => h("strong", name(`${bucket}/${key}`));
  const limit = field({ name: "limit", label: "Size limit", value: "10 GiB", hint: "For all files together." });
  let wantedMs;
  const form = ask({
    title: "Share a folder",
    text: ({ kind }) =>
      kind === "upload"
        ? [
          "Anyone with the link can send files into ",
          place(),
          ". Each gets a new subfolder. They can't see any file.",
        ]
        : ["Anyone with the link can browse and download everything in ", place(), ", including what is added later."],
    fields: [
      {
        name: "kind",
        label: "The link lets people",
        options: [["folder", "Browse and download"], ["upload", "Upload"]],
      },
      { name: "seconds", label: "Valid for", options: FOLDER_LIFETIMES, value: "604800" },
      limit,
    ],
    submit: "Create link",
    command: ({ kind, seconds, limit }) =>
      holdfastShare("create", `s3://${bucket}/${key}`, {
        for: span(Number(seconds)),
        upload: kind === "upload" && parseBytes(limit),
      }),
    run({ kind, seconds, limit }) {
      wantedMs = seconds * 1000;
      const max_bytes = kind === "upload" ? parseBytes(limit) : 0;
      return api("POST", "shares", { body: { kind, bucket, key, seconds: Number(seconds), max_bytes } });
    },
    then: (link) => showLink(link, link.expires_ms - link.created_ms < wantedMs),
  });
  limit.hidden = true;
  form.elements.kind.onchange = ({ target }) => limit.hidden = target.value !== "upload";
}

function expiry({ expires_ms }) {
  return `${date(expires_ms)} (in ${duration((expires_ms - now()) / 1000)})`;
}

function showLink(link, isShortened) {
  const isLocal = /^https?:\/\/(localhost|127\.|\[::1\])/.test(link.url);
  const setting = ["The operator sets ", h("code", "--public-url"), " to the address at which others reach S3."];
  inform(
    "Your link",
    copyable(link.url, "the link"),
    h(
      "p",
      `It expires on ${expiry(link)}${
        isShortened ? ", the latest that your key or sign-in allows" : ""
      }. It has your rights, so it also stops working if you lose them.`,
    ),
    (link.kind !== "object" || session.is_temporary) && h("p", "Copy it now. It is shown only once."),
    isLocal
      ? notice("info", "This link works only on the server's own machine", setting)
      : !session.is_s3_url_configured && h("small.muted", "The address is a guess. If it is wrong: ", setting),
  );
}

function revoke(link) {
  ask({
    title: "Revoke a link",
    text: [
      "The link to ",
      h("strong", name(`${link.bucket}/${link.key}`)),
      " stops working at once. No file is deleted, and downloads that have begun continue.",
    ],
    submit: "Revoke",
    danger: true,
    command: () => holdfastShare("revoke", link.id),
    run: () => api("DELETE", "shares", { query: { id: link.id } }),
  });
}

function placeLink(link) {
  const { kind, bucket, key } = link;
  if (kind === "object") return objectLink(link);
  return h("a", { href: href("browse", { bucket, prefix: key }) }, name(`${bucket}/${key}`));
}

function allows({ kind, used_bytes, max_bytes, files }) {
  if (kind !== "upload") return kind === "folder" ? "Browse and download" : "Download";
  return `Upload: ${bytes(used_bytes)} of ${bytes(max_bytes)} used by ${count(files, "file")}`;
}

export async function sharesPage({ after }) {
  const { shares, next } = await api("GET", "shares", { query: { after } });
  const actions = (it) =>
    h("div.actions", it.url && button("Show link", () => showLink(it)), button("Revoke", () => revoke(it)));
  return [
    header(
      "Share links",
      session.is_temporary
        ? "Your valid links, including those of earlier sign-ins."
        : "The valid links that were made with your access key. They outlive your session.",
    ),
    shares.length
      ? table([["Object or folder", placeLink, "main"], ["Allows", allows], ["Expires", expiry, "wide"], [
        "",
        actions,
        "end",
      ]], shares)
      : empty(
        "link",
        "No links",
        "Choose Share on an object or a folder to let anyone download it, or upload into the folder, for a while.",
        h("a.button", { href: href("buckets") }, "Go to buckets"),
      ),
    pager("shares", { after }, next && { after: next }),
  ];
}
