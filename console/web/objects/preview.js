// Shows an object's content. HTML is shown as source, and SVG only as an image, in which no script runs.

import { s3, s3Url } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes } from "../lib/format.js";
import { later } from "../lib/ui.js";

const TEXT_BYTES = 64 << 10;
/** A larger picture is not fetched unasked. */
const IMAGE_BYTES = 64 << 20;

/** For objects that were stored without a useful type. */
const BY_EXTENSION = {
  ...{
    png: "image/png",
    jpg: "image/jpeg",
    jpeg: "image/jpeg",
    gif: "image/gif",
    webp: "image/webp",
    avif: "image/avif",
  },
  ...{ svg: "image/svg+xml", mp4: "video/mp4", m4v: "video/mp4", mov: "video/mp4", webm: "video/webm" },
  ...{ mp3: "audio/mpeg", m4a: "audio/mp4", wav: "audio/wav", ogg: "audio/ogg", flac: "audio/flac" },
};

function none(reason) {
  return h("p.muted.no-preview", reason);
}

export function preview(target, headers) {
  const size = Number(headers.get("content-length"));
  if (size === 0) return none("This object is empty.");
  const served = headers.get("content-type");
  const extension = target.key.split(".").pop().toLowerCase();
  const type = served === "application/octet-stream" && Object.hasOwn(BY_EXTENSION, extension)
    ? BY_EXTENSION[extension]
    : served;
  const src = s3Url({ ...target, "response-content-type": type });
  const onerror = (event) =>
    event.target.replaceWith(none("This browser can't show this format. Download the object to open it."));
  const kind = type.split("/")[0];
  if (kind === "image") {
    return size > IMAGE_BYTES
      ? none("This picture is too large for a preview.")
      : h("img.preview", { src, alt: "Preview", onerror });
  }
  if (kind === "video" || kind === "audio") {
    return h(`${kind}.preview`, { src, controls: true, preload: "metadata", onerror });
  }
  return later(
    async () => (await s3("GET", target, { headers: { range: `bytes=0-${TEXT_BYTES - 1}` } })).arrayBuffer(),
    (start) => {
      const content = decode(new Uint8Array(start));
      if (content === null) return none("There is no preview for this kind of object.");
      return [
        h("pre.preview", { tabindex: 0 }, content),
        size > TEXT_BYTES && h("small.muted", `The first ${bytes(TEXT_BYTES)} of ${bytes(size)}.`),
      ];
    },
  );
}

/** UTF-16 with a byte order mark, or else UTF-8; `null` for binary data. */
function decode(start) {
  const marked = { "255,254": "utf-16le", "254,255": "utf-16be" }[start.subarray(0, 2).join()];
  if (!marked && start.some((byte) => byte < 7)) return null;
  return new TextDecoder(marked ?? "utf-8").decode(start, { stream: true });
}
