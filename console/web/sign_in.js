// The sign-in page. The secret is sent once and kept nowhere.

import { api, withQuery } from "./lib/api.js";
import { field, valuesOf } from "./lib/dialog.js";
import { fill, h } from "./lib/dom.js";
import { currentRoute } from "./lib/router.js";
import { button, errorNotice } from "./lib/ui.js";

/** The name of a sign-in through a provider in `sessionStorage`, while the browser is at the provider. */
const PENDING = "holdfast-sign-in";

/** The id of the provider in an account's own sign-in address. That address is also the provider's redirect URI. */
const ownProvider = new URLSearchParams(location.search).get("provider");
const address = location.origin + withQuery(location.pathname, { provider: ownProvider });

/** Stands for a directory in the list of providers. */
const DIRECTORY = "ldap://";

const isUnencrypted = location.protocol === "http:" && !/^(localhost|127\.|\[::1\])/.test(location.hostname);

/** Resolves with the session: that of a provider or a one-time link, the existing one, or one that the user starts. */
export async function signIn() {
  const { page, params } = currentRoute();
  const returned = new URLSearchParams(location.search);
  if (returned.has("code") || returned.has("error")) return finishAtProvider(returned).catch(askForKey);
  try {
    if (page !== "sign-in") return await api("GET", "session");
    history.replaceState(null, "", "#/buckets");
    return await api("POST", "session", { body: { token: params.token ?? "" } });
  } catch (error) {
    return askForKey((page === "sign-in" || error.status !== 401) && error);
  }
}

async function goToProvider(name) {
  const body = { provider: ownProvider ?? name, redirect_uri: address };
  const { url, state, verifier } = await api("POST", "providers", { body });
  sessionStorage.setItem(PENDING, JSON.stringify({ state, page: location.hash, name, verifier, ...body }));
  location.assign(url);
}

/** The state proves that this tab began the sign-in. Otherwise a link could sign the user in as someone else. */
async function finishAtProvider(returned) {
  const { state, page = "", name, ...body } = JSON.parse(sessionStorage.getItem(PENDING)) ?? {};
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, "", address + page);
  if (state && returned.has("error")) {
    throw new Error(`The provider refused the sign-in: ${returned.get("error_description") ?? returned.get("error")}`);
  }
  if (state !== returned.get("state")) throw new Error("This sign-in was not started in this tab. Start again.");
  // An account's provider could pass the browser on to another provider, and would then be sent that one's code.
  const issuer = returned.get("iss")?.replace(/^\w+:\/\/|\/+$/g, "").toLowerCase();
  if (body.redirect_uri !== address || ownProvider && issuer && issuer !== name.toLowerCase()) {
    throw new Error("The response came from another provider than the one that you chose. Start again.");
  }
  return await api("POST", "session", { body: { ...body, code: returned.get("code") } });
}

/** The form for a directory's name and password. Without HTTPS it does not ask for them. */
function passwordForm(submit) {
  if (isUnencrypted) return h("small.warning", "To sign in with your company password, open this page with HTTPS.");
  const onsubmit = (event) => {
    const { name, password } = valuesOf(event.target);
    submit(event, { name: ownProvider ? `${ownProvider}/${name.trim()}` : name, password });
  };
  return h(
    "form.stack",
    { onsubmit },
    field({ name: "name", label: "Name", required: true, autocomplete: "username" }),
    field({ name: "password", label: "Password", required: true, type: "password", autocomplete: "current-password" }),
    h("button.button.primary", "Sign in with your password"),
  );
}

/** A button for each provider, and a form for a directory. If they fail to load, keys still work. */
function providerChoices(submit, onerror) {
  const box = h("div.stack", { hidden: true });
  const offer = (provider) =>
    provider === DIRECTORY
      ? passwordForm(submit)
      : button(`Sign in with ${provider}`, () => goToProvider(provider).catch(onerror));
  api("GET", "providers", { query: { id: ownProvider } }).then((all) => {
    fill(box, all.map(offer), h("small.muted", "Or use an access key:")).hidden = all.length === 0;
  }, (error) => ownProvider && onerror(error)).then(() => {
    if (document.activeElement === document.body) document.querySelector(".sign-in input")?.focus();
  });
  return box;
}

function askForKey(firstError) {
  return new Promise((resolve) => {
    const problem = h("div", firstError && errorNotice(firstError));
    const onerror = (error) => fill(problem, errorNotice(error));
    const submit = (event, body) => {
      event.preventDefault();
      fill(problem);
      api("POST", "session", { body }).then(resolve, onerror);
    };
    const form = h(
      "form.stack",
      { onsubmit: (event) => submit(event, valuesOf(form)) },
      field({ name: "access_key", label: "Access key", required: true, autocomplete: "username" }),
      field({
        name: "secret_key",
        label: "Secret key",
        required: true,
        type: "password",
        autocomplete: "current-password",
      }),
      h("button.button.primary", "Sign in"),
      isUnencrypted &&
        h("small.warning", "This page does not use HTTPS, so your key is sent unencrypted."),
      h("small.muted", "A new store keeps its first key in ", h("code", "root-key.env"), " in its data folder."),
    );
    const title = h("h1.brand", h("img", { src: "icon.svg", alt: "" }), "Sign in to Holdfast");
    fill(document.body, h("main.sign-in", h("div.card.stack", title, problem, providerChoices(submit, onerror), form)));
  });
}
