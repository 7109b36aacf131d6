"""Signing in, and what other sites and plain requests can't do."""

import json

import pytest
from lab import ROOT_KEY, Serve, fetch
from playwright.sync_api import expect

OWN = {"x-holdfast-console": "1"}
BROWSER = {"Accept": "text/html,*/*", "User-Agent": "Mozilla/5.0"}


def sign_in(store, key, headers=None):
    body = json.dumps({"access_key": key[0], "secret_key": key[1]}).encode()
    return fetch(f"{store.console}api/session", "POST", body, {**OWN, **(headers or {})})


def cookie_of(response):
    return {"Cookie": response[1]["Set-Cookie"].split(";")[0]}


def test_the_browser_keeps_no_secret_and_signing_out_ends_the_session(store, tab):
    [cookie] = tab.context.cookies()
    assert (cookie["httpOnly"], cookie["sameSite"], cookie["path"]) == (True, "Strict", "/console/api")
    assert ROOT_KEY[1] not in json.dumps(tab.context.storage_state()) + tab.api("GET", "session")[1] + tab.page.content()
    stored = b"".join(it.read_bytes() for it in (store.folder / "data").rglob("*.db*") if it.is_file())
    assert stored and cookie["value"].encode() not in stored
    copy = {"Cookie": f"{cookie['name']}={cookie['value']}"}
    assert fetch(f"{store.console}api/session", headers=copy)[0] == 200
    tab.click("Sign out")
    expect(tab.main).to_contain_text("Sign in to Holdfast")
    assert fetch(f"{store.console}api/session", headers=copy)[0] == 401


def test_every_route_needs_a_session(store):
    for path in ["session", "buckets", "s3", "archive", "shares", "keys", "jobs", "policy-check", "admin/v1/status"]:
        for method in ["GET", "PUT", "DELETE"]:
            assert fetch(f"{store.console}api/{path}", method, headers=OWN)[0] == 401, (method, path)


def test_a_page_on_the_s3_port_can_not_use_the_session(store, tab, bucket):
    store.s3.put_object(Bucket=bucket, Key="page.html", Body=b"<p>", ContentType="text/html")
    link = json.loads(tab.api("POST", "shares", {"bucket": bucket, "key": "page.html", "seconds": 60})[1])
    tab.page.goto(link["url"])
    outcomes = tab.page.evaluate("""([api, bucket]) => Promise.allSettled([
        fetch(`${api}s3?bucket=${bucket}&key=page.html`, { credentials: "include" }),
        fetch(`${api}s3?bucket=${bucket}&key=page.html`, { method: "DELETE", credentials: "include", headers: { "x-holdfast-console": "1" } }),
        fetch(`${api}jobs`, { method: "POST", mode: "no-cors", credentials: "include", body: JSON.stringify({ bucket, prefix: "" }) }),
    ]).then(all => all.map(it => it.status))""", [f"{store.console}api/", bucket])
    assert outcomes == ["rejected"] * 3
    # Browsers send no Sec-Fetch-Site over plain HTTP to another machine.
    cookie = cookie_of(sign_in(store, ROOT_KEY))
    assert fetch(f"{store.console}api/s3?bucket={bucket}&key=page.html", "DELETE", headers=cookie)[0] == 403
    assert bucket.encode() not in fetch(f"{store.console}api/jobs", headers=cookie)[2]
    assert store.keys(bucket) == ["page.html"]
    assert b"both served from" in sign_in(store, ROOT_KEY, {"Origin": store.s3_url})[2]


def test_failed_sign_ins_are_limited(store, new_tab):
    key = store.new_user("dave", ("s3:ListAllMyBuckets", "*"))
    assert sign_in(store, (f" {key[0]}", f"{key[1]}\r\n"))[0] == 200
    assert [sign_in(store, (key[0], "wrong"))[0] for _ in range(11)] == [401] * 10 + [429]
    tab = new_tab()
    tab.page.goto(store.console)
    tab.submit_key(key)
    expect(tab.main).to_contain_text("Too many failed sign-ins")
    assert sign_in(store, ROOT_KEY)[0] == 200


@pytest.mark.parametrize("store", ["cluster"], indirect=True)
def test_policies_see_the_client_behind_a_trusted_proxy(store):
    condition = {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}, "Bool": {"aws:SecureTransport": "true"}}
    key = store.new_user("erin", (["s3:ListAllMyBuckets", "admin:ListDrives"], "*", condition))
    cookie = cookie_of(sign_in(store, key))
    for address, scheme, expected in [("192.0.2.7", "https", 200), ("192.0.2.7", "http", 403), ("198.51.100.7", "https", 403)]:
        headers = {**cookie, "X-Forwarded-For": address, "X-Forwarded-Proto": scheme}
        assert [fetch(f"{store.console}api/{path}", headers=headers)[0] for path in ["s3", "admin/v1/drives"]] == [expected] * 2


def test_both_ports_lead_a_browser_to_the_console_unless_it_is_off():
    with Serve() as store:
        assert b"<title>Holdfast" in fetch(store.admin_url, headers=BROWSER)[2]
        status, _, page = fetch(store.s3_url, headers=BROWSER)
        assert status == 403 and store.console.encode() in page
        assert all(b"AccessDenied" in fetch(url)[2] for url in [store.s3_url, store.admin_url])

        settings = store.folder / "serve.toml"
        settings.write_text("[admin]\nconsole = false\n")
        store.restart()
        assert all(b"AccessDenied" in fetch(url, headers=BROWSER)[2] for url in [store.s3_url, store.console])
        settings.write_text("")
        store.restart()
        log = (store.folder / "serve.log").read_text()
        assert store.console in log and "sign-in" not in log
