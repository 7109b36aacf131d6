// Layouts and commit modes of storage policies, as the admin API writes them and as people read them.

import { count } from "../lib/format.js";

/** Reads `4+2`, `4+2/BLOCK_LEN` or `copies:3`. */
export function parseLayout(layout) {
  const [, copies, data, parity, blockLen] = /^copies:(\d+)$|^(\d+)\+(\d+)(?:\/(\d+))?$/.exec(layout);
  return { copies, data, parity, blockLen };
}

export function layoutText(layout) {
  const { copies, data, parity } = parseLayout(layout);
  return copies ? count(Number(copies), "copy", "copies") : `${data}+${parity}`;
}

/** Bytes on the drives for each byte of an object. */
export function overheadOf(layout) {
  const { copies, data, parity } = parseLayout(layout);
  return copies ? Number(copies) : 1 + parity / data;
}

export function times(overhead) {
  return `${Number(overhead.toFixed(2))}×`;
}

/** When a write is acknowledged. */
export function commitText(commit) {
  if (commit === "async") return "its own region has it";
  if (commit === "sync") return "all these regions have it";
  return `${count(Number(commit.split(":")[1]), "more region has", "more regions have")} it`;
}
