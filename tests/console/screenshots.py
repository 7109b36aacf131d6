#!/usr/bin/env python3
"""Takes a picture of every page of the console: light, dark and narrow; empty, in use and degraded.

    tests/run full console && target/venv/bin/python tests/console/screenshots.py

The pictures go to target/screenshots. With --readme, those that the README shows are also copied to docs/images.
With --teams, it takes only the pictures teams-*, of accounts, personal keys and share links.
"""

import json
import pathlib
import random
import re
import shutil
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from identity.issuers import Provider
from lab import ROOT, Cluster, Serve, ThreeServers
from lab.browser import Tab, launch
from playwright.sync_api import expect, sync_playwright

OUTPUT = ROOT / "target/screenshots"
FOR_README = {"degraded-topology-light": "console-topology"}
DESKTOP = {"width": 1360, "height": 900}
LOOKS = {"light": ("light", DESKTOP), "dark": ("dark", DESKTOP), "narrow": ("light", {"width": 390, "height": 800})}
PAGES = {name: {} for name in ["overview", "buckets", "shares", "usage", "storage", "topology", "replication", "links", "work",
                              "access", "explain"]}


class ThreeSites(ThreeServers):
    """Servers with names and regions, without which the console can't say whether the database survives a loss."""

    def start(self):
        super().start()
        for standby in [1, 2]:
            with (self.folder / f"{standby}/postgresql.auto.conf").open("a") as file:
                file.write(f"cluster_name = 'db{standby + 1}'\n")
            self.run("pg_ctl", "-D", standby, "-l", f"log{standby}", "-w", "restart")
        self.run("psql", *self.leader(), "-c", "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (db2, db3)'")
        self.run("pg_ctl", "-D", 0, "reload")

    def setting(self):
        servers = [f'{{ name = "db{number + 1}", region = "{region}", host = "127.0.0.1:{self.ports[number]}" }}'
                   for number, region in enumerate(["us-east-1", "west", "witness"])]
        return f"servers = [{', '.join(servers)}]"


def shoot(tab, name):
    tab.settle()
    is_whole = not tab.dialog.count()
    for look, (scheme, viewport) in LOOKS.items():
        tab.page.emulate_media(color_scheme=scheme)
        tab.page.set_viewport_size(viewport)
        tab.page.screenshot(path=OUTPUT / f"{name}-{look}.png", full_page=is_whole and f"{name}-{look}" not in FOR_README)
    tab.page.set_viewport_size(DESKTOP)


def shoot_pages(tab, state, pages):
    for page, query in pages.items():
        tab.open(page, **query)
        shoot(tab, f"{state}-{page}")


