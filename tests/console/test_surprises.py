"""The store changes while a page or a dialog is open. Nothing is destroyed or called safe on outdated grounds."""

import json
import time
import zipfile

from lab import Serve, fetch, wait
from playwright.sync_api import expect

ALLOW = json.dumps({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}})


def test_a_deletion_keeps_what_its_dialog_did_not_count(store, tab, bucket):
    store.s3.put_object(Bucket=bucket, Key="logs/old")
    tab.open("browse", bucket=bucket)
    tab.click("Delete logs/")
    expect(tab.dialog).to_contain_text("1 object")
    # Listings have whole seconds.
    time.sleep(1.1)
    store.s3.put_object(Bucket=bucket, Key="logs/new")
    tab.confirm()
    expect(tab.tray).to_contain_text("Deleted 1 object")
    assert store.keys(bucket) == ["logs/new"]
    tab.click("Dismiss deletion")
    expect(tab.tray).to_be_hidden()


def test_under_a_rate_limit_an_archive_completes_and_a_stopped_deletion_stops(store, tab, bucket, tmp_path):
    for key in ["few/a", *(f"few/a/{it}" for it in range(9)), *(f"many/{it}" for it in range(200))]:
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    tab.open("browse", bucket=bucket)
    tab.click("Delete many/")
    tab.dialog.wait_for()
    store.admin(f"bucket rate-limit {bucket} --requests-per-second 3")
    tab.confirm()
    expect(tab.tray).to_contain_text("of 200 objects")
    tab.click("Stop")
    tab.confirm()
    expect(tab.tray).to_contain_text("Stopped after deleting")

    with zipfile.ZipFile(tab.download(tab.page.get_by_role("button", name="Download few/")).path()) as zipped:
        zipped.extractall(tmp_path)
    assert (tmp_path / "a~").read_bytes() == (tmp_path / "a/8").read_bytes() == b"x"
    store.admin(f"bucket rate-limit {bucket} --none")
    left = store.keys(bucket)
    tab.click("Dismiss deletion")
    expect(tab.tray).to_be_hidden()
    assert len(left) > 10 and store.keys(bucket) == left


def test_the_version_null_is_not_deleted_once_it_is_another_object(store, tab, bucket):
    store.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    store.s3.put_object(Bucket=bucket, Key="a")
    tab.open("object", bucket=bucket, key="a")
    tab.click("Delete")
    expect(tab.dialog).to_contain_text("even if that is an older version")
    tab.confirm()
    tab.open("object", bucket=bucket, key="a")
    store.s3.put_object(Bucket=bucket, Key="a", Body=b"newer")
    tab.click("Delete version null")
    tab.click("Delete for good")
    expect(tab.dialog).to_contain_text("replaced meanwhile")
    assert store.read(bucket, "a") == b"newer"


def test_an_editor_does_not_undo_another_change(store, tab):
    store.shell(f"echo '{ALLOW}' | holdfast admin --endpoint {store.admin_url} iam policy create contested -")
    tab.open("holder", kind="policy", name="contested")
    denial = ALLOW.replace("Allow", "Deny")
    store.shell(f"echo '{denial}' | holdfast admin --endpoint {store.admin_url} iam policy update contested -")
    tab.click("Edit")
    tab.click("Save")
    expect(tab.dialog).to_contain_text("changed meanwhile")
    assert "Deny" in store.admin("iam policy show contested")


def test_a_wider_public_prefix_is_named(store, tab, bucket):
    for prefix in ["a/", "a/secret/"]:
        store.admin(f"bucket publish {bucket} --prefix {prefix}")
    tab.open("settings", bucket=bucket)
    tab.click("Make private", tab.page.get_by_role("row", name="a/secret/"))
    expect(tab.dialog).to_contain_text("These objects stay public")


