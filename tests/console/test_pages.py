"""The settings, the pages for operators, and users and rights."""

import json
import random
import re

import pytest
from lab import ROOT, Store, fetch, free_port, wait
from lab.browser import Tab
from playwright.sync_api import expect

on_cluster = pytest.mark.parametrize("store", ["cluster"], indirect=True)


def test_each_setting_is_saved_and_its_command_does_the_same(store, tab, bucket):
    twin = f"{bucket}-twin"
    store.s3.create_bucket(Bucket=twin)
    store.admin("policy create mirrored --copies 2")
    store.admin("webhook create hook --url http://127.0.0.1:1/ --allow-loopback")
    tab.open("settings", bucket=bucket)
    commands = []
    for card, button, fields, shown in [
        ("Versioning", "Enable", {}, "On:"),
        ("Encryption", "Enable", {}, "On:"),
        ("Storage policy", "Change", {"Policy": "mirrored"}, "copies:2"),
        ("Quota", "Change", {"Size": "1.5 GiB"}, "0 B of 1.5 GiB"),
        ("Streamed uploads", "Turn on", {}, "are accepted"),
        ("Access", "Make public", {"Prefix": "it's/"}, "begins with it's/"),
        ("Lifecycle", "Add rule", {"After days": "30", "Prefix": "<logs>/"}, "begin with <logs>/: delete after 30 days"),
        ("CORS", "Add rule", {"Sites": "https://a.example/, https://b.example"}, "GET, HEAD from https://a.example,"),
        ("Notifications", "Add rule", {"Prefix": "day=7/"}, "Send s3:ObjectCreated:* to hook"),
    ]:
        tab.click(button, tab.region(card))
        commands.append(tab.confirm(fields))
        expect(tab.region(card)).to_contain_text(shown)
    store.shell(" &&\n".join(commands).replace(bucket, twin))
    saved = tab.main.inner_text()
    tab.open("settings", bucket=twin)
    assert tab.main.inner_text().replace(twin, bucket) == saved

    tab.open("buckets", prefix=twin)
    expect(tab.main.locator("tbody tr")).to_contain_text(["mirrored"])
    tab.open("settings", bucket=twin)
    tab.click("Add rule", tab.region("Lifecycle"))
    expect(tab.dialog).to_contain_text("This deletes all objects")
    tab.confirm({"Action": "abort", "After days": "3"})
    tab.click("Remove rule 1", tab.region("Lifecycle"))
    tab.confirm()
    tab.click("Edit as XML", tab.region("Lifecycle"))
    tab.confirm({"Configuration": tab.dialog.get_by_label("Configuration").input_value().replace(">3<", ">4<")})
    [rule] = store.s3.get_bucket_lifecycle_configuration(Bucket=twin)["Rules"]
    assert rule["AbortIncompleteMultipartUpload"] == {"DaysAfterInitiation": 4}
    store.s3.delete_bucket_cors(Bucket=twin)
    tab.click("Remove rule 1", tab.region("CORS"))
    tab.click("Remove", tab.dialog)
    expect(tab.dialog).to_contain_text("changed meanwhile")
    tab.click("Cancel")
    for name in [bucket, twin]:
        tab.open("settings", bucket=name)
        tab.click("Delete bucket")
        tab.confirm()
    assert bucket not in str(store.s3.list_buckets())


