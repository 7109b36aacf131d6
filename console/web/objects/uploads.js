// The queue of uploads. It continues while the user opens other pages of the console.

import { discard, transfer, unfinished } from "./transfer.js";

const FILES_AT_ONCE = 4;

/**
 * The uploads by `bucket/key`. An item's state is `queued`, `sending`, `done`, `failed`, `exists` (the user must choose
 * whether to replace the object) or `interrupted` (the user must choose the file again).
 */
export const uploads = new Map();

/** Fires `change` for every change of an item, and `stored` with the item when an object was written. */
export const uploadEvents = new EventTarget();

const queue = [];
let running = 0;

function changed() {
  uploadEvents.dispatchEvent(new Event("change"));
}

function idOf({ bucket, key }) {
  return `${bucket}/${key}`;
}

export function loadInterrupted() {
  for (const { bucket, key, size } of unfinished()) {
    uploads.set(idOf({ bucket, key }), { bucket, key, size, sent: 0, state: "interrupted" });
  }
}

export function upload(bucket, folder, files) {
  if (!isUploading()) forgetDone();
  for (const { path, file } of files) enqueue({ bucket, key: folder + path, file, size: file.size });
}

/** Queues a new item, or one that is tried again. It takes the place of any other for the same object. */
export function enqueue(fields) {
  const earlier = uploads.get(idOf(fields));
  earlier?.controller?.abort();
  const item = { ...fields, sent: 0, state: "queued", controller: new AbortController(), ended: earlier?.ended };
  uploads.set(idOf(item), item);
  queue.push(item);
  startNext();
}

function startNext() {
  while (running < FILES_AT_ONCE && queue.length) {
    const item = queue.shift();
    if (item.controller.signal.aborted) continue;
    running++;
    item.ended = send(item, item.ended).finally(() => {
      running--;
      startNext();
    });
  }
  changed();
}

async function send(item, predecessor) {
  item.state = "sending";
  await predecessor;
  try {
    await transfer(item, item.controller.signal, (sent) => {
      item.sent = sent;
      changed();
    });
    Object.assign(item, { state: "done", sent: item.size, file: null });
    uploadEvents.dispatchEvent(new CustomEvent("stored", { detail: item }));
  } catch (error) {
    Object.assign(item, { state: error.status === 412 ? "exists" : "failed", error });
  }
}

/** Stops an upload, and deletes the parts that it has sent. */
export async function cancel(item) {
  item.controller?.abort();
  uploads.delete(idOf(item));
  changed();
  await item.ended;
  if (!uploads.has(idOf(item))) await discard(item);
}

export function forgetDone() {
  for (const [id, item] of uploads) if (item.state === "done") uploads.delete(id);
  changed();
}

export function isUploading() {
  return running > 0;
}

addEventListener("beforeunload", (event) => isUploading() && event.preventDefault());
