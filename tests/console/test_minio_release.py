"""The release of MinIO's volume."""

import shutil

from lab import ROOT, Serve, wait
from lab.advice import findings
from playwright.sync_api import expect

KMS_KEY = "main:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="


def test_the_dialog_has_the_forecast_and_the_checks_of_the_command(new_tab):
    def files():
        return list(store.folder.glob("old/d*/plain/**/xl.meta"))

    with Serve() as store:
        shutil.copytree(ROOT / "links/minio/samples/2025", store.folder / "old")
        store.shell(f"MINIO_KMS_SECRET_KEY={KMS_KEY} holdfast admin --endpoint {store.admin_url} import start plain "
                    f"--from '{store.folder}/old/d{{1...4}}' --skip-setting lifecycle")
        store.admin("import status --watch")
        before = files()
        store.shell("mv data/drives/02 gone")
        tab = new_tab(store).sign_in()
        tab.open("links")
        tab.click("Release plain")
        for text in ["The release can't start", "drives/02 is offline", "the setting lifecycle was skipped", "locked has objects and no import"]:
            expect(tab.dialog).to_contain_text(text)
        tab.dialog.get_by_role("button", name="Release").click()
        expect(tab.dialog).to_contain_text("release did not start")
        assert files() == before
        tab.click("Cancel")

        store.shell("mv gone data/drives/02")
        wait("the drive", lambda: not findings(store, "drive-offline"))
        tab.click("Release plain")
        expect(tab.dialog).to_contain_text("the release needs no space")
        assert "import release plain --yes" in tab.confirm()
        expect(tab.region("Imports").get_by_role("row", name="plain")).to_contain_text("finished")
        assert not files() and store.read("plain", "small") == b"hello"
        tab.page.close()
