// Requests to the console's server, which signs them with the session's key.

import { parseXml, text } from "./xml.js";

/** The fields of `api/session`, once signed in. */
export const session = {};

let clockOffsetMs = 0;

export function startSession(view) {
  Object.assign(session, view);
  const key = [...new TextEncoder().encode(view.access_key)];
  OWN_PAGE["x-holdfast-key"] = key.map((byte) => byte.toString(16).padStart(2, "0")).join("");
  clockOffsetMs = view.now_ms - Date.now();
}

/** The server's time. */
export function now() {
  return Date.now() + clockOffsetMs;
}

/** Whether the user's policies allowed an admin action when the page was loaded. The server decides again. */
export function may(action) {
  return session.admin_actions.includes(`admin:${action}`);
}

export class ApiError extends Error {
  constructor(status, code, message, requestId) {
    super(message);
    Object.assign(this, { status, code, requestId });
  }
}

export const UNREACHABLE = new ApiError(0, "Unreachable", "The server can't be reached. Check your connection.");

const WITHOUT_BODY = { 403: "Access Denied", 404: "It does not exist.", 503: "The store is unavailable." };

/** Reads an error of S3 (XML), of the console or the admin API (JSON), or of a proxy (anything). */
export function errorOf(status, body, requestId) {
  if (status === 401 && session.arn) dispatchEvent(new Event("signed-out"));
  if (body.startsWith('{"error"')) {
    const { code, message, request_id } = JSON.parse(body).error;
    return new ApiError(status, code, message, request_id);
  }
  const root = body.includes("<Error>") ? parseXml(body) : null;
  const message = text(root, "Message") ?? WITHOUT_BODY[status] ?? `The server responded with status ${status}.`;
  return new ApiError(status, text(root, "Code") ?? String(status), message, requestId);
}

/** Headers that tell the server that this page sent the request, and for whom. */
export const OWN_PAGE = { "x-holdfast-console": "1" };

/** Parameters that are `undefined` or `null` are left out. A space is `%20`: the admin API reads `+` as a plus sign. */
export function withQuery(path, query = {}) {
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined && value !== null);
  return pairs.length ? `${path}?${String(new URLSearchParams(pairs)).replaceAll("+", "%20")}` : path;
}

/** A read that a rate limit refuses is repeated up to `retries` times. */
async function send(method, url, { headers, body } = {}, retries = 5) {
  const response = await fetch(url, { method, body, headers: { ...OWN_PAGE, ...headers } }).catch(() => {
    throw UNREACHABLE;
  });
  if (response.ok) return response;
  if (["GET", "HEAD"].includes(method) && response.headers.has("retry-after") && retries > 0) {
    await new Promise((resolve) => setTimeout(resolve, 1000));
    return send(method, url, { headers }, retries - 1);
  }
  throw errorOf(response.status, await response.text(), response.headers.get("x-amz-request-id"));
}

/** A route of the console itself. */
export async function api(method, path, { query, body } = {}) {
  const response = await send(method, withQuery(`api/${path}`, query), { body: JSON.stringify(body) });
  return response.json();
}

export function admin(method, path, options) {
  return api(method, `admin/v1/${path}`, options);
}

/** `query` has `bucket`, perhaps `key`, and S3's own parameters. */
export function s3Url(query) {
  return withQuery("api/s3", query);
}

export async function s3(method, query, options) {
  try {
    return await send(method, s3Url(query), options);
  } catch (error) {
    throw Object.assign(error, error !== UNREACHABLE && { resource: query });
  }
}

/** The root element of the response. A copy or a completion can fail after its status 200. */
export async function s3Xml(method, query, options) {
  const body = await (await s3(method, query, options)).text();
  const root = parseXml(body);
  if (root.localName === "Error") throw errorOf(500, body);
  return root;
}

/** For `catch`: turns the errors with one of these statuses into `null`. */
export function nullOn(...statuses) {
  return (error) => {
    if (statuses.includes(error.status) && error.code !== "NoSuchBucket") return null;
    throw error;
  };
}

export function encodeKey(key) {
  return key.split("/").map(encodeURIComponent).join("/");
}

/** Reads a name of a listing with `encoding-type=url`. */
export function decodeKey(encoded) {
  return encoded === undefined ? undefined : decodeURIComponent(encoded.replaceAll("+", " "));
}
