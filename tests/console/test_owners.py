"""The administrator sees the buckets of all accounts, and moves one from team to team."""

import json

import pytest
from botocore.exceptions import ClientError
from lab import Serve, wait
from playwright.sync_api import expect


@pytest.fixture
def store():
    with Serve('[audit]\ntarget = "audit.jsonl"\nstrict = true') as store:
        yield store


def new_account(store, name):
    created = json.loads(store.admin(f"--json iam account create {name}"))
    return created["account"], (created["access_key"], created["secret_key"])


def refused(store, words):
    return store.shell(f"! holdfast admin --endpoint {store.admin_url} {words} 2>&1")


def reads(s3):
    try:
        return s3.get_object(Bucket="films", Key="a.mov")["Body"].read() == b"film"
    except ClientError as error:
        assert error.response["Error"]["Code"] == "AccessDenied"
        return False


def test_a_bucket_moves_after_a_preview(store, new_tab):
    (lab_id, lab_key), (video_id, video_key) = new_account(store, "lab"), new_account(store, "video")
    lab, video = store.client("s3", lab_key), store.client("s3", video_key)
    store.s3.create_bucket(Bucket="films")
    store.s3.create_bucket(Bucket="own")
    store.s3.put_object(Bucket="films", Key="a.mov", Body=b"film")
    store.s3.put_object(Bucket="films", Key="cut.mov", Body=b"cut")
    store.admin("snapshot create films before")
    store.s3.delete_object(Bucket="films", Key="cut.mov")
    store.s3.put_bucket_policy(Bucket="films", Policy=json.dumps({"Version": "2012-10-17", "Statement": {
        "Sid": "KeepFilms", "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::films/*"}}))

    store.admin("fork create films before trial")
    assert "forks read its objects" in refused(store, "bucket move films --to lab")
    assert "forks read its objects" in refused(store, "bucket move films --to lab --yes")
    assert "fork detach trial" in refused(store, "bucket move trial --to lab --yes")
    store.admin("fork delete trial --yes")
    assert "there is no account nobody" in refused(store, "bucket move films --to nobody")
    wait("the size of the history", lambda: "3 B in 1 version" in store.admin("history show films"))
    preview = refused(store, "bucket move films --to lab")
    for part in ["from account holdfast", f"to account lab ({lab_id})", "KeepFilms", "pays for 3 B of history", "add --yes"]:
        assert part in preview
    assert [reads(it) for it in (store.s3, lab, video)] == [True, False, False]

    assert "moved to account lab" in store.admin("bucket move films --to lab --yes")
    assert [reads(it) for it in (store.s3, lab, video)] == [False, True, False]
    lab.put_object(Bucket="films", Key="b.mov", Body=b"more")
    assert "already belongs" in refused(store, "bucket move films --to lab --yes")
    listed = json.loads(store.admin("--json bucket list"))["buckets"]
    assert [(it["name"], it["owner"], it["objects"]["bytes"]) for it in listed] == [("films", "lab", 8), ("own", "holdfast", 0)]

    team = new_tab().sign_in(video_key)
    assert json.loads(team.api("GET", "buckets")[1])["buckets"] == []
    assert team.api("POST", "admin/v1/buckets/films/move", {"account": "video"})[0] == 403

    tab = new_tab().sign_in()
    tab.open("browse", bucket="films")
    expect(tab.main).to_contain_text("This bucket belongs to another account")
    tab.open("buckets")
    expect(tab.main.get_by_role("row").filter(has_text="films")).to_contain_text("lab")
    tab.main.get_by_role("link", name="films").click()
    expect(tab.main).to_contain_text("This bucket belongs to account lab")
    key = json.loads(store.shell(tab.main.locator(".command code").inner_text() + " --json"))
    assert reads(store.client("s3", (key["access_key"], key["secret_key"])))

    tab.click("Move to another account")
    tab.fill({"New owner": "video"})
    tab.click("Preview", tab.dialog)
    expect(tab.page.get_by_role("dialog", name="Move films to account video?")).to_contain_text("KeepFilms")
    expect(tab.page.locator("dialog")).to_have_count(1)
    assert tab.confirm().endswith("bucket move films --to video --yes")
    expect(tab.main).to_contain_text("This bucket belongs to account video")
    assert [reads(it) for it in (store.s3, lab, video)] == [False, False, True]

    def has_line(file, *parts):
        return lambda: any(all(it in line for it in parts) for line in (store.folder / file).read_text().splitlines())

    wait("the key in the audit log", has_line("audit.jsonl", key["access_key"], f"in account {lab_id}", store.key[0]))
    wait("the key in the server's log", has_line("serve.log", key["access_key"], lab_id, store.key[0]))
    wait("the move in the audit log", has_line("audit.jsonl", f"moved from account {lab_id} to account {video_id}"))
    wait("the move in the server's log", has_line("serve.log", "moved a bucket", lab_id, video_id))
