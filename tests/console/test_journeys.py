"""What users come to do: on `serve`, and through two gateways behind a proxy with a path prefix."""

import hashlib
import json
import random
import re
import shutil

import pytest
from lab import fetch
from playwright.sync_api import expect

pytestmark = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)

# Notes the numbers of the parts that the page sends, and lets those after `last` hang. Playwright's routes would copy
# every body to this process.
WATCH_PARTS = """last => {
    const { open, send } = XMLHttpRequest.prototype;
    window.parts = [];
    XMLHttpRequest.prototype.open = function (method, url) {
        parts.push(this.part = Number(/partNumber=([0-9]+)/.exec(url)[1]));
        open.call(this, method, url);
    };
    XMLHttpRequest.prototype.send = function (body) {
        if (this.part <= last) send.call(this, body);
    };
}"""


def test_from_the_first_start_to_a_link_that_anyone_opens_until_it_is_revoked(store, new_tab, tmp_path):
    tab, stranger = new_tab(), new_tab()
    if link := getattr(store, "sign_in_link", None):
        tab.page.goto(link)
        expect(tab.main).to_contain_text("Buckets")
        assert "token" not in tab.page.url
        stranger.page.goto(link)
        expect(stranger.main).to_contain_text("already used or has expired")
    else:
        tab.sign_in().open("buckets")
    tab.click("Create bucket")
    tab.confirm({"Name": "first"})
    (tmp_path / "hello you.txt").write_text("Hello, world")
    tab.choose("Upload files", tmp_path / "hello you.txt")
    tab.click("Share hello you.txt")
    tab.confirm({"Valid for": "1 hour"})
    expect(tab.dialog).to_contain_text(re.compile(r"\(in (5\d|60) min\)"))
    url = tab.dialog.locator(".copyable code").text_content()
    assert url.startswith(f"{store.s3_url}/first/hello%20you.txt?")
    tab.click("Done")
    tab.click("Sign out")
    expect(tab.main).to_contain_text("Sign in to Holdfast")

    stranger.page.goto(url)
    expect(stranger.page.locator("body")).to_have_text("Hello, world")
    assert [fetch(url)[0] for _ in "ab"] == [200, 200]
    assert fetch(re.sub(r"&x-holdfast-share=\w+", "", url))[0] == 403

    tab.sign_in()
    tab.click("Show link", tab.page.get_by_role("row", name="hello you.txt"))
    expect(tab.dialog.locator(".copyable code")).to_have_text(url)
    tab.click("Done")
    tab.click("Revoke", tab.page.get_by_role("row", name="hello you.txt"))
    tab.confirm()
    for _ in "ab":
        status, _, body = fetch(url)
        assert status == 403 and b"revoked" in body


def test_an_upload_of_200_mb_survives_a_reload(store, tab, bucket, tmp_path):
    block = random.Random(1).randbytes(1_000_000)
    content = bytearray(b"".join(number.to_bytes(4) + block[4:] for number in range(200)))
    file = tmp_path / "film.bin"
    file.write_bytes(content)
    tab.open("browse", bucket=bucket)
    tab.page.evaluate(WATCH_PARTS, 20)
    tab.choose("Upload files", file)
    tab.page.wait_for_function("() => parts.includes(23)")
    expect(tab.tray).to_contain_text("160 MiB of 191 MiB")
    tab.page.once("dialog", lambda warning: warning.accept())
    tab.page.reload()
    expect(tab.tray).to_contain_text("was interrupted")
    assert store.keys(bucket) == []

    # The file has changed meanwhile, in its second part.
    content[9 << 20] ^= 1
    file.write_bytes(content)
    tab.page.evaluate(WATCH_PARTS, 24)
    tab.choose("Resume", file)
    expect(tab.tray).to_have_text("Uploaded 1 file")
    assert sorted(set(tab.page.evaluate("parts"))) == [2, 21, 22, 23, 24]
    assert hashlib.sha256(store.read(bucket, "film.bin")).digest() == hashlib.sha256(content).digest()
    assert "Uploads" not in store.s3.list_multipart_uploads(Bucket=bucket)
    store.s3.delete_object(Bucket=bucket, Key="film.bin")


