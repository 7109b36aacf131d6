// Numbers, sizes and times as people read them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

export function bytes(count) {
  const power = count < 1024 ? 0 : Math.floor(Math.log2(count) / 10);
  const value = count / 1024 ** power;
  return `${value.toFixed(power === 0 || value >= 100 ? 0 : 1)} ${UNITS[power]}`;
}

/** Reads `500 GiB`, `1.5TB` or `1048576`. */
export function parseBytes(text) {
  const match = /^(\d+(?:\.\d+)?)\s*(?:([kmgtp])(i?))?b?$/i.exec(text.trim());
  if (!match) throw new Error(`“${text}” is not a size. Write it like 500 GiB or 2 TB.`);
  const power = match[2] ? "kmgtp".indexOf(match[2].toLowerCase()) + 1 : 0;
  return Math.round(match[1] * (match[3] ? 1024 : 1000) ** power);
}

export function number(value) {
  return value.toLocaleString("en", { maximumFractionDigits: value < 1 ? 2 : value < 100 ? 1 : 0 });
}

export function count(value, one, many = `${one}s`) {
  return `${number(value)} ${value === 1 ? one : many}`;
}

export function duration(seconds) {
  if (seconds < 90) return `${Math.max(0, Math.round(seconds))} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return seconds < 63e6 ? count(Math.round(seconds / 86400), "day") : count(Math.round(seconds / 31.5e6), "year");
}

const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

/** Takes milliseconds since 1970 or a date as text. */
export function date(when) {
  return DATE.format(new Date(when));
}

export function clock(when) {
  return CLOCK.format(new Date(when));
}

/** The last segment of a key or a folder. */
export function baseName(key) {
  return key.replace(/\/$/, "").split("/").pop();
}

/** The folder that holds a key or a folder, with its final slash. */
export function parentOf(key) {
  return key.slice(0, key.replace(/\/$/, "").lastIndexOf("/") + 1);
}
