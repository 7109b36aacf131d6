// Copies, moves and undeletes a selection, with everything in its folders. The browser does the work, one key a request.

import { encodeKey, s3, s3Xml } from "../lib/api.js";
import { aws } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { count, number } from "../lib/format.js";
import { reload } from "../lib/router.js";
import { progress } from "../lib/ui.js";
import { describeEntries, NULL_VERSION } from "./actions.js";
import { listAll, listObjects, listVersions, MAX_ENTRIES, versioningOf, versionsOf } from "./listing.js";

const AT_ONCE = 4;

/** The selected objects, and the entries of `list` in the selected folders. */
async function expand(list, bucket, entries) {
  const objects = entries.filter((it) => !it.isFolder);
  for (const { key } of entries.filter((it) => it.isFolder)) {
    const page = await listAll(list, { bucket, prefix: key });
    objects.push(...page.objects);
    if (page.next || objects.length > MAX_ENTRIES) {
      throw new Error(`The selection has more than ${number(MAX_ENTRIES)} entries. Select fewer, or use the aws CLI.`);
    }
  }
  return objects;
}

/** A dialog that calls `change` for each object until it is closed. After a failure, another attempt covers only what is left. */
function askForEach(objects, done, change, options) {
  const [left, status] = [new Set(objects), h("div")];
  const form = ask({
    ...options,
    extra: status,
    async run(values) {
      options.check?.(values);
      const queue = [...left];
      let failure;
      const work = async () => {
        while (queue.length && form.isConnected) {
          const object = queue.shift();
          await change(object, values).then(() => left.delete(object), (error) => {
            failure ??= `${object.key}: ${error.status === 412 ? "an object with the new name exists" : error.message}`;
          });
          fill(status, progress({ done: objects.length - left.size, total: objects.length, unit: "objects" }));
        }
      };
      await Promise.all(Array.from({ length: AT_ONCE }, work));
      if (!left.size) return `${count(objects.length, "object")} ${done}.`;
      reload();
      throw new Error(
        `${left.size} of ${objects.length} ${left.size === 1 ? "was" : "were"} not ${done}. ${failure ?? ""}`,
      );
    },
  });
}

function copyHeaders(source, { storageClass }) {
  return { "x-amz-copy-source": source, ...storageClass && { "x-amz-storage-class": storageClass } };
}

/** `verb` is `Copy` or `Move`. A move stays in its bucket. Neither replaces an object. */
export async function transferEntries(verb, bucket, folder, entries) {
  const [objects, versioning] = await Promise.all([expand(listObjects, bucket, entries), versioningOf(bucket)]);
  const isMove = verb === "Move";
  const targetOf = (values) => ({
    bucket: values.bucket?.trim() ?? bucket,
    prefix: values.folder.replace(/^\/+/, "").replace(/[^/]$/, "$&/"),
  });
  const keyIn = ({ prefix }, key) => prefix + key.slice(folder.length);

  function change(object, values) {
    const [target, source] = [targetOf(values), `/${bucket}/${encodeKey(object.key)}`];
    const query = { bucket: target.bucket, key: keyIn(target, object.key) };
    return isMove
      ? s3("PUT", { ...query, renameObject: "" }, { headers: { "x-amz-rename-source": source, "if-none-match": "*" } })
      : s3Xml("PUT", query, { headers: { ...copyHeaders(source, object), "if-none-match": "*" } });
  }

  askForEach(objects, isMove ? "moved" : "copied", change, {
    title: `${verb} the selection`,
    text: [
      h("strong", describeEntries(objects) || "No object"),
      ". A name that is in use is refused. Keep this dialog open until it ends. ",
      versioning === "Suspended" && NULL_VERSION,
    ],
    fields: [
      !isMove && { name: "bucket", label: "To bucket", value: bucket, required: true },
      { name: "folder", label: "To folder", value: folder, hint: "Leave it empty for the top of the bucket." },
    ],
    submit: verb,
    command: (values) =>
      entries.map(({ key, isFolder }) => {
        const target = targetOf(values);
        const options = { recursive: isFolder, "no-overwrite": true };
        return aws(
          "s3",
          isMove ? "mv" : "cp",
          options,
          `s3://${bucket}/${key}`,
          `s3://${target.bucket}/${keyIn(target, key)}`,
        );
      }).join("\n"),
    check(values) {
      const { bucket: other, prefix } = targetOf(values);
      if (other === bucket && (prefix === folder || entries.some((it) => it.isFolder && prefix.startsWith(it.key)))) {
        throw new Error("Choose a folder that is neither the present one nor inside the selection.");
      }
    },
  });
}

export async function undeleteEntries(bucket, entries) {
  const [versions, versioning] = await Promise.all([expand(listVersions, bucket, entries), versioningOf(bucket)]);
  const deleted = versions.filter((it) => it.isLatest && it.isMarker);
  if (!deleted.length) throw new Error("The selection has no deleted object.");

  async function change({ key }) {
    const { versions } = await versionsOf(bucket, key);
    const kept = versions.findIndex((it) => !it.isMarker);
    if (kept < 0) throw new Error("there is no content among its newest versions");
    const markers = versions.slice(0, kept).map((it) => it.version);
    // The id `null` passes to whatever is written next, so deleting it could destroy a newer object.
    if (markers.includes("null")) {
      const source = `/${bucket}/${encodeKey(key)}?versionId=${encodeURIComponent(versions[kept].version)}`;
      return s3Xml("PUT", { bucket, key }, {
        headers: { ...copyHeaders(source, versions[kept]), "if-none-match": "*" },
      });
    }
    for (const versionId of markers) await s3("DELETE", { bucket, key, versionId });
  }

  askForEach(deleted, "undeleted", change, {
    title: "Undelete the selection",
    text: [
      "This brings back the newest content of ",
      h("strong", count(deleted.length, "deleted object")),
      ". Keep this dialog open until it ends. ",
      versioning === "Suspended" && NULL_VERSION,
    ],
    submit: "Undelete",
  });
}
