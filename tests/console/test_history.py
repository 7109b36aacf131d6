"""Snapshots, past states, diffs, restores and forks."""

import datetime
import json
import time
import zipfile
import zoneinfo

from lab import fetch, wait
from playwright.sync_api import expect

ODD = "docs/<b>\"it's\" 🎬.txt"


def contents(store, bucket):
    return {key: store.read(bucket, key) for key in store.keys(bucket)}


def test_a_mistake_is_inspected_restored_undone_and_forked(store, tab, new_tab, bucket):
    before = {"docs/edited": b"first", ODD: b"deleted", "other": b"first"}
    for key, body in before.items():
        store.s3.put_object(Bucket=bucket, Key=key, Body=body, Tagging="cut=1")
    tab.open("history", bucket=bucket)
    tab.click("Take snapshot")
    tab.confirm({"Name": "v1"})
    store.s3.delete_object(Bucket=bucket, Key=ODD)
    for key in ["docs/edited", "docs/new", "other"]:
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"second")
    after = contents(store, bucket)

    tab.open("browse", bucket=bucket, prefix="docs/")
    tab.click("Go back in time")
    assert "edited" in store.shell(tab.confirm({"Show": "v1"}))
    expect(tab.region("Past state")).to_contain_text(f"Read-only: {bucket} as of snapshot v1")
    expect(tab.main.locator("td.main")).to_have_text([ODD.removeprefix("docs/"), "edited"])
    for verb in ["Delete", "Upload", "New folder"]:
        assert tab.main.get_by_role("button", name=verb).count() == 0
    with zipfile.ZipFile(tab.download(tab.page.get_by_role("button", name="Download as ZIP")).path()) as archive:
        assert [archive.read(it) for it in archive.namelist()] == [b"deleted", b"first"]
    tab.main.get_by_role("link", name="edited", exact=True).click()
    expect(tab.region("Preview")).to_contain_text("first")
    expect(tab.region("Tags")).to_contain_text("cut")
    expect(tab.main.locator("button:visible")).to_have_text(["Share", "Change time"])
    assert tab.download(tab.main.get_by_role("link", name="Download")).path().read_bytes() == b"first"
    tab.click("Share")
    tab.confirm()
    assert fetch(tab.dialog.locator(".copyable code").inner_text())[2] == b"first"
    tab.click("Done")

    alias = f"{bucket}--v1-s3alias"
    tab.open("object", bucket=alias, key="docs/new")
    expect(tab.main).to_contain_text("did not exist at that time")
    assert tab.api("POST", "jobs", {"bucket": alias, "prefix": ""})[0] == 400
    assert [tab.api(method, f"s3?bucket={alias}&key=other")[0] for method in ["PUT", "DELETE"]] == [403, 403]
    assert contents(store, bucket) == after

    reader = new_tab().sign_in(store.new_user(bucket, (["s3:*", "holdfast:ListSnapshots"], f"arn:aws:s3:::{bucket}*")))
    reader.open("browse", bucket=bucket)
    reader.click("Go back in time")
    reader.confirm({"Show": "v1"})
    expect(reader.main).to_contain_text("Your key is not allowed to do this")

    tab.open("browse", bucket=bucket, prefix="docs/", at="v1")
    tab.main.get_by_role("link", name="Changes since").click()
    expect(tab.main.locator("tbody tr")).to_contain_text([f"{ODD}Removed", "docs/editedChanged", "docs/newAdded"])
    tab.click("Restore")
    store.shell(tab.confirm())
    expect(tab.dialog.locator("dl")).to_have_text(
        f"Overwrites1 object (6 B)docs/editedDeletes1 object (6 B)docs/newBrings back1 object (7 B){ODD}")
    expect(tab.dialog).to_contain_text("tags, encryption or ACL of 1 object (6 B)docs/edited")
    assert contents(store, bucket) == after
    restore_command = tab.confirm()
    expect(tab.region("Latest restore")).to_contain_text("Done")
    expect(tab.region("Latest restore")).to_contain_text("2 restored, 1 deleted")
    assert contents(store, bucket) == before | {"other": b"second"}
    tab.click("Undo")
    tab.confirm()
    expect(tab.region("Latest restore")).to_contain_text("snapshot undo-")
    expect(tab.region("Latest restore")).to_contain_text("Done")
    assert contents(store, bucket) == after
    store.shell(restore_command)
    assert contents(store, bucket) == before | {"other": b"second"}

    fork = f"{bucket}-fork"
    tab.click("Fork")
    store.shell(tab.confirm({"Start from": "v1", "New bucket": fork}) + "2")
    expect(tab.main.locator("h1")).to_have_text(fork)
    assert contents(store, fork) == contents(store, f"{fork}2") == before
    tab.open("history", bucket=bucket)
    tab.click(f"Detach {fork}2")
    tab.confirm()
    tab.click(f"Delete {fork}")
    tab.confirm({"Type the name": fork})
    expect(tab.region("Forks")).to_have_count(0)
    assert contents(store, f"{fork}2") == before


