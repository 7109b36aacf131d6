// The command lines that do what the console does. Every word is quoted for a POSIX shell.

import { session } from "./api.js";

export function quote(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`;
}

/** An object among the words stands for options: `true` is a flag, and an empty value is left out. */
function line(words) {
  const expand = (word) => typeof word === "object" ? Object.entries(word).flatMap(option) : [String(word)];
  return words.flatMap(expand).map(quote).join(" ");
}

function option([name, value]) {
  if (value === true) return [`--${name}`];
  if (!value && value !== 0) return [];
  const text = typeof value === "object" ? JSON.stringify(value) : String(value);
  return text.startsWith("-") && text !== "-" ? [`--${name}=${text}`] : [`--${name}`, text];
}

function region() {
  return session.region !== "us-east-1" && session.region;
}

export function aws(...words) {
  return line(["aws", { "endpoint-url": session.s3_url, region: region() }, ...words]);
}

/** Behind a proxy's path prefix the console does not know where the admin API is. */
export function holdfast(...words) {
  const endpoint = location.pathname === "/console/" && location.origin;
  return line(["holdfast", "admin", { endpoint, region: region() }, ...words]);
}

export function holdfastPin(...words) {
  return line(["holdfast", "pin", { endpoint: session.s3_url }, ...words]);
}

export function holdfastHistory(...words) {
  return line(["holdfast", "history", { endpoint: session.s3_url }, ...words]);
}

export function holdfastShare(...words) {
  return line(["holdfast", "share", { endpoint: session.s3_url }, ...words]);
}

/** Gives a command a document on its standard input. */
export function piped(input, command) {
  return `printf %s ${quote(input)} | ${command}`;
}
