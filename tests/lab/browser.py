"""A browser tab that fails a test on any script error."""

import json
import os
import re
import shutil
import urllib.parse

from playwright.sync_api import expect

from .host import ROOT, TIMEOUT_MS
from .store import ROOT_KEY

expect.set_options(timeout=TIMEOUT_MS)


def launch(playwright):
    # The resolver rule keeps the browser from reaching anything but this machine.
    arguments = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--no-first-run",
                 "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    return playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell"), args=arguments)


class Tab:
    """A page in a browser of its own. `problems` are its script errors and what its content security policy blocked."""

    def __init__(self, browser, store, **options):
        self.store, self.problems = store, []
        self.context = browser.new_context(locale="en-GB", **options)
        self.context.set_default_timeout(TIMEOUT_MS)
        if os.environ.get("HOLDFAST_TEST_WEB_SOURCES"):
            self.context.route(re.compile(rf"^{re.escape(store.console)}.*\.(js|css)$"), lambda route: route.fulfill(
                path=ROOT / "console/web" / route.request.url.removeprefix(store.console)))
        self.page = self.context.new_page()
        self.page.on("pageerror", lambda error: self.problems.append(error.stack))
        self.page.on("console", lambda it: "Content Security Policy" in it.text and self.problems.append(it.text))
        self.main, self.dialog = self.page.locator("main"), self.page.get_by_role("dialog")
        self.tray = self.region("Transfers")

    def submit_key(self, key):
        self.page.get_by_label("Access key").fill(key[0])
        self.page.get_by_label("Secret key").fill(key[1])
        self.page.keyboard.press("Enter")

    def sign_in(self, key=ROOT_KEY):
        self.page.goto(f"{self.store.console}#/shares")
        self.submit_key(key)
        expect(self.main).to_contain_text("Share links")
        return self

    def sign_in_through(self, provider, provider_id, subject):
        """Uses an account's own sign-in address. `provider` is a `Provider` of tests/identity/issuers.py."""
        self.page.goto(f"{self.store.console}?provider={provider_id}#/shares")
        self.click(f"Sign in with 127.0.0.1:{provider.port}")
        self.page.get_by_placeholder("sub").fill(subject)
        self.click("Authorize")
        expect(self.main).to_contain_text("Share links")
        return self

    def open(self, page, **query):
        """Shows a page, and waits until all its parts have loaded."""
        self.page.evaluate("""hash => {
            document.querySelector("main").replaceChildren();
            history.pushState(null, "", hash);
            dispatchEvent(new Event("hashchange"));
        }""", f"#/{page}?{urllib.parse.urlencode(query)}")
        self.settle()

    def settle(self):
        expect(self.page.locator("[aria-busy]")).to_have_count(0)

    def region(self, name):
        return self.page.get_by_role("region", name=name, exact=True)

    def click(self, name, within=None):
        (within or self.page).get_by_role("button", name=name, exact=True).first.click()

    def fill(self, fields):
        for label, value in fields.items():
            field = self.dialog.get_by_label(label).first
            if isinstance(value, bool):
                field.set_checked(value)
            elif field.evaluate("it => it.tagName") == "SELECT":
                field.select_option(value)
            else:
                field.fill(value)

    def confirm(self, fields=None):
        """Fills in the open dialog and submits it. Returns the command that it showed."""
        self.fill(fields or {})
        form = self.dialog.locator("form").element_handle()
        command = "".join(self.dialog.locator(".command code").all_text_contents())
        self.dialog.locator("form > .actions > button").last.click()
        # A closed dialog is removed a moment later, after its button is enabled again.
        is_refused = "form.closest('dialog').open && !form.querySelector('button:disabled')"
        self.page.wait_for_function(f"form => !form.isConnected || {is_refused}", arg=form)
        assert not form.evaluate("it => it.isConnected"), form.inner_text()
        self.settle()
        return command

    def choose(self, button, files, within=None):
        with self.page.expect_file_chooser() as chooser:
            self.click(button, within)
        chooser.value.set_files(files)

    def download(self, control):
        with self.page.expect_download() as download:
            control.click()
        return download.value

    def api(self, method, path, body=None):
        """The status and the text of a request that one of the console's scripts could make."""
        return tuple(self.page.evaluate("""async ([method, path, body]) => {
            const response = await fetch(`api/${path}`, { method, body, headers: { "x-holdfast-console": "1" } });
            return [response.status, await response.text()];
        }""", [method, path, body and json.dumps(body)]))