def test_history_is_configured_as_its_commands_do_and_a_moment_is_local_time(store, new_tab, bucket):
    zone = "Asia/Kolkata"
    tab, twin = new_tab(timezone_id=zone).sign_in(), f"{bucket}-twin"
    store.s3.create_bucket(Bucket=twin)
    store.s3.put_object(Bucket=bucket, Key="then", Body=b"12345")
    tab.open("history", bucket=bucket)
    commands = []

    def act(button, fields, card, shown):
        tab.click(button)
        commands.append(tab.confirm(fields))
        expect(tab.region(card)).to_contain_text(shown)

    def settings(name):
        return json.loads(tab.api("GET", f"admin/v1/buckets/{name}/history")[1])["settings"]

    act("Take snapshot", {"Name": "old"}, "Snapshots", "old")
    store.s3.put_object(Bucket=bucket, Key="then", Body=b"123")
    tab.click("Delete old")
    expect(tab.dialog).to_contain_text("destroys 1 object version that only this snapshot holds, and frees up to 5 B")
    commands.append(tab.confirm())
    expect(tab.region("Snapshots")).to_contain_text("No snapshots")
    act("Change", {"Window": "7 days", "Size limit": "1.5 GiB", "Change feed": "24h"}, "Window and space", "Kept for 1d")
    expect(tab.region("Window and space")).to_contain_text("Readable from")
    expect(tab.region("Automatic snapshots")).to_contain_text("Every second since")
    moment = int(time.time()) + 1
    act("Take snapshot", {"Name": "kept"}, "Snapshots", "kept")
    act("Lock kept", {"Lock for": "1h"}, "Snapshots", "Locked until")
    assert tab.page.get_by_role("button", name="Delete kept").count() == 0
    act("Add schedule", {"Every": "1d", "Keep": "7", "Lock each": "1h"}, "Schedules", "Every 1d, keep 7, lock for 1h")
    act("Change the schedule of 1d", {"Keep": "3", "Lock each": ""}, "Schedules", "Every 1d, keep 3")
    act("Add schedule", {"Every": "6h"}, "Schedules", "Every 6h, keep 48")
    tab.click("Remove the schedule of 6h")
    commands.append(tab.confirm())
    tab.click("Change")
    tab.fill({"Window": "1d", "Change feed": ""})
    expect(tab.dialog).to_contain_text("This destroys the history older than 1d")
    commands.append(tab.confirm())
    store.shell(" &&\n".join(commands).replace(bucket, twin))
    assert settings(twin) == settings(bucket)

    wait("the moment", lambda: time.time() > moment + 1)
    store.s3.put_object(Bucket=bucket, Key="later", Body=b"")
    wait("the moment to be readable", lambda: time.time() > moment + 10)
    tab.open("browse", bucket=bucket)
    tab.click("Go back in time")
    local = datetime.datetime.fromtimestamp(moment, zoneinfo.ZoneInfo(zone))
    # The browser leaves out zero seconds.
    command = tab.confirm({"Show": ":time", "Local time": f"{local:%Y-%m-%dT%H:%M:%S}".removesuffix(":00")})
    assert time.strftime("--%Y%m%dt%H%M%Sz-s3alias", time.gmtime(moment)) in command
    expect(tab.region("Past state")).to_contain_text(f"{local:%H:%M:%S}")
    expect(tab.main.locator("td.main")).to_have_text(["then"])


