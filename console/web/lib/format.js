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

const SPAN_UNITS = { d: 86400, h: 3600, m: 60, s: 1 };

/** An exact number of seconds as the command line takes it, such as `90m`; empty for none. */
export function span(seconds) {
  if (!seconds) return "";
  const [unit, length] = Object.entries(SPAN_UNITS).find(([, length]) => seconds % length === 0);
  return `${seconds / length}${unit}`;
}

/** Reads `30d`, `12 hours` or `15 min`. `1M` is refused, because it could mean a month. */
export function parseSpan(text) {
  const match = /^([1-9]\d*)\s*(d|days?|h|hours?|m|min|minutes?|s|seconds?)$/.exec(text.trim());
  if (!match) throw new Error(`“${text}” is not a duration. Write it like 30s, 15m, 12h or 7d.`);
  return match[1] * SPAN_UNITS[match[2][0]];
}

const EXACT_DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "long" });
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

/** Takes milliseconds since 1970 or a date as text. */
export function date(when) {
  return DATE.format(new Date(when));
}

/** With seconds and the time zone. */
export function exactDate(when) {
  return EXACT_DATE.format(new Date(when));
}

/** The day in UTC, as `2027-01-31`. */
export function day(when) {
  return new Date(when).toISOString().slice(0, 10);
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

/** The server's sentences on the loss of drives that the store survives. */
export function promiseText({ layout, sentences }) {
  return `${layout}: ${sentences.join(" ")}`;
}
