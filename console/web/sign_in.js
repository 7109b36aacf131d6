// The sign-in page. The secret is sent once and kept nowhere.

import { api } from "./lib/api.js";
import { field, valuesOf } from "./lib/dialog.js";
import { fill, h } from "./lib/dom.js";
import { currentRoute } from "./lib/router.js";
import { errorNotice } from "./lib/ui.js";

/** Resolves with the session: that of a one-time link, the existing one, or one that the user starts. */
export async function signIn() {
  const { page, params } = currentRoute();
  try {
    if (page !== "sign-in") return await api("GET", "session");
    history.replaceState(null, "", "#/buckets");
    return await api("POST", "session", { body: { token: params.token ?? "" } });
  } catch (error) {
    return askForKey((page === "sign-in" || error.status !== 401) && error);
  }
}

function askForKey(firstError) {
  return new Promise((resolve) => {
    const problem = h("div", firstError && errorNotice(firstError));
    const onsubmit = (event) => {
      event.preventDefault();
      fill(problem);
      api("POST", "session", { body: valuesOf(form) }).then(resolve, (error) => fill(problem, errorNotice(error)));
    };
    const isLocal = /^(localhost|127\.|\[::1\])/.test(location.hostname);
    const form = h(
      "form.card.stack",
      { onsubmit },
      h("h1.brand", h("img", { src: "icon.svg", alt: "" }), "Sign in to Holdfast"),
      field({ name: "access_key", label: "Access key", required: true, autocomplete: "username" }),
      field({
        name: "secret_key",
        label: "Secret key",
        required: true,
        type: "password",
        autocomplete: "current-password",
      }),
      problem,
      h("button.button.primary", "Sign in"),
      location.protocol === "http:" && !isLocal &&
        h("small.warning", "This page does not use HTTPS, so your key is sent unencrypted."),
      h("small.muted", "A new store keeps its first key in ", h("code", "root-key.env"), " in its data folder."),
    );
    fill(document.body, h("main.sign-in", form));
    form.elements.access_key.focus();
  });
}
