// Signs in, builds the frame, and shows the page that the address names.

import { api, may, OWN_PAGE, session, startSession } from "./lib/api.js";
import { fill, h, icon } from "./lib/dom.js";
import { cancelQuestions, reporting } from "./lib/dialog.js";
import { currentRoute, href } from "./lib/router.js";
import { button, empty, errorNotice } from "./lib/ui.js";
import { accessPage, holderPage, sessionsPage } from "./access/users.js";
import { explainPage } from "./access/explain.js";
import { personalKeysPage } from "./access/personal_keys.js";
import { diffPage } from "./history/diff.js";
import { historyPage } from "./history/page.js";
import { pastFolderPage, pastObjectPage } from "./history/past.js";
import { splitAlias } from "./history/points.js";
import { browsePage } from "./objects/browse.js";
import { bucketsPage } from "./objects/buckets.js";
import { objectPage } from "./objects/object.js";
import { ownerPage } from "./objects/owner.js";
import { sharesPage } from "./objects/shares.js";
import { tray } from "./objects/tray.js";
import { linksPage } from "./operations/links.js";
import { overviewPage } from "./operations/overview.js";
import { replicationPage } from "./operations/replication.js";
import { topologyPage } from "./operations/topology.js";
import { workPage } from "./operations/work.js";
import { settingsPage } from "./settings/page.js";
import { signIn } from "./sign_in.js";
import { storagePage } from "./storage/page.js";
import { mayReadUsage, usagePage } from "./usage/page.js";

/** An address with `at`, or with an alias as its bucket, gets the read-only page. */
function byTime(present, past) {
  return (params) => splitAlias(params).at ? past(splitAlias(params)) : present(params);
}

/** The first of a section's pages is its link. A section needs one of its admin actions, if it has any, `or` a test. */
const SECTIONS = [
  { title: "Overview", symbol: "overview", needs: ["GetStatus"], pages: { overview: overviewPage } },
  {
    title: "Buckets",
    symbol: "bucket",
    pages: {
      buckets: bucketsPage,
      bucket: ownerPage,
      browse: byTime(browsePage, pastFolderPage),
      object: byTime(objectPage, pastObjectPage),
      settings: settingsPage,
      history: historyPage,
      diff: diffPage,
    },
  },
  { title: "Share links", symbol: "link", pages: { shares: sharesPage } },
  { title: "My keys", symbol: "lock", needs: [], or: () => session.is_temporary, pages: { keys: personalKeysPage } },
  { title: "Usage", symbol: "chart", needs: ["GetSpace"], or: mayReadUsage, pages: { usage: usagePage } },
  { title: "Storage policies", symbol: "layers", needs: ["ListStoragePolicies"], pages: { storage: storagePage } },
  { title: "Topology", symbol: "topology", needs: ["GetTopology"], pages: { topology: topologyPage } },
  { title: "Replication", symbol: "replication", needs: ["GetReplication"], pages: { replication: replicationPage } },
  { title: "Imports and links", symbol: "download", needs: ["GetLinkStatus"], pages: { links: linksPage } },
  { title: "Background work", symbol: "work", needs: ["ListWorkers"], pages: { work: workPage } },
  {
    title: "Users and rights",
    symbol: "users",
    needs: ["ListIamEntities"],
    pages: { access: accessPage, holder: holderPage, sessions: sessionsPage, explain: explainPage },
  },
];

const main = h("main", { tabindex: -1 });
const links = h("nav.sections", { "aria-label": "Sections" });
let visits = 0;

async function show() {
  const visit = ++visits;
  const allowed = SECTIONS.filter((it) => (it.needs?.some(may) ?? true) || it.or?.());
  const start = (section) => Object.keys(section.pages)[0];
  const route = currentRoute();
  const page = route.page || start(allowed[0]);
  const section = SECTIONS.find((it) => Object.hasOwn(it.pages, page));
  fill(
    links,
    allowed.map((it) =>
      h("a", { href: href(start(it)), "aria-current": it === section && "page" }, icon(it.symbol), it.title)
    ),
  );
  document.title = `${section?.title ?? "Not found"} · Holdfast`;
  main.setAttribute("aria-busy", "true");
  let content;
  try {
    content = section
      ? await section.pages[page](route.params)
      : empty("info", "There is no such page", "Choose a section from the menu.");
  } catch (error) {
    content = errorNotice(error);
  }
  if (visit !== visits) return;
  fill(main, content).removeAttribute("aria-busy");
  links.querySelector("[aria-current]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
  if (!document.querySelector("dialog")) main.querySelector("h1")?.focus({ preventScroll: true });
}

async function signOut() {
  // It ends the browser's session even if another tab has signed in with another key.
  delete OWN_PAGE["x-holdfast-key"];
  await api("DELETE", "session");
  location.replace(location.pathname + location.search);
}

function frame() {
  const who = h("div.who", h("strong", session.user ?? "root"), h("small.muted", `Account ${session.account}`));
  return [
    h("button.button.skip", { onclick: () => main.focus() }, "Skip to the content"),
    h(
      "aside.sidebar",
      h("a.brand", { href: "#/" }, h("img", { src: "icon.svg", alt: "" }), "Holdfast"),
      links,
      tray(),
      h("div.account", who, button("Sign out", reporting(signOut), { look: "quiet" })),
    ),
    main,
    h("div.toasts", { role: "status" }),
  ];
}

startSession(await signIn());
fill(document.body, frame());
addEventListener("signed-out", () => location.reload());
addEventListener("hashchange", (event) => {
  if (currentRoute().page === "sign-in") return location.reload();
  if (event.isTrusted) {
    // After the browser's Back button, a dialog would seem to act on the new page's bucket or past state.
    cancelQuestions();
    scrollTo(0, 0);
  }
  show();
});
show();