def test_a_user_gets_a_validated_policy_and_a_key_and_a_denial_is_explained(store, tab, new_tab, bucket):
    tab.open("access")
    tab.click("Create user")
    tab.confirm({"Name": "carol"})
    tab.click("Write inline policy")
    statement = {"Effect": "Alow", "Action": "s3:*", "Resource": [f"arn:aws:s3:::{bucket}{end}" for end in ["", "/*"]]}
    tab.fill({"Name": "own", "Policy document": json.dumps({"Statement": [statement]})})
    expect(tab.dialog.get_by_role("alert")).to_contain_text("Statement[0].Effect")
    denial = {"Sid": "KeepAll", "Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "*"}
    tab.fill({"Policy document": json.dumps({"Statement": [{**denial, "Action": "s3:DeleteObjects"}]})})
    expect(tab.dialog).to_contain_text("did you mean `s3:DeleteObject`?")
    expect(tab.dialog).not_to_contain_text("This policy is valid")
    tab.fill({"Policy document": json.dumps({"Statement": [{**statement, "Effect": "Allow"}, denial]})})
    expect(tab.dialog).to_contain_text("This policy is valid")
    store.shell(tab.confirm())
    tab.click("Create key")
    tab.confirm({"Expires": "1"})
    key = tab.dialog.locator(".copyable code").all_text_contents()[:2]
    tab.click("Done")
    tab.open("access", kind="group")
    tab.click("Create group")
    tab.confirm({"Name": "staff"})
    tab.click("Add member")
    tab.confirm({"Name": "carol"})
    tab.click("Attach policy")
    tab.confirm({"Policy": "write-only"})
    assert [it["GroupName"] for it in store.client("iam").list_groups_for_user(UserName="carol")["Groups"]] == ["staff"]

    carol = new_tab().sign_in(key)
    store.s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    carol.open("browse", bucket=bucket)
    carol.click("Share a")
    carol.confirm({"Valid for": "7 days"})
    expect(carol.dialog).to_contain_text("(in 24 h), the latest that your key or sign-in allows")

    tab.open("explain")
    for label, value in {"Who": "carol", "Action": "DeleteObject", "Bucket": bucket, "Key or prefix": "a"}.items():
        tab.main.get_by_label(label).fill(value)
    tab.click("Explain")
    expect(tab.main.get_by_role("row", name="s3:DeleteObject")).to_contain_text("KeepAll")


def test_a_worker_is_throttled_and_paused_with_the_keyboard_alone(store, tab):
    def worker():
        return next(it for it in json.loads(store.admin("worker list --json"))["workers"] if it["name"] == "rebalance")

    tab.open("work", all=1)
    tab.page.get_by_role("button", name="Throttle rebalance").focus()
    with tab.page.expect_response(re.compile("/workers$")):
        pass
    for key in ["Enter", "Control+a", "7", "Enter"]:
        tab.page.keyboard.press(key)
    row = tab.page.get_by_role("row", name="Throttle rebalance")
    expect(row).to_contain_text("7 %")
    for key in ["Tab", "Enter", "Enter"]:
        tab.page.keyboard.press(key)
    expect(row).to_contain_text("paused")
    assert (worker()["state"], worker()["pace_percent"]) == ("paused", 7)
    tab.open("work")
    expect(tab.main.locator(".badge", has_text="idle")).to_have_count(0)
    tab.click("Resume rebalance")
    tab.confirm()
    expect(row).to_have_count(0)
    assert worker()["state"] != "paused"
    tab.open("work", all=1)
    tab.click("Throttle rebalance")
    for key in ["Control+a", "Delete", "Enter"]:
        tab.page.keyboard.press(key)
    expect(row).to_contain_text("50 %")


def test_the_loss_of_the_only_node_names_the_objects(store, tab, bucket):
    store.s3.put_object(Bucket=bucket, Key="film", Body=b"film")
    tab.open("topology")
    tab.main.locator(".node > .unit-title").click()
    expect(tab.region("If it is lost")).to_contain_text(f"{bucket}/film")
    expect(tab.region("If it is lost")).to_contain_text("Writes would stop")
    tab.open("replication")
    expect(tab.main).to_contain_text("This store has one region")


@on_cluster
def test_the_backlog_and_the_cost_of_each_loss_are_shown(store, tab, bucket):
    store.admin("policy create far --erasure 4+2 --region-copy us-east-1 --region-copy west=2+1")
    store.admin(f"bucket set-policy {bucket} far")
    # The lag is unknown until a worker in west has checked the bucket for older objects.
    worker = store.start_role("worker", "w3", free_port(), '[cluster]\nregion = "west"')
    wait("the backfill", lambda: json.loads(tab.api("GET", "admin/v1/replication?limit=1")[1])["totals"]["largest_lag_ms"] == 0)
    worker.terminate()
    worker.wait()
    store.s3.put_object(Bucket=bucket, Key="<pending>", Body=random.randbytes(1 << 20))
    wait("a reading of the lag", lambda: any(it["largest_lag_ms"] for it in json.loads(
        tab.api("GET", "admin/v1/replication?minutes=1")[1]).get("lag_history", [])))
    tab.open("replication")
    assert "L" in tab.region("Backlog").locator("figure path").get_attribute("d")
    expect(tab.region("Backlog").get_by_role("row", name=bucket)).to_contain_text("west")
    expect(tab.region("Objects that west lacks")).to_contain_text(f"{bucket}/<pending>")

    tab.open("topology")
    for _, port in store.gateways:
        expect(tab.region("Gateways and workers").get_by_role("row", name=f":{port}")).to_contain_text(re.compile("gateway.*online"))
    expect(tab.region("Database servers")).to_contain_text("leader")
    for unit, texts in [
        ("Zone a", ["zones and machines of the database's servers", "No object would be lost", "Writes would stop"]),
        ("Region us-east-1", ["The database may be lost with region us-east-1", "would be lost", f"{bucket}/<pending>"]),
        ("Region west", ["No object would be lost"]),
        ("Node n4", ["No object would be lost", "Writes would stop"]),
    ]:
        tab.page.get_by_role("button", name=f"{unit}:").click()
        for text in texts:
            expect(tab.region("If it is lost")).to_contain_text(text)
    expect(tab.main).to_contain_text("open the console of a gateway in west")

    tab.open("settings", bucket=bucket)
    tab.click("Add rule", tab.region("Replication"))
    store.shell(tab.confirm({"Prefix": "raw/"}))
    expect(tab.region("Replication")).to_contain_text("raw/: copy to west")


@on_cluster
def test_the_topology_shows_the_last_drill(store: Store, tab: Tab) -> None:
    store.admin("worker run drill")
    wait("the drill passes", lambda: json.loads(store.admin("status --json"))["drills"][0]["passed_ms"])
    tab.open("topology")
    expect(tab.main).to_contain_text(re.compile("Last passed .* rows in all tables"))


@on_cluster
def test_a_topology_larger_than_a_page_loads_only_the_drives_of_the_selected_node(new_tab):
    # With pages of 2 instead of 100, the shared cluster is a large one. scale.py runs 1,000 drives.
    script = (ROOT / "console/web/operations/topology.js").read_text()
    assert "const PAGE = 100;" in script
    tab = new_tab()
    tab.page.route("**/operations/topology.js", lambda route: route.fulfill(
        body=script.replace("const PAGE = 100;", "const PAGE = 2;"), content_type="text/javascript"))
    tab.sign_in()
    nodes, drives = tab.main.locator(".node > .unit-title > .name"), tab.main.locator(".drive")
    with tab.page.expect_response(re.compile(r"/topology\?")) as response:
        tab.open("topology")
    assert response.value.json()["drives"] == []
    expect(tab.main).to_contain_text("4 nodes")
    expect(tab.main.locator(".zone")).to_have_count(4)
    expect(nodes).to_have_text(["n1", "n2"])
    expect(tab.page.get_by_role("button", name="Node n1:")).to_contain_text("2 drives")
    tab.click("Add drive")
    assert tab.dialog.get_by_label("Node").first.evaluate("it => it.tagName") == "INPUT"
    tab.click("Cancel")

    tab.page.get_by_role("button", name="Node n1:").click()
    expect(drives).to_have_count(2)
    drives.first.click()
    expect(tab.page.get_by_label("Selection")).to_contain_text("n1/disk1")
    expect(tab.region("If it is lost")).to_contain_text("No object would be lost")
    tab.page.get_by_role("button", name="Zone c:").click()
    expect(tab.page.get_by_label("Selection")).to_contain_text("Drives2")
    expect(drives).to_have_count(0)
    tab.main.get_by_role("link", name="Next page").click()
    expect(nodes).to_have_text(["n3", "n4"])
    assert tab.main.get_by_role("link", name="Next page").count() == 0


@on_cluster
def test_the_charts_add_up_both_gateways(store, tab, bucket):
    def refusals():
        traffic = json.loads(tab.api("GET", "admin/v1/traffic?minutes=20")[1])
        return sum(it["client_errors"] for it in traffic["periods"])

    def counted():
        pages = [fetch(f"http://127.0.0.1:{port}/metrics")[2].decode() for _, port in store.gateways]
        return [sum(map(int, re.findall(r'holdfast_s3_requests_total\{.*status="4\d\d"\} (\d+)', it))) for it in pages]

    for port, _ in store.gateways:
        assert fetch(f"http://127.0.0.1:{port}/{bucket}/none")[0] == 403
    assert all(counted())
    wait("the next sample", lambda: refusals() == sum(counted()))
    tab.open("overview")
    expect(tab.region("Traffic")).to_contain_text("The sum of 2 gateways")
    expect(tab.region("Traffic").locator("figure h3")).to_have_text(
        ["Requests", "Errors", "Throughput", "Latency", "Replication lag"])
    expect(tab.main.locator("figure", has_text="Latency").locator("path.good")).to_have_attribute("d", re.compile(r"^M[\d.]+ [\d.]+h"))
    periods = json.loads(tab.api("GET", "admin/v1/traffic?minutes=20")[1])["periods"]
    assert sum(it["latency_counts"][-1] for it in periods) >= sum(counted())


def test_a_key_that_can_not_be_replicated_is_shown_as_text(store, tab, bucket):
    on, copy = {"Status": "Enabled"}, f"{bucket}-copy"
    store.s3.create_bucket(Bucket=copy)
    for name in [bucket, copy]:
        store.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=on)
    store.s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={
        "Role": "", "Rules": [on | {"Prefix": "", "Destination": {"Bucket": f"arn:aws:s3:::{copy}"}}]})
    store.s3.put_object(Bucket=bucket, Key="<b>x", Body=b"x", SSECustomerAlgorithm="AES256", SSECustomerKey=b"k" * 32)
    tab.open("links")
    expect(tab.main).to_contain_text(re.compile(f"{copy}.*differs.*<b>x: .*SSE-C"))
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_the_space_page_names_each_kind_and_its_command(store, tab, bucket):
    store.s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    tab.open("overview")
    tab.page.get_by_role("link", name="Where the space is").click()
    expect(tab.region("Where the space is")).to_contain_text(re.compile("Objects.*aws s3 rm.*Garbage"))
    expect(tab.main.get_by_role("row").filter(has_text="orphans")).to_contain_text(re.compile("Data that.*reconcile.*not counted"))


def test_no_page_is_wider_than_a_phone_or_fetches_from_another_host(store, new_tab, bucket):
    tab = new_tab(viewport={"width": 360, "height": 700}, color_scheme="dark")
    addresses = []
    tab.page.on("request", lambda request: addresses.append(request.url))
    tab.sign_in()
    for page in ["overview", "buckets", "browse", "settings", "history", "diff", "shares", "topology", "replication", "work",
                 "usage", "links", "storage", "access", "explain"]:
        tab.open(page, bucket=bucket)
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= 360, page
        assert tab.main.locator("h1").count() == 1, page
    assert [it for it in addresses if not it.startswith(store.console)] == []
