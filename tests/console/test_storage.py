"""Storage policies and imports."""

import json

import pytest
from lab import Serve
from playwright.sync_api import expect

on_both = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)


def policy(store, name):
    return json.loads(store.admin(f"policy show {name} --json"))


def test_a_policy_shows_its_cost_and_failures_before_it_is_saved(store, tab):
    tab.open("storage")
    tab.click("Create policy")
    effects = tab.region("Cost and failures")
    for fields, texts in [
        ({"Name": "lean", "Data fragments": "10"}, ["can't be saved", "needs 12 drives"]),
        ({"Data fragments": "4"}, ["2 drives lost: Reads continue. Writes stop if"]),
        ({"Layout": "copies", "Number of copies": "1"}, ["takes 1 TB", "A drive lost: Objects are lost"]),
        ({"Layout": "erasure", "Data fragments": "5", "Parity": "1"}, ["A drive lost: Reads continue. Writes stop"]),
        ({"Data fragments": "4"}, ["takes 1.25 TB", "A drive lost: Reads and writes continue", "A node lost: Objects are lost"]),
    ]:
        tab.fill(fields)
        for text in texts:
            expect(effects).to_contain_text(text)
    assert "lean" not in store.admin("policy list")
    store.shell(tab.confirm().replace("lean", "twin"))
    assert policy(store, "lean") == policy(store, "twin") | {"name": "lean", "layout": "4+1"}
    for name in ["lean", "twin"]:
        tab.click(f"Delete {name}")
        tab.confirm()
        assert name not in store.admin("policy list")


@on_both
def test_an_edit_keeps_the_other_settings_and_overwrites_no_other_edit(store, tab):
    store.admin("policy create ruled --erasure 2+2 --block-len 64KiB --rule 'prefix=<b>x,copies=1'")
    before = policy(store, "ruled")
    tab.open("storage")
    tab.click("Edit ruled")
    tab.fill({"Data fragments": "3"})
    tab.settle()
    expect(tab.dialog).to_contain_text("<b>x")
    expect(tab.dialog).to_contain_text("A drive lost: Objects are lost")
    assert policy(store, "ruled") == before
    tab.confirm()
    assert policy(store, "ruled") == before | {"layout": "3+2/65536", "generation": 2}

    tab.click("Edit ruled")
    tab.fill({"Parity": "1"})
    store.admin("policy update ruled --copies 3")
    tab.click("Save")
    expect(tab.dialog).to_contain_text("changed meanwhile")
    assert policy(store, "ruled")["layout"] == "copies:3"
    store.admin("policy delete ruled")


@pytest.mark.parametrize("store", ["cluster"], indirect=True)
def test_a_policy_gets_regions_and_a_commit_mode(store, tab):
    tab.open("storage")
    tab.click("Create policy")
    effects = tab.region("Cost and failures")
    for fields, text in [
        ({"Name": "geo"}, "The objects that were written there are lost"),
        ({"west": True}, "region west has 3 drives"),
        ({"Spread over": "drive", "Layout in west": "2+1"}, "Objects written in west have no other copy"),
        ({"us-east-1": True}, "not yet copied are lost"),
        ({"Acknowledge": "sync"}, "New objects survive. Writes stop"),
        ({}, "takes 3 TB"),
        ({}, "The database may not survive"),
    ]:
        tab.fill(fields)
        expect(effects).to_contain_text(text)
    command = tab.confirm()
    saved = policy(store, "geo")
    assert (saved["commit"], [tuple(it.values()) for it in saved["regions"]]) == ("sync", [("us-east-1", None), ("west", "2+1")])
    store.admin("policy delete geo")
    store.shell(command)
    assert policy(store, "geo") == saved
    tab.click("Edit geo")
    store.shell(tab.confirm({"us-east-1": False, "west": False}))
    expect(tab.main.get_by_role("row", name="geo")).to_contain_text("Only where it is written")
    store.admin("policy delete geo")


@on_both
def test_an_import_is_started_followed_and_finished(store, tab):
    with Serve() as source:
        for bucket in ["moving", "staying"]:
            source.s3.create_bucket(Bucket=bucket)
            source.s3.put_object(Bucket=bucket, Key="early", Body=b"early")
        tab.open("links")
        tab.click("Start import")
        tab.fill({"Address": source.s3_url, "Access key": source.key[0], "Secret key": source.key[1]})
        tab.click("Continue")
        expect(tab.dialog).to_contain_text("outside the chosen location")
        tab.confirm({"Location": "loopback"})
        expect(tab.dialog.get_by_label("staying")).not_to_be_checked()
        tab.click("Cancel")

        key = source.new_user("reader", (["s3:Get*", "s3:List*"], "arn:aws:s3:::moving*"))
        tab.click("Start import")
        tab.confirm({"Address": source.s3_url, "Location": "loopback", "Access key": key[0], "Secret key": key[1],
                     "Bucket names": "moving"})
        command = tab.confirm({"moving": True})
        assert key[1] not in command
        (store.folder / "secret.txt").write_text(key[1])
        assert "started earlier" in store.shell(command)

        row = tab.region("Imports").get_by_role("row", name="moving")
        expect(row).to_contain_text("copied")
        source.s3.put_object(Bucket="moving", Key="late", Body=b"late")
        for step, fields in [("Sync", {"All clients": True}), ("Verify", {}), ("Finish", {})]:
            tab.click(f"{step} moving")
            tab.confirm(fields)
        expect(row).to_contain_text("finished")
    assert [store.read("moving", it) for it in store.keys("moving")] == [b"early", b"late"]
    assert "staying" not in store.admin("bucket list")


def test_all_imports_take_each_step_in_one_dialog(store, tab):
    buckets = ["first-of-two", "second-of-two"]
    with Serve() as source:
        for bucket in buckets:
            source.s3.create_bucket(Bucket=bucket)
            source.s3.put_object(Bucket=bucket, Key="k", Body=b"x")
        (store.folder / "secret.txt").write_text(source.key[1])
        store.admin(f"import start --all --from {source.s3_url} --allow-loopback --remote-access-key {source.key[0]} --remote-secret-file secret.txt")
        tab.open("links")
        for step, phase in [("Verify", "verified"), ("Finish", "finished")]:
            tab.click(f"{step} all")
            assert f"import {step.lower()} {' '.join(buckets)}" in tab.confirm()
            for bucket in buckets:
                expect(tab.region("Imports").get_by_role("row", name=bucket)).to_contain_text(phase)
