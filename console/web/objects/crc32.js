// The CRC-32 of a file, which browsers don't provide. It takes four bytes in each step ("slicing by four").

const CHUNK_BYTES = 4 << 20;

const TABLE = new Int32Array(1024);
for (let index = 0; index < TABLE.length; index++) {
  let crc = index < 256 ? index : TABLE[index - 256];
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? 0xEDB88320 ^ (crc >>> 1) : crc >>> 1;
  TABLE[index] = crc;
}

function update(crc, data, table) {
  let at = 0;
  for (const end = data.byteLength - 4; at <= end; at += 4) {
    crc ^= data.getInt32(at, true);
    crc = table[768 + (crc & 255)] ^ table[512 + ((crc >>> 8) & 255)] ^ table[256 + ((crc >>> 16) & 255)] ^
      table[crc >>> 24];
  }
  for (; at < data.byteLength; at++) crc = table[(crc ^ data.getUint8(at)) & 255] ^ (crc >>> 8);
  return crc;
}

/** In Base64, as S3's checksum headers have it. */
export async function crc32(blob) {
  let crc = -1;
  for (let start = 0; start < blob.size; start += CHUNK_BYTES) {
    crc = update(crc, new DataView(await blob.slice(start, start + CHUNK_BYTES).arrayBuffer()), TABLE);
  }
  return btoa(String.fromCharCode(...[24, 16, 8, 0].map((shift) => (~crc >>> shift) & 255)));
}