def fill(store, tab):
    store.admin("policy create replicated --erasure 4+2 --region-copy us-east-1 --region-copy west=2+1")
    for bucket in ["films", "datasets", "backups --policy replicated"]:
        store.admin(f"bucket create {bucket}")
    store.s3.put_bucket_versioning(Bucket="films", VersioningConfiguration={"Status": "Enabled"})
    store.s3.put_bucket_lifecycle_configuration(Bucket="films", LifecycleConfiguration={"Rules": [
        {"Status": "Enabled", "Filter": {"Prefix": "raw/"}, "Expiration": {"Days": 90}}]})
    store.admin("bucket publish films --prefix posters/")
    store.new_user("ann", ("s3:*", "arn:aws:s3:::films*"))
    film = pathlib.Path(__file__).with_name("film.webm").read_bytes()
    for _ in range(2):
        store.s3.put_object(Bucket="films", Key="trailer.webm", Body=film, ContentType="video/webm", Tagging="cut=final")
    tab.api("POST", "shares", {"bucket": "films", "key": "trailer.webm", "seconds": 86400})
    tab.open("overview")
    places = [("films", "raw/take-{}.mov"), ("films", "posters/{}.png"), ("films", "episode-{}.mp4"),
              ("datasets", "shard-{}.tar"), ("backups", "nightly-{}.dump")]
    for number, (bucket, key) in enumerate(places * 5):
        key = key.format(number // len(places) + 1)
        store.s3.put_object(Bucket=bucket, Key=key, Body=random.randbytes(random.randrange(1 << 20, 4 << 20)))
        store.read(bucket, key)
        time.sleep(1)


def shoot_history(store, tab):
    store.admin("history set films --window 7d --max-size 2GiB --feed 1d")
    store.admin("snapshot create films first-cut --lock 30d")
    store.admin("snapshot schedule films --every 1h --keep 48")
    store.admin("fork create films first-cut films-experiment")
    store.s3.delete_object(Bucket="films", Key="episode-1.mp4")
    for key in ["episode-2.mp4", "episode-6.mp4"]:
        store.s3.put_object(Bucket="films", Key=key, Body=random.randbytes(1 << 20))
    past = {"bucket": "films", "at": "first-cut"}
    shoot_pages(tab, "past", {"diff": {"bucket": "films", "from": "first-cut"},
                              "object": past | {"key": "trailer.webm"}, "browse": past})
    tab.click("Restore")
    tab.fill({"Go back to": ":time"})
    shoot(tab, "past-restore")
    tab.confirm({"Go back to": "first-cut"})
    shoot(tab, "past-dry-run")
    tab.confirm()
    expect(tab.region("Latest restore")).to_contain_text("Done")
    shoot(tab, "used-history")


def shoot_dialogs(tab):
    for page, query, button, fields in [
        ("storage", {}, "Edit replicated", {"Acknowledge": "sync"}),
        ("links", {}, "Start import", {}),
        ("holder", {"kind": "user", "name": "ann"}, "Grant access", {"Bucket": "datasets", "Folder": "ann"}),
    ]:
        tab.open(page, **query)
        tab.click(button)
        tab.fill(fields)
        shoot(tab, f"dialog-{page}")
        tab.click("Cancel")
    tab.click("Create key")
    tab.confirm()
    shoot(tab, "dialog-key")
    tab.click("Done")


def shoot_move(tab):
    shoot_pages(tab, "teams", {"buckets": {}, "bucket": {"bucket": "films"}})
    tab.click("Move to another account")
    tab.fill({"New owner": "archive"})
    shoot(tab, "teams-move")
    tab.click("Preview", tab.dialog)
    tab.page.get_by_role("dialog", name="Move films to account archive?").wait_for()
    expect(tab.page.locator("dialog")).to_have_count(1)
    shoot(tab, "teams-move-preview")
    tab.click("Cancel")


def shoot_personal_keys(tab):
    tab.open("keys")
    tab.click("Create key")
    tab.fill({"What is it for?": "rclone on my laptop"})
    shoot(tab, "teams-key-dialog")
    tab.confirm()
    shoot(tab, "teams-key-created")
    tab.click("Done")
    shoot_pages(tab, "teams", {"keys": {}})


def shoot_links(tab, guest):
    def share(folder, kind):
        tab.open("browse", bucket="films", prefix=folder)
        tab.click("Share folder")
        tab.fill({"The link lets people": kind})
        shoot(tab, f"teams-{kind}-link-dialog")
        tab.confirm()
        shoot(tab, f"teams-{kind}-link-created")
        guest.page.goto(tab.dialog.locator(".copyable code").text_content())
        tab.click("Done")
        shoot(guest, f"teams-{kind}-page")

    share("trailer/", "folder")
    share("inbox/", "upload")
    guest.page.route(re.compile("part=2"), lambda route: route.fulfill(status=400))
    guest.page.locator("input").set_input_files([
        {"name": name, "mimeType": "", "buffer": bytes(size)} for name, size in [("notes.txt", 2000), ("take-1.mov", 12 << 20)]])
    guest.page.get_by_role("alert").wait_for()
    shoot(guest, "teams-upload-page-interrupted")
    shoot_pages(tab, "teams", {"shares": {}})
    tab.click("Revoke")
    tab.confirm()
    guest.page.reload()
    shoot(guest, "teams-link-revoked")


def shoot_teams():
    with Serve() as store, Provider() as provider, sync_playwright() as playwright:
        created = json.loads(store.admin("--json iam account create video"))
        store.admin("iam account create archive")
        store.admin("bucket create backups")
        s3 = store.client("s3", (created["access_key"], created["secret_key"]))
        s3.create_bucket(Bucket="films")
        for key in ["index.m3u8", "poster.png", "segments/0.ts", "trailer-1080p.mp4"]:
            s3.put_object(Bucket="films", Key=f"trailer/{key}", Body=random.randbytes(random.randrange(2 << 20)))
        (store.folder / "secrets/client").write_text("a-client-secret\n")
        store.admin(f"iam --account video oidc-provider set {provider.url} --console-client console --client-secret-file client "
                    "--group editors=read-write --key-lifetime 30d --private-network")
        provider_id = json.loads(store.admin(f"--json iam --account video oidc-provider show {provider.url}"))["id"]
        provider.add_user("ann", groups=["editors"])
        browser = launch(playwright)
        operator, member, guest = tabs = [Tab(browser, store) for _ in range(3)]
        shoot_move(operator.sign_in())
        shoot_personal_keys(member.sign_in_through(provider, provider_id, "ann"))
        shoot_links(member, guest)
        problems = [problem for tab in tabs for problem in tab.problems]
        assert not problems, json.dumps(problems)


def main():
    shoot_teams()
    if "--teams" in sys.argv:
        return
    store = Cluster(database=ThreeSites)
    store.config = store.database.setting()
    with store, sync_playwright() as playwright:
        tab = Tab(launch(playwright), store)
        tab.page.goto(store.console)
        tab.page.get_by_label("Access key").wait_for()
        shoot(tab, "sign-in")
        shoot_pages(tab.sign_in(), "empty", PAGES)
        store.admin("bucket create scratch")
        shoot_pages(tab, "empty", {page: {"bucket": "scratch"} for page in ["browse", "history", "diff"]})
        fill(store, tab)
        shoot_pages(tab, "used", PAGES | {
            "explain": {"principal": "ann", "action": "GetObject", "bucket": "backups", "key": "nightly-1.dump"},
            "holder": {"kind": "user", "name": "ann"},
            "settings": {"bucket": "films"},
            "object": {"bucket": "films", "key": "trailer.webm"},
            "browse": {"bucket": "films"}})
        tab.choose("Upload files", [{"name": name, "mimeType": "", "buffer": b"x"} for name in ["new.txt", "trailer.webm"]])
        expect(tab.tray).to_contain_text("Uploaded 1 file")
        for entry in ["raw/", "new.txt"]:
            tab.page.get_by_label(f"Select {entry}").check()
        shoot(tab, "used-selection")
        tab.click("Delete the selection")
        tab.dialog.wait_for()
        shoot(tab, "used-dialog")
        tab.click("Cancel")
        tab.click("Skip")
        expect(tab.tray).to_be_hidden()
        shoot_dialogs(tab)
        shoot_history(store, tab)

        doomed, _ = store.doomed_drive()
        doomed.rename(doomed.with_name("dead"))
        tab.open("topology")
        expect(tab.main).to_contain_text("Reduced redundancy")
        tab.page.get_by_role("button", name="Region us-east-1:").click()
        expect(tab.main).to_contain_text("objects would be lost")
        expect(tab.main).not_to_contain_text("checked so far")
        shoot(tab, "degraded-topology")
        shoot_pages(tab, "degraded", {"overview": {}})
        assert not tab.problems, json.dumps(tab.problems)
    if "--readme" in sys.argv:
        (ROOT / "docs/images").mkdir(exist_ok=True)
        for name, published in FOR_README.items():
            shutil.copy(OUTPUT / f"{name}.png", ROOT / f"docs/images/{published}.png")


if __name__ == "__main__":
    main()
