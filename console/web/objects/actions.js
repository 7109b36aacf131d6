// The dialogs that change objects and folders.

import { hasHistory, keptFor, listHistory } from "../history/points.js";
import { api, encodeKey, s3, s3Xml, withQuery } from "../lib/api.js";
import { aws } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, name } from "../lib/dom.js";
import { bytes, count, date } from "../lib/format.js";
import { go, reload } from "../lib/router.js";
import { listObjects, versioningOf, versionsOf } from "./listing.js";
import { watchJobs } from "./tray.js";

/** Proxies refuse longer request lines by default. */
const MAX_URL_LENGTH = 8000;

/** While versioning is suspended, every write or delete of a key replaces its version `null`. */
export const NULL_VERSION =
  "Versioning is suspended, so this destroys for good whatever was written under the same name while versioning was off or suspended, even if that is an older version.";

const AFTER_DELETE = {
  Enabled: "The bucket keeps old versions, so this can be undone under “Show deleted”.",
  Suspended: NULL_VERSION,
  Off: "The bucket keeps no old versions, so this can't be undone.",
  Unknown: "Unless the bucket keeps old versions, this can't be undone.",
};

const IN_HISTORY = "Objects that are in a snapshot or in the history window stay there, and can be restored.";

async function afterDelete(bucket, path) {
  const ofPath = listHistory(bucket, path, { delimiter: "/" }).catch(() => null);
  const [versioning, isKept, history] = await Promise.all([versioningOf(bucket), hasHistory(bucket), ofPath]);
  if (history?.window_seconds && ["Off", "Unknown"].includes(versioning)) {
    return `${keptFor(history.window_seconds)} Until then, this can be undone under “Show deleted”.`;
  }
  if (!isKept || versioning === "Enabled") return AFTER_DELETE[versioning];
  return versioning === "Suspended" ? `${NULL_VERSION} ${IN_HISTORY}` : `${IN_HISTORY} Others are destroyed.`;
}

export async function deleteObject(bucket, key, then) {
  ask({
    title: "Delete an object",
    text: ["This deletes ", h("strong", name(key)), ". ", await afterDelete(bucket, key)],
    submit: "Delete",
    danger: true,
    command: () => aws("s3api", "delete-object", { bucket, key }),
    run: () => s3("DELETE", { bucket, key }),
    then,
  });
}

export async function deleteVersion(bucket, { key, version, size, modified, isMarker }, after) {
  const what = isMarker ? "the delete marker" : `the version with ${bytes(size)}`;
  ask({
    title: "Delete a version",
    text: [
      `This destroys ${what} from ${date(modified)} of `,
      h("strong", name(key)),
      ". It can't be undone. ",
      !isMarker && await hasHistory(bucket) && IN_HISTORY,
    ],
    submit: "Delete for good",
    danger: true,
    command: () => aws("s3api", "delete-object", { bucket, key, "version-id": version }),
    async run() {
      // The id `null` passes to whatever is written next.
      const isSame = (it) =>
        it.version === version && it.modified === modified && it.isMarker === isMarker && it.size === size;
      if (version === "null" && !(await versionsOf(bucket, key, after)).versions.some(isSame)) {
        throw new Error("This version was replaced meanwhile. Reload the page to see what is there now.");
      }
      return s3("DELETE", { bucket, key, versionId: version });
    },
    then: () => go("object", { bucket, key }),
  });
}

export async function undelete(bucket, key) {
  const { versions } = await versionsOf(bucket, key);
  const kept = versions.findIndex((it) => !it.isMarker);
  if (kept < 0) throw new Error("There is no content among its newest versions. Open the object to see them all.");
  // The id `null` passes to whatever is written next, so deleting it could destroy a newer object.
  if (kept === 0 || versions.slice(0, kept).some((it) => it.version === "null")) {
    return restoreVersion(bucket, versions[kept]);
  }
  const markers = versions.slice(0, kept).map((it) => it.version);
  ask({
    title: "Undelete an object",
    text: ["This brings back ", h("strong", name(key)), ` as it was on ${date(versions[kept].modified)}.`],
    submit: "Undelete",
    command: () => markers.map((id) => aws("s3api", "delete-object", { bucket, key, "version-id": id })).join("\n"),
    async run() {
      for (const versionId of markers) await s3("DELETE", { bucket, key, versionId });
    },
  });
}

export async function restoreVersion(bucket, { key, version, modified, storageClass }) {
  const versioning = await versioningOf(bucket);
  const isKept = versioning === "Enabled";
  const headers = storageClass ? { "x-amz-storage-class": storageClass } : {};
  const source = `/${bucket}/${encodeKey(key)}?versionId=${encodeURIComponent(version)}`;
  ask({
    title: "Restore a version",
    text: [
      `The version from ${date(modified)} becomes the current content of `,
      h("strong", name(key)),
      ". ",
      isKept
        ? "The present one stays in the list of versions."
        : versioning === "Suspended"
        ? NULL_VERSION
        : "Unless versioning is on, this may destroy another version.",
    ],
    submit: "Restore",
    danger: !isKept,
    command: () =>
      aws("s3api", "copy-object", {
        bucket,
        key,
        "copy-source": `${bucket}/${key}?versionId=${version}`,
        "storage-class": storageClass,
      }),
    run: () => s3Xml("PUT", { bucket, key }, { headers: { ...headers, "x-amz-copy-source": source } }),
    then: () => go("object", { bucket, key }),
  });
}