def test_a_prefix_with_a_space_is_compared_and_restored(store, tab, bucket):
    folder = "-<i>it's 1+1 🎬%/"
    store.s3.put_object(Bucket=bucket, Key=f"{folder}a", Body=b"first")
    store.admin(f"snapshot create {bucket} v1")
    store.s3.put_object(Bucket=bucket, Key=f"{folder}a", Body=b"second")
    tab.open("browse", bucket=bucket, prefix=folder, at="v1")
    tab.main.get_by_role("link", name="Changes since").click()
    expect(tab.main.locator("tbody tr")).to_have_text([f"{folder}aChanged5 B → 6 B"])
    tab.click("Restore")
    assert "overwrite 1" in store.shell(tab.confirm())
    expect(tab.dialog).to_contain_text(f"Overwrites1 object (6 B){folder}a")
    tab.confirm()
    expect(tab.region("Latest restore")).to_contain_text("Done")
    assert contents(store, bucket) == {f"{folder}a": b"first"}


def test_long_names_leave_the_counts_of_a_restore_visible_on_a_phone(store, new_tab, bucket):
    tab = new_tab(viewport={"width": 390, "height": 800}).sign_in()
    store.admin(f"snapshot create {bucket} {'v' * 48}")
    for letter in "abcd":
        store.s3.put_object(Bucket=bucket, Key=letter * 1000, Body=b"")
    tab.open("diff", bucket=bucket)
    assert tab.main.locator(".table").evaluate("it => it.scrollWidth <= it.clientWidth")
    tab.click("Restore")
    tab.confirm()
    expect(tab.dialog.get_by_text("4 objects")).to_be_in_viewport()
    assert tab.dialog.evaluate("it => it.scrollWidth <= it.clientWidth")


def test_a_delete_dialog_names_the_history_and_does_not_follow_into_the_past(store, tab, bucket):
    store.s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    store.admin(f"snapshot create {bucket} v1")
    tab.open("browse", bucket=bucket, at="v1")
    tab.main.get_by_role("link", name="Back to the present").click()
    tab.click("Delete a")
    expect(tab.dialog).to_contain_text("in a snapshot or in the history window stay there")
    tab.page.go_back()
    expect(tab.region("Past state")).to_be_visible()
    expect(tab.dialog).to_have_count(0)


def test_a_moment_in_the_repeated_hour_of_autumn_is_not_moved(store, new_tab, bucket):
    tab = new_tab(timezone_id="Europe/Berlin").sign_in()
    store.admin(f"history set {bucket} --window 1d")
    for moment in ["20251026t003000z", "20251026t013000z"]:
        tab.open("browse", bucket=bucket, at=moment)
        tab.click("Restore")
        expect(tab.dialog.get_by_label("Local time")).to_have_value("2025-10-26T02:30")
        expect(tab.dialog.locator(".command")).to_contain_text(moment)
        tab.click("Cancel")


def test_a_schedule_says_that_it_deletes_the_snapshots_of_a_removed_one(store, tab, bucket):
    def snapshots():
        return json.loads(tab.api("GET", f"admin/v1/buckets/{bucket}/history")[1])["snapshots"]

    store.admin(f"snapshot schedule {bucket} --every 1s --keep 50")
    wait("two snapshots", lambda: snapshots() >= 2)
    store.admin(f"snapshot schedule {bucket} --every 1s --remove")
    tab.open("history", bucket=bucket)
    tab.click("Add schedule")
    expect(tab.dialog).to_contain_text("keeps its newest 48 snapshots")
    expect(tab.dialog).not_to_contain_text("removed schedule")
    tab.fill({"Every": "1s", "Keep": "1"})
    expect(tab.dialog).to_contain_text("any snapshots that a removed schedule took every 1s")
    store.shell(tab.dialog.locator(".command code").inner_text())
    store.admin(f"snapshot schedule {bucket} --every 1s --remove")
