// The card of one setting.

import { h } from "../lib/dom.js";
import { card, errorNotice, later } from "../lib/ui.js";

/** `render` returns the card's actions and its content. */
export function setting(title, load, render) {
  const failed = (
    error,
  ) => [null, error.status === 403 ? h("p.muted", "Your key may not see this setting.") : errorNotice(error)];
  return later(() => load().then(render, failed), ([actions, ...content]) => card(title, actions, content));
}
