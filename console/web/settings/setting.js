// The parts that all settings share.

import { h } from "../lib/dom.js";
import { card, errorNotice, later } from "../lib/ui.js";

export const PREFIX = {
  name: "prefix",
  label: "Prefix",
  hint: "The plain start of the keys, such as logs/, without * or a leading slash. Empty means the whole bucket.",
};

/** `render` returns the card's actions and its content. */
export function setting(title, load, render) {
  const failed = (
    error,
  ) => [null, error.status === 403 ? h("p.muted", "Your key may not see this setting.") : errorNotice(error)];
  return later(() => load().then(render, failed), ([actions, ...content]) => card(title, actions, content));
}
