// The script of an upload link's page. The console's crc32.js precedes it.
//
// The browser's storage holds each unfinished file's secret, and its finished parts with their CRC-32. A part is
// skipped only if the file still has that checksum there. The storage never holds the link's token, because public
// objects of the same origin can read it.

const PARTS_AT_ONCE = 3;
const ATTEMPTS = 7;

const input = document.querySelector("input");
let [queue, unfinished] = [Promise.resolve(), 0];

/** Resolves with the finished request. `fetch` reports no progress. */
function attempt(method, query, { body, headers = {}, onprogress } = {}) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(method, `?${new URLSearchParams(query)}`);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = (event) => onprogress?.(event.loaded);
    request.onloadend = () => {
      const { status, responseText } = request;
      if (status === 200) return resolve(request);
      // For a body that is not XML, the browser would build a styled error page, which this page's policy forbids.
      const xml = responseText.startsWith("<?xml") ? request.responseXML : null;
      const text = (name) => xml?.querySelector(name)?.textContent;
      const message = status ? `The server responded with status ${status}.` : "The server can't be reached.";
      reject({ status, code: text("Code"), message: text("Message") ?? message });
    };
    request.send(body);
  });
}

async function send(...request) {
  for (let count = 1;; count++) {
    try {
      return await attempt(...request);
    } catch (error) {
      if (count === ATTEMPTS || (error.status > 0 && error.status < 500)) throw error;
      await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** count));
    }
  }
}

/** Without storage a transfer still works, and continues only while the page is open. */
function withStorage(action) {
  try {
    return action(localStorage);
  } catch {
    return null;
  }
}

function newState() {
  const bytes = [...crypto.getRandomValues(new Uint8Array(16))];
  return { secret: bytes.map((it) => it.toString(16).padStart(2, "0")).join(""), parts: [] };
}

async function transfer(file, { secret, parts }, save, onprogress) {
  save();
  const begun = await send("POST", { file: secret, name: file.name, size: file.size, type: file.type });
  const partBytes = JSON.parse(begun.responseText).part_bytes;
  const sent = new Array(Math.ceil(file.size / partBytes) || 1).fill(0);
  let [next, total, failure] = [0, 0, null];

  async function sendPart(index) {
    const body = file.slice(index * partBytes, (index + 1) * partBytes);
    const report = (done) => {
      onprogress(total += done - sent[index]);
      sent[index] = done;
    };
    const crc = await crc32(body);
    if (parts[index]?.crc !== crc) {
      // If the response is lost, the server may hold either content.
      parts[index] = null;
      save();
      const headers = { "x-amz-checksum-crc32": crc };
      const stored = await send("PUT", { file: secret, part: index + 1 }, { body, headers, onprogress: report });
      parts[index] = { etag: stored.getResponseHeader("etag"), crc };
      save();
    }
    report(body.size);
  }

  await Promise.all(Array.from({ length: PARTS_AT_ONCE }, async () => {
    while (next < sent.length && !failure) await sendPart(next++).catch((error) => failure ??= error);
  }));
  if (failure) throw failure;
  const listed = parts.map(({ etag, crc }, index) =>
    `<Part><PartNumber>${index + 1}</PartNumber><ETag>${etag}</ETag><ChecksumCRC32>${crc}</ChecksumCRC32></Part>`
  );
  const body = `<CompleteMultipartUpload>${listed.join("")}</CompleteMultipartUpload>`;
  await send("POST", { file: secret }, { body });
}

function add(file) {
  const [row, name, status, retry, bar] = ["li", "bdi", "small", "button", "progress"]
    .map((tag) => document.createElement(tag));
  [name.textContent, retry.textContent, bar.ariaLabel, bar.value] = [file.name, "Try again", file.name, 0];
  row.append(name, status, retry, bar);
  document.querySelector("ul").append(row);

  const key = `upload-link\n${input.parentNode.dataset.link}\n${file.size}\n${file.name}`;
  const onprogress = (done) => {
    bar.value = done / (file.size || 1);
    status.textContent = `${Math.floor(bar.value * 100)} %`;
  };
  let state;
  const save = () => withStorage((it) => it.setItem(key, JSON.stringify(state)));

  async function run() {
    state ??= withStorage((it) => JSON.parse(it.getItem(key))) ?? newState();
    try {
      await transfer(file, state, save, onprogress).catch((error) => {
        // The server removes the parts of an abandoned upload.
        if (error.code !== "NoSuchUpload") throw error;
        return transfer(file, state = newState(), save, onprogress);
      });
      withStorage((it) => it.removeItem(key));
      [status.textContent, bar.value] = ["Sent", 1];
      // The server wrote this figure before the file was sent.
      document.querySelector("#space")?.remove();
    } catch (error) {
      [status.role, status.textContent, retry.hidden] = ["alert", error.message, false];
    }
    unfinished--;
  }

  retry.onclick = () => {
    [status.role, status.textContent, retry.hidden] = ["status", "Waiting", true];
    unfinished++;
    queue = queue.then(run);
  };
  retry.onclick();
}

input.onchange = () => {
  [...input.files].forEach(add);
  input.value = "";
};
document.ondragover = (event) => event.preventDefault();
document.ondrop = (event) => {
  event.preventDefault();
  // A dropped folder can't be read, and would use up the link's space.
  const items = [...event.dataTransfer.items].filter((it) => it.webkitGetAsEntry()?.isFile);
  items.map((it) => it.getAsFile()).forEach(add);
};
addEventListener("beforeunload", (event) => unfinished && event.preventDefault());