def test_a_narrow_user_sees_and_does_only_what_is_theirs(store, new_tab, bucket):
    store.s3.create_bucket(Bucket=f"{bucket}-other")
    for place, key in [(bucket, "ann/own.txt"), (bucket, "bob/secret.txt"), (f"{bucket}-other", "secret.txt")]:
        store.s3.put_object(Bucket=place, Key=key, Body=b"text")
    key = store.new_user(
        "ann", ("s3:ListBucket", f"arn:aws:s3:::{bucket}", {"StringLike": {"s3:prefix": "${aws:username}/*"}}),
        ("s3:GetObject", f"arn:aws:s3:::{bucket}/${{aws:username}}/*"))
    tab = new_tab().sign_in(key)
    expect(tab.page.get_by_label("Sections").get_by_role("link")).to_have_text(["Buckets", "Share links"])
    tab.open("buckets")
    expect(tab.main.locator("tbody tr")).to_have_text([f"{bucket}/ann/"])
    tab.main.get_by_role("link").click()
    tab.click("Delete own.txt")
    tab.click("Delete", tab.dialog)
    expect(tab.dialog).to_contain_text("Your key is not allowed to do this")
    tab.click("Cancel")
    for page, query in [("browse", {"bucket": f"{bucket}-other"}), ("overview", {}), ("topology", {}), ("access", {})]:
        tab.open(page, **query)
        expect(tab.main).to_contain_text("Your key is not allowed to do this")
    for method, path, body in [
        ("GET", f"s3?bucket={bucket}&key=bob/secret.txt", None),
        ("GET", f"archive?bucket={bucket}&prefix=bob/", None),
        ("POST", "shares", {"bucket": bucket, "key": "bob/secret.txt", "seconds": 60}),
        ("POST", "jobs", {"bucket": bucket, "prefix": "bob/"}),
        ("POST", "admin/v1/keys", {"description": "mine"}),
        ("GET", "admin/v1/traffic", None),
    ]:
        assert tab.api(method, path, body)[0] == 403, path

    link = json.loads(tab.api("POST", "shares", {"bucket": bucket, "key": "ann/own.txt", "seconds": 60})[1])
    assert fetch(link["url"])[2] == b"text"
    store.client("iam").update_access_key(UserName="ann", AccessKeyId=key[0], Status="Inactive")
    assert fetch(link["url"])[0] == 403
    tab.page.get_by_role("link", name="Buckets").first.click()
    expect(tab.main).to_contain_text("Sign in to Holdfast")


def test_a_drive_dies_is_seen_and_replaced_until_redundancy_is_back(store, tab, bucket):
    content = random.Random(2).randbytes(2 << 20)
    store.s3.put_object(Bucket=bucket, Key="film", Body=content)
    tab.open("topology")
    expect(tab.main).to_contain_text("Full redundancy")
    doomed, spare = store.doomed_drive()
    shutil.rmtree(doomed.rename(doomed.with_name("dead")))

    tab.open("overview")
    expect(tab.region("Findings")).to_contain_text(str(doomed.name))
    expect(tab.region("Findings")).to_contain_text("Next step")
    expect(tab.region("Health")).not_to_contain_text("Healthy")
    tab.page.get_by_role("link", name="Show in the topology").first.click()
    expect(tab.main).to_contain_text("Reduced redundancy")
    tab.main.locator(".drive.critical").click()
    expect(tab.region("If it is lost")).to_contain_text("No object would be lost")
    tab.click("Replace")
    tab.confirm({"Empty folder": str(spare), "Allow a disk that is shared": True})
    tab.click("Done")

    expect(tab.main).to_contain_text("Full redundancy")
    expect(tab.main.locator(".unit-title .badge")).to_have_count(0)
    expect(tab.main.locator(".drive.neutral")).to_contain_text("empty")
    status = json.loads(store.admin("status --json"))
    assert (status["at_risk"]["at_risk"], status["debts"]) == (0, 0)
    tab.click("Remove")
    tab.confirm()
    expect(tab.main.locator(".drive:not(.good)")).to_have_count(0)
    assert store.read(bucket, "film") == content
