// The parts that all pages are made of.

import { may, session } from "./api.js";
import { fill, h, icon, name, patch } from "./dom.js";
import { bytes, duration, number } from "./format.js";
import { href } from "./router.js";

/** `look` is `primary`, `danger` or `quiet`. A `label` names a button that has only an icon, or too short a text. */
export function button(text, onclick, { look = "plain", symbol, label } = {}) {
  const attributes = { type: "button", onclick, "aria-label": label, title: !text && label };
  return h(`button.button.${look}`, attributes, symbol && icon(symbol), text);
}

export function header(title, description, ...actions) {
  return h(
    "header.page-header",
    h("div", h("h1", { tabindex: -1 }, title), description && h("p.muted", description)),
    h("div.actions", actions),
  );
}

export function card(title, actions, ...content) {
  return h(
    "section.card",
    { "aria-label": title },
    h("div.card-header", h("h2", title), h("div.actions", actions)),
    content,
  );
}

export function tile(title, value, ...details) {
  return h("section.card.tile", { "aria-label": title }, h("h2.muted", title), h("p.figure", value), details);
}

/** `tone` is `good`, `info`, `warning`, `critical` or `neutral`. */
export function badge(text, tone = "neutral") {
  return h(`span.badge.${tone}`, text);
}

export function notice(tone, title, ...details) {
  const role = tone === "critical" ? "alert" : null;
  return h(
    `div.notice.${tone}`,
    { role },
    icon(tone),
    h("div", h("strong", title), details.filter(Boolean).map((it) => h("div", it))),
  );
}

export function empty(symbol, title, text, ...actions) {
  return h("div.empty", icon(symbol), h("h2", title), h("p.muted", text), h("div.actions", actions));
}

/** Each column is `[title, cell(row), class]`. The class `wide` hides it on a phone, and `number` aligns it right. */
export function table(columns, rows) {
  const head = columns.map(([title, , look]) =>
    h("th", { class: look, scope: "col" }, title || h("span.unseen", "Actions"))
  );
  const body = rows.map((row) => h("tr", columns.map(([, cell, look]) => h("td", { class: look }, [cell(row)]))));
  return h("div.table", h("table", h("thead", h("tr", head)), h("tbody", body)));
}

/** Pairs of a term and its value. Pairs without a value are left out. */
export function facts(...pairs) {
  const present = pairs.filter(([, value]) => value || value === 0);
  return h("dl.facts", present.map(([term, value]) => [h("dt", term), h("dd", [value])]));
}

/** Links to the first and the next page. `next` has the parameters of the next one, or is falsy. */
export function pager(page, params, next) {
  const { after, ...first } = params;
  if (!after && !next) return null;
  return h(
    "nav.pager",
    { "aria-label": "Pages" },
    after && h("a.button", { href: href(page, first) }, "First page"),
    next && h("a.button", { href: href(page, { ...first, ...next }) }, "Next page"),
  );
}

export function search(label, value, onsearch) {
  const input = h("input", { type: "search", value, placeholder: label, "aria-label": label, spellcheck: "false" });
  const onsubmit = (event) => {
    event.preventDefault();
    onsearch(input.value);
  };
  return h("form.search", { role: "search", onsubmit }, input);
}

export function bar(share, label, tone = "good") {
  const percent = Math.round(Math.min(1, share || 0) * 100);
  return h(
    `div.bar.${tone}`,
    { role: "progressbar", "aria-label": label, "aria-valuenow": percent },
    h("div", { style: `width: ${percent}%` }),
  );
}

/** Shows a progress of the admin API. */
export function progress({ done, total, unit, eta_seconds }) {
  const amount = unit === "bytes" ? `${bytes(done)} of ${bytes(total)}` : `${number(done)} of ${number(total)} ${unit}`;
  const left = eta_seconds ? `, ${duration(eta_seconds)} left` : "";
  return h("div.progress", bar(done / total, "Progress"), h("small.muted", amount + left));
}

/** A message of the server, in which backticks enclose commands. */
export function prose(text) {
  const sentence = text.charAt(0).toUpperCase() + text.slice(1);
  return sentence.split("`").map((part, index) => index % 2 ? h("code", part) : part);
}

export function toast(message) {
  const node = h("div.toast", message);
  document.querySelector(".toasts").append(node);
  setTimeout(() => node.remove(), 6000);
}

/** Text with a button that copies it. */
export function copyable(text, label) {
  async function copy({ currentTarget }) {
    getSelection().selectAllChildren(currentTarget.previousSibling);
    // Pages that are not served over HTTPS have no clipboard API.
    if (navigator.clipboard) await navigator.clipboard.writeText(text);
    else document.execCommand("copy");
    toast("Copied");
  }
  return h(
    "div.copyable",
    h("code", { dir: "ltr" }, text),
    button("", copy, { look: "quiet", symbol: "copy", label: `Copy ${label}` }),
  );
}

export function command(text) {
  return h("div.command", h("small.muted", "From the command line"), copyable(text, "the command"));
}

/** Folded commands for actions that have no dialog: `{ "Download": "aws …" }`. */
export function commands(all) {
  const rows = Object.entries(all).map(([title, text]) =>
    h("div.command", h("small.muted", title), copyable(text, "the command"))
  );
  return h("details.commands", h("summary", "From the command line"), rows);
}

export function errorNotice(error) {
  if (error.status !== 403 || !session.arn || error.message.includes("object lock")) {
    return notice("critical", prose(error.message), error.requestId && `Request ${error.requestId}`);
  }
  const { bucket, key, prefix } = error.resource ?? {};
  const question = {
    principal: `key:${session.access_key}`,
    bucket,
    key: key ?? prefix,
    action: key ? "GetObject" : "ListObjectsV2",
  };
  return notice(
    "warning",
    "Your key is not allowed to do this",
    prose(error.message),
    bucket && may("ExplainAccess")
      ? h("a", { href: href("explain", question) }, "Why was this denied?")
      : error.requestId && `An administrator finds the reason in the log, under request ${error.requestId}.`,
  );
}

/** A box that shows `render(await load())`, or why that failed. */
export function later(load, render) {
  const box = h("div.stack", { "aria-busy": "true" }, h("p.muted", "Loading…"));
  load().then(render).catch(errorNotice).then((content) => fill(box, content).removeAttribute("aria-busy"));
  return box;
}

/**
 * Like `later`, and loads again every few seconds while the box is on a visible page. If that fails, the old content is
 * removed: it may say that all is well. The box's `redraw()` renders the last data again.
 */
export function live(seconds, load, render) {
  const box = h("div.stack", { "aria-busy": "true" }, h("p.muted", "Loading…"));
  let [timer, isLoading] = [null, false];
  async function refresh() {
    clearTimeout(timer);
    if (isLoading) return;
    isLoading = true;
    const overdue = setTimeout(
      () => patch(box, notice("warning", "The server is not responding. Still waiting…")),
      15000,
    );
    try {
      const data = await load();
      box.redraw = () => patch(box, render(data));
      box.redraw();
    } catch (error) {
      patch(box, errorNotice(error));
    }
    clearTimeout(overdue);
    box.removeAttribute("aria-busy");
    isLoading = false;
    timer = setTimeout(tick, seconds * 1000);
  }
  function tick() {
    if (!box.isConnected) document.removeEventListener("visibilitychange", tick);
    else if (!document.hidden) refresh();
  }
  document.addEventListener("visibilitychange", tick);
  refresh();
  return Object.assign(box, { refresh });
}

export function objectLink({ bucket, key, version_id }) {
  return h("a", { href: href("object", { bucket, key, version: version_id }) }, name(`${bucket}/${key}`));
}