def test_a_key_that_is_created_again_inherits_no_links_or_jobs(store, new_tab, bucket):
    store.s3.put_object(Bucket=bucket, Key="a")
    old, new = (("REUSEDKEYNAME", secret * 40) for secret in "ab")
    store.admin(f"key create --access-key {old[0]} --secret-key {old[1]}")
    tab = new_tab().sign_in(old)
    link = json.loads(tab.api("POST", "shares", {"bucket": bucket, "key": "a", "seconds": 600})[1])
    assert tab.api("POST", "jobs", {"bucket": bucket, "prefix": "none/"})[0] == 200
    store.admin(f"key delete {old[0]}")
    store.admin(f"key create --access-key {new[0]} --secret-key {new[1]}")
    assert (tab.api("GET", "session")[0], fetch(link["url"])[0]) == (401, 403)
    tab = new_tab().sign_in(new)
    expect(tab.main).to_contain_text("No links")
    assert tab.api("GET", "jobs") == (200, "[]")


def test_a_page_does_not_act_with_the_key_that_another_tab_signed_in_with(store, tab):
    key = store.new_user("frank", ("s3:ListAllMyBuckets", "*"))
    assert tab.api("POST", "session", {"access_key": key[0], "secret_key": key[1]})[0] == 200
    tab.page.get_by_role("link", name="Buckets").first.click()
    expect(tab.page.locator(".who")).to_contain_text("frank")


def test_the_cost_of_a_loss_follows_the_drives(new_tab):
    with Serve() as store:
        store.s3.create_bucket(Bucket="films")
        store.s3.put_object(Bucket="films", Key="film", Body=bytes(1 << 20))
        tab = new_tab(store).sign_in()
        tab.open("topology")
        tab.main.locator(".drive").first.click()
        expect(tab.region("If it is lost")).to_contain_text("No object would be lost")
        for name in ["05", "06"]:
            (store.folder / "data/drives" / name).rename(store.folder / name)
        expect(tab.region("If it is lost")).to_contain_text("1 object would be lost")
        store.processes[-1].kill()
        expect(tab.main).to_contain_text("can't be reached")
        expect(tab.main.locator(".notice.good, .loss")).to_have_count(0)


def test_a_deletion_outlasts_the_tightest_rate_limit_and_counts_each_object_once(store, tab, bucket):
    for key in "abcdef":
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"same")
    store.admin("key create --access-key SLOWKEYNAME --secret-key " + "c" * 40)
    assert tab.api("POST", "session", {"access_key": "SLOWKEYNAME", "secret_key": "c" * 40})[0] == 200
    store.admin("key rate-limit SLOWKEYNAME --requests-per-second 1")
    as_of_ms = json.loads(tab.api("GET", "session")[1])["now_ms"]
    time.sleep(1.1)
    store.s3.put_object(Bucket=bucket, Key="c", Body=b"same")
    assert tab.api("POST", "jobs", {"bucket": bucket, "prefix": "", "as_of_ms": as_of_ms})[0] == 200
    # No page polls, so no process takes the job over.
    wait("the job has ended", lambda: store.keys(bucket) == ["c"])
    [job] = wait("its record", lambda: [it for it in json.loads(tab.api("GET", "jobs")[1]) if it["stage"] == "done"])
    assert (job["total"], job["deleted"], job["kept"], job["refused"]) == (6, 5, 1, 0)


def test_uploads_just_after_the_dialog_opened_outlive_the_deletion_of_their_folder(store, tab, bucket):
    for key in ["logs/again", "logs/old"]:
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"same")
    tab.open("browse", bucket=bucket)
    tab.click("Delete logs/")
    expect(tab.dialog).to_contain_text("2 objects")
    later = ["logs/again", "logs/new"]
    for key in later:
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"same")
    tab.click("Delete", tab.dialog)
    wait("the job has ended", lambda: [it for it in json.loads(tab.api("GET", "jobs")[1]) if it["bucket"] == bucket and it["stage"] == "done"])
    assert store.keys(bucket) == later
