// Addresses of pages. They are in the fragment, so the server and its proxies see only one page.

import { withQuery } from "./api.js";

export function href(page, query) {
  return withQuery(`#/${page}`, query);
}

/** Shows a page, and loads it again if it is the current one. */
export function go(page, query) {
  const target = href(page, query);
  if (location.hash === target) reload();
  else location.hash = target;
}

export function reload() {
  dispatchEvent(new Event("hashchange"));
}

export function currentRoute() {
  const [, page = "", query = ""] = /^#\/([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { page, params: Object.fromEntries(new URLSearchParams(query)) };
}