export async function rename(bucket, source) {
  const isSuspended = await versioningOf(bucket) === "Suspended";
  ask({
    title: "Rename an object",
    text: [
      "Change the folder in the name to move it. Links to the old name stop working. A name that is in use is refused. ",
      isSuspended && `${NULL_VERSION} That holds for both names.`,
    ],
    fields: [{ name: "key", label: "New name", value: source, required: true }],
    submit: "Rename",
    command: ({ key }) =>
      aws("s3api", "rename-object", {
        bucket,
        key,
        "rename-source": `${bucket}/${encodeKey(source)}`,
        "destination-if-none-match": "*",
      }),
    async run({ key }) {
      const headers = { "x-amz-rename-source": `/${bucket}/${encodeKey(source)}`, "if-none-match": "*" };
      await s3("PUT", { bucket, key, renameObject: "" }, { headers }).catch((error) => {
        throw error.status === 412
          ? new Error("An object with this name exists. Choose another name, or delete it first.")
          : error;
      });
      return { bucket, key };
    },
    then: (query) => go("object", query),
  });
}

export function createFolder(bucket, parent) {
  const keyOf = ({ folder }) => `${parent}${folder.replace(/\/+$/, "")}/`;
  ask({
    title: "Create a folder",
    fields: [{ name: "folder", label: "Name", required: true }],
    submit: "Create",
    command: (values) => aws("s3api", "put-object", { bucket, key: keyOf(values), "if-none-match": "*" }),
    async run(values) {
      await s3("PUT", { bucket, key: keyOf(values) }, { headers: { "if-none-match": "*" } }).catch((error) => {
        if (error.status !== 412) throw error;
      });
      return { bucket, prefix: keyOf(values) };
    },
    then: (query) => go("browse", query),
  });
}

/** With `names`, only these entries of the folder. */
export async function downloadFolder(bucket, prefix, names = []) {
  const only = names.map((it) => `&only=${encodeURIComponent(it)}`).join("");
  const path = withQuery("archive", { bucket, prefix }) + only;
  if (path.length > MAX_URL_LENGTH) {
    throw new Error("These names are too long for one download. Select fewer, or download the whole folder.");
  }
  await api("GET", `${path}&check=1`);
  h("a", { href: `api/${path}`, download: true }).click();
}

/** Such as `2 folders and 1 object (4 KiB)`. */
export function describeEntries(entries) {
  const [folders, objects] = [entries.filter((it) => it.isFolder), entries.filter((it) => !it.isFolder)];
  const size = bytes(objects.reduce((sum, it) => sum + it.size, 0));
  const parts = [
    folders.length && count(folders.length, "folder"),
    objects.length && `${count(objects.length, "object")} (${size})`,
  ];
  return parts.filter(Boolean).join(" and ");
}

/** The server's time. The page's estimate of it is too coarse to decide which objects a deletion covers. */
async function serverTime() {
  return (await api("GET", "session")).now_ms;
}

/** Each folder becomes a job on the server. After a failure, another attempt covers only what is left. */
export async function deleteEntries(bucket, entries) {
  const [left, as_of_ms] = [new Set(entries), await serverTime()];
  const remove = ({ key, isFolder }) =>
    isFolder
      ? api("POST", "jobs", { body: { bucket, prefix: key, as_of_ms } }).then(watchJobs)
      : s3("DELETE", { bucket, key });
  const command = ({ key, isFolder }) =>
    isFolder
      ? aws("s3", "rm", { recursive: true }, `s3://${bucket}/${key}`)
      : aws("s3api", "delete-object", { bucket, key });
  const form = ask({
    title: "Delete the selection",
    text: [
      "This deletes ",
      h("strong", describeEntries(entries)),
      entries.some((it) => it.isFolder) ? ", with everything in the folders. " : ". ",
      await afterDelete(bucket, entries[0].key),
    ],
    extra: h("ul.lost", { tabindex: 0 }, entries.map((it) => h("li", name(it.label)))),
    submit: "Delete",
    danger: true,
    command: () => entries.map(command).join("\n"),
    async run() {
      let failure;
      for (const entry of left) {
        if (!form.isConnected) break;
        await remove(entry).then(() => left.delete(entry), (error) => failure ??= `${entry.label}: ${error.message}`);
      }
      if (!left.size) return;
      reload();
      throw new Error(
        `${left.size} of ${entries.length} ${left.size === 1 ? "was" : "were"} not deleted. ${failure ?? ""}`,
      );
    },
  });
}

export async function deleteFolder(bucket, prefix) {
  const [page, outcome] = await Promise.all([
    listObjects({ bucket, prefix, limit: 1000 }),
    afterDelete(bucket, prefix),
  ]);
  const as_of_ms = await serverTime();
  const size = bytes(page.objects.reduce((sum, it) => sum + it.size, 0));
  const amount = `${page.next ? "more than " : ""}${count(page.objects.length, "object")} (${
    page.next ? "over " : ""
  }${size})`;
  ask({
    title: prefix ? "Delete a folder" : "Delete all objects",
    text: [
      "This deletes ",
      h("strong", amount),
      " in ",
      h("strong", name(`${bucket}/${prefix}`)),
      ". ",
      outcome,
      " The server does the work, so you can close this page.",
    ],
    fields: [!prefix && { name: "check", label: "Type the name of the bucket", required: true }],
    submit: "Delete",
    danger: true,
    command: () => aws("s3", "rm", { recursive: true }, `s3://${bucket}/${prefix}`),
    run({ check = bucket }) {
      if (check.trim() !== bucket) throw new Error("That is not the name of this bucket.");
      return api("POST", "jobs", { body: { bucket, prefix, as_of_ms } });
    },
    then: watchJobs,
  });
}
