// Files of the user's machine, as `{ path, file }`. The path is relative to what was chosen or dropped.

import { h } from "../lib/dom.js";

/** `attributes` are those of the file input. */
export function chooseFiles(attributes, onchosen) {
  const onchange = () =>
    onchosen([...input.files].map((file) => ({ path: file.webkitRelativePath || file.name, file })));
  const input = h("input", { type: "file", onchange, ...attributes });
  input.click();
}

export async function droppedFiles(transfer) {
  // The items can be read only before the first `await`.
  const items = [...transfer.items].filter((it) => it.kind === "file").map((
    it,
  ) => [it.webkitGetAsEntry(), it.getAsFile()]);
  const found = [];
  for (const [entry, file] of items) {
    if (entry?.isDirectory) await walk(entry, found);
    else found.push({ path: file.name, file });
  }
  return found;
}

async function walk(entry, found) {
  if (entry.isFile) {
    found.push({
      path: entry.fullPath.slice(1),
      file: await new Promise((resolve, reject) => entry.file(resolve, reject)),
    });
    return;
  }
  const reader = entry.createReader();
  const nextBatch = () => new Promise((resolve, reject) => reader.readEntries(resolve, reject));
  for (let batch = await nextBatch(); batch.length; batch = await nextBatch()) {
    for (const child of batch) await walk(child, found);
  }
}
