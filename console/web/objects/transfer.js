// Sends one file, in parts if it is large, and continues where an earlier attempt stopped.
//
// Finished parts are noted in the browser's storage with their CRC-32. A part is skipped only if the file still has
// that checksum there, so continuing with a changed file never mixes old and new content.

import { errorOf, OWN_PAGE, s3, s3Url, s3Xml, session, UNREACHABLE } from "../lib/api.js";
import { text, xml } from "../lib/xml.js";
import { crc32 } from "./crc32.js";

const PART_BYTES = 8 << 20;
const MAX_PARTS = 10000;
const PARTS_AT_ONCE = 3;
const ATTEMPTS = 6;

function storageKey({ bucket, key }) {
  return `upload\n${location.pathname}\n${session.access_key}\n${bucket}/${key}`;
}

/** The uploads that this browser began with this access key and did not finish. */
export function unfinished() {
  const start = storageKey({ bucket: "", key: "" }).slice(0, -1);
  return Object.keys(localStorage).filter((it) => it.startsWith(start)).map((it) =>
    JSON.parse(localStorage.getItem(it))
  );
}

function note(upload) {
  try {
    localStorage.setItem(storageKey(upload), JSON.stringify(upload));
  } catch {
    // The storage is full. The upload continues, and can't be resumed.
  }
}

/** Aborts the unfinished upload of this object, if there is one. */
export async function discard(target) {
  const { bucket, key, uploadId } = JSON.parse(localStorage.getItem(storageKey(target))) ?? {};
  localStorage.removeItem(storageKey(target));
  // If this fails, the server removes the parts after a week.
  if (uploadId) await s3("DELETE", { bucket, key, uploadId }).catch(() => {});
}

/** Browsers keep six connections to a host, and pages need some. */
const slots = { free: 4, waiting: [] };

async function inSlot(work) {
  if (slots.free > 0) slots.free--;
  else await new Promise((resolve) => slots.waiting.push(resolve));
  try {
    return await work();
  } finally {
    if (slots.waiting.length) slots.waiting.shift()();
    else slots.free++;
  }
}

async function retried(signal, request) {
  for (let attempt = 1;; attempt++) {
    signal.throwIfAborted();
    try {
      return await request();
    } catch (error) {
      if (attempt === ATTEMPTS || !(error.status === 0 || error.status >= 500)) throw error;
      await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** attempt));
    }
  }
}

/** Resolves with the ETag. `fetch` reports no progress. */
function put(query, headers, body, signal, onprogress) {
  return retried(signal, () =>
    new Promise((resolve, reject) => {
      const request = new XMLHttpRequest();
      const abort = () => request.abort();
      signal.addEventListener("abort", abort);
      request.open("PUT", s3Url(query));
      for (const [name, value] of Object.entries({ ...OWN_PAGE, ...headers })) request.setRequestHeader(name, value);
      request.upload.onprogress = (event) => onprogress(event.loaded);
      request.onloadend = () => {
        signal.removeEventListener("abort", abort);
        if (request.status === 200) resolve(request.getResponseHeader("etag"));
        else if (request.status === 0) reject(signal.reason ?? UNREACHABLE);
        else reject(errorOf(request.status, request.responseText, request.getResponseHeader("x-amz-request-id")));
      };
      request.send(body);
    }));
}

/** Fails with status 412 if the object exists, unless `replaces` is set. `onprogress` gets the bytes that are done. */
export async function transfer(item, signal, onprogress) {
  const { bucket, key, file } = item;
  const condition = item.replaces ? {} : { "if-none-match": "*" };
  if (file.size <= PART_BYTES) {
    await inSlot(async () =>
      put({ bucket, key }, { ...condition, "x-amz-checksum-crc32": await crc32(file) }, file, signal, onprogress)
    );
    return discard(item);
  }
  // The condition decides at the end. This only spares the user a long upload before the question.
  if (!item.replaces && await s3("HEAD", { bucket, key }).catch(() => null)) throw errorOf(412, "");
  try {
    await inParts(item, condition, signal, onprogress);
  } catch (error) {
    if (!["NoSuchUpload", "InvalidPart"].includes(error.code)) throw error;
    await discard(item);
    await inParts(item, condition, signal, onprogress);
  }
}

async function begin({ bucket, key, file }, signal) {
  const earlier = JSON.parse(localStorage.getItem(storageKey({ bucket, key })));
  if (earlier?.size === file.size) return earlier;
  await discard({ bucket, key });
  const headers = { "x-amz-checksum-algorithm": "CRC32", "content-type": file.type || "application/octet-stream" };
  const created = await retried(signal, () => s3Xml("POST", { bucket, key, uploads: "" }, { headers }));
  const upload = { bucket, key, size: file.size, uploadId: text(created, "UploadId"), parts: [] };
  note(upload);
  return upload;
}

async function inParts(item, condition, signal, onprogress) {
  const upload = await begin(item, signal);
  const { bucket, key, uploadId, size, parts } = upload;
  const partBytes = Math.max(PART_BYTES, Math.ceil(size / MAX_PARTS));
  const sent = new Array(Math.ceil(size / partBytes)).fill(0);
  let [next, total, failure] = [0, 0, null];

  async function sendPart(index) {
    const blob = item.file.slice(index * partBytes, (index + 1) * partBytes);
    const report = (done) => {
      onprogress(total += done - sent[index]);
      sent[index] = done;
    };
    const crc = await crc32(blob);
    if (parts[index]?.crc !== crc) {
      const etag = await put(
        { bucket, key, uploadId, partNumber: index + 1 },
        { "x-amz-checksum-crc32": crc },
        blob,
        signal,
        report,
      );
      parts[index] = { etag, crc };
      note(upload);
    }
    report(blob.size);
  }

  await Promise.all(Array.from({ length: PARTS_AT_ONCE }, async () => {
    while (next < sent.length && !failure && !signal.aborted) {
      const index = next++;
      await inSlot(() => sendPart(index)).catch((error) => failure ??= error);
    }
  }));
  if (failure) throw failure;
  signal.throwIfAborted();
  const Part = parts.map(({ etag, crc }, index) => ({ PartNumber: index + 1, ETag: etag, ChecksumCRC32: crc }));
  const body = xml("CompleteMultipartUpload", { Part });
  await retried(signal, () => s3Xml("POST", { bucket, key, uploadId }, { headers: condition, body }));
  localStorage.removeItem(storageKey(upload));
}
