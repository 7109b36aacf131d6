// Pages of S3's listings, as plain objects.

import { decodeKey, s3Xml } from "../lib/api.js";
import { all, text } from "../lib/xml.js";

export const PAGE = 100;
/** The most entries that the browser loads to sort a folder or to work on a selection. */
export const MAX_ENTRIES = 10_000;

function entry(node) {
  return {
    key: decodeKey(text(node, "Key")),
    size: Number(text(node, "Size") ?? 0),
    modified: text(node, "LastModified"),
    version: text(node, "VersionId"),
    // A policy may forbid naming a class, so the default is left out.
    storageClass: text(node, "StorageClass")?.replace(/^STANDARD$/, ""),
    isLatest: text(node, "IsLatest") !== "false",
    isMarker: node.localName === "DeleteMarker",
  };
}

function folders(root) {
  return all(root, "CommonPrefixes").map((it) => decodeKey(text(it, "Prefix")));
}

/** Without a delimiter it has all objects below the prefix, and no folders. */
export async function listObjects({ bucket, prefix, after, delimiter, limit = PAGE }) {
  const query = { "list-type": 2, "encoding-type": "url", "max-keys": limit, "continuation-token": after };
  const root = await s3Xml("GET", { bucket, prefix, delimiter, ...query });
  const token = text(root, "NextContinuationToken");
  return { folders: folders(root), objects: all(root, "Contents").map(entry), next: token && { after: token } };
}

/** Versions and delete markers, the newest of each key first. */
export async function listVersions({ bucket, prefix, after, afterVersion, delimiter, limit = PAGE }) {
  const query = {
    "encoding-type": "url",
    "max-keys": limit,
    "key-marker": after,
    "version-id-marker": after && afterVersion,
  };
  const root = await s3Xml("GET", { bucket, versions: "", prefix, delimiter, ...query });
  const next = {
    after: decodeKey(text(root, "NextKeyMarker")),
    afterVersion: text(root, "NextVersionIdMarker") || null,
  };
  return {
    folders: folders(root),
    objects: [...root.querySelectorAll("Version, DeleteMarker")].map(entry),
    next: text(root, "IsTruncated") === "true" && next,
  };
}

/** The first `MAX_ENTRIES` of `list`, which is `listObjects` or `listVersions`, as one page. */
export async function listAll(list, query) {
  const whole = { folders: [], objects: [], next: {} };
  while (whole.next && whole.folders.length + whole.objects.length < MAX_ENTRIES) {
    const page = await list({ ...query, after: null, ...whole.next, limit: 1000 });
    whole.folders.push(...page.folders);
    whole.objects.push(...page.objects);
    whole.next = page.next;
  }
  return whole;
}

/** A page of the versions of one key. */
export async function versionsOf(bucket, key, afterVersion) {
  const page = await listVersions({ bucket, prefix: key, delimiter: "/", after: afterVersion && key, afterVersion });
  return {
    versions: page.objects.filter((it) => it.key === key),
    next: page.next.after === key && page.next.afterVersion,
  };
}

/** `Enabled`, `Suspended`, `Off`, or `Unknown` if the user may not read the setting. */
export function versioningOf(bucket) {
  return s3Xml("GET", { bucket, versioning: "" }).then((root) => text(root, "Status") ?? "Off", () => "Unknown");
}
