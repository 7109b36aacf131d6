"""The console in Chromium: signing in through a provider, personal keys, and managing roles."""

import contextlib
import json
import os
import re
import shutil
import sqlite3

import pytest
from calls import (
    audit_text,
    client,
    deny,
    error_of,
    events,
    everywhere,
    key_of,
    policy,
    refusal,
    role_arn,
)
from issuers import KeyServer
from lab import fetch, wait
from lab.browser import Tab, launch
from playwright.sync_api import expect, sync_playwright
from test_later_denies import outcome, replicate


@pytest.fixture(scope="module")
def browser():
    if not shutil.which("chromium-headless-shell") and os.environ.get("CI") != "true":
        pytest.skip("chromium-headless-shell is not installed")
    with sync_playwright() as playwright:
        yield launch(playwright)


@pytest.fixture
def tab(browser, store):
    tab = Tab(browser, store)
    yield tab
    tab.context.close()
    assert tab.problems == []


@pytest.fixture
def offered(store, provider):
    (store.folder / "secrets/client").write_text("a-client-secret\n")
    store.admin(f"iam oidc-provider set {provider.url} --console-client console --client-secret-file client "
                "--group viewers=read-only --group editors=read-write --group admins=admin")
    yield provider
    store.admin(f"iam oidc-provider delete {provider.url}")


def sign_in(tab, provider, subject, button="Authorize", query=""):
    tab.page.goto(f"{tab.store.console}{query}#/shares")
    tab.click(f"Sign in with 127.0.0.1:{provider.port}")
    tab.page.get_by_placeholder("sub").fill(subject)
    tab.click(button)


@everywhere
def test_a_person_gets_the_policies_of_their_groups_and_their_links_outlast_the_sign_in(store, bucket, tab, offered):
    offered.add_user("u1", preferred_username="<b>Ann", groups=["viewers", "other"])
    sign_in(tab, offered, "u1")
    expect(tab.page.locator(".who")).to_contain_text("<b>Ann")
    expect(tab.main).to_contain_text("Share links")
    assert "code=" not in tab.page.url and tab.page.evaluate("sessionStorage.length") == 0
    target = f"s3?bucket={bucket}&key=a"
    assert tab.api("GET", target) == (200, "content") and tab.api("DELETE", target)[0] == 403
    assert tab.api("GET", "admin/v1/status")[0] == 403
    link = json.loads(tab.api("POST", "shares", {"bucket": bucket, "key": "a", "seconds": 600})[1])["url"]
    assert fetch(link)[2] == b"content"
    assert [it["url"] for it in json.loads(tab.api("GET", "shares")[1])["shares"]] == [link]
    tab.click("Sign out")
    expect(tab.main).to_contain_text("Sign in to Holdfast")
    assert tab.api("GET", target)[0] == 401 and fetch(link)[2] == b"content"
    store.admin("iam session revoke --subject u1")
    assert fetch(link)[0] >= 400
    own = [it for it in events(audit_text(store)).values() if it.get("principal", {}).get("subject") == "u1"]
    assert {"SignIn", "DeleteObject", "CreateShare", "SignOut"} <= {it.get("operation") for it in own}
    assert {it["principal"]["name"] for it in own if it.get("operation") == "CreateShare"} == {"<b>Ann"}
    assert "a-client-secret" not in audit_text(store)


def new_key(tab, **fields):
    status, text = tab.api("POST", "keys", {"description": "script", **fields})
    assert status == 200, text
    return tuple(json.loads(text)[it] for it in ["access_key", "secret_key", "session_token"])


def sessions(store, subject):
    return json.loads(store.admin(f"--json iam session list --subject {subject}"))["sessions"]


def switch_to(tab, provider, subject):
    tab.click("Sign out")
    expect(tab.main).to_contain_text("Sign in to Holdfast")
    sign_in(tab, provider, subject)
    expect(tab.main).to_contain_text("Share links")


@everywhere
def test_a_personal_key_outlasts_the_sign_in_within_the_bound_and_creates_no_keys(store, bucket, tab, offered):
    def set_lifetime(text):
        store.admin(f"iam oidc-provider set {offered.url} --console-client console --client-secret-file client "
                    f"--group admins=admin --key-lifetime {text}")

    def hours_of(kind):
        return [round((it["expires_ms"] - it["created_ms"]) / 3_600_000) for it in sessions(store, "boss") if it["kind"] == kind]

    for subject in ["boss", "deputy"]:
        offered.add_user(subject, groups=["admins"])
    sign_in(tab, offered, "boss")
    expect(tab.main).to_contain_text("Share links")
    first = new_key(tab, seconds=10**9)
    assert hours_of("personal key") == [12]
    set_lifetime("30d")
    tab.open("keys")
    tab.click("Create key")
    tab.fill({"What is it for?": "<b>laptop"})
    tab.click("Create", tab.dialog)
    tab.click("rclone")
    lines = dict(re.findall(r"(\w+) = (\S+)", tab.region("Client configuration").locator("code").inner_text()))
    key = lines["access_key_id"], lines["secret_access_key"], lines["session_token"]
    tab.click("Done")
    for _ in range(3):
        assert tab.api("POST", "shares", {"bucket": bucket, "key": "a", "seconds": 86_400})[0] == 200
    assert sorted(hours_of("personal key")) == [12, 720] and hours_of("signer of share links") == [720]

    # The key has all rights in S3, and none that lead to other credentials.
    switch_to(tab, offered, "deputy")
    s3, sts = client(store, "s3", key), client(store, "sts", key)
    s3.put_object(Bucket=bucket, Key="b", Body=b"mine")
    assert sts.get_caller_identity()["Arn"].endswith("/boss")
    store.admin(f"iam user create {bucket}")
    store.admin(f"iam role create {bucket}")
    assert error_of(client(store, "iam", key).create_access_key, UserName=bucket) == "AccessDenied"
    assert error_of(sts.assume_role, RoleArn=role_arn(bucket), RoleSessionName="chained") == "AccessDenied"
    assert error_of(sts.get_session_token) == "AccessDenied"
    variables = "HOLDFAST_ACCESS_KEY='{}' HOLDFAST_SECRET_KEY='{}' HOLDFAST_SESSION_TOKEN='{}'".format(*key)
    with pytest.raises(AssertionError, match="only for S3"):
        store.shell(f"{variables} holdfast admin --endpoint {store.admin_url} iam key create --user {bucket}")
    assert tab.api("POST", "session", {"access_key": key[0], "secret_key": key[1]})[0] == 401

    # Only its owner sees and revokes it, also in a later sign-in.
    assert json.loads(tab.api("GET", "keys")[1])["keys"] == [] and tab.api("DELETE", f"keys?id={key[0]}")[0] == 404
    switch_to(tab, offered, "boss")
    tab.open("keys")
    expect(tab.main.locator("tbody tr")).to_have_count(2)
    expect(tab.main).to_contain_text("<b>laptop")
    tab.click(f"Revoke {first[0]}")
    tab.confirm()
    assert error_of(client(store, "s3", first).list_buckets) == "InvalidToken"
    for _ in range(19):
        new_key(tab)
    assert tab.api("POST", "keys", {"description": "one too many"})[0] == 409

    # A lower bound shortens what exists, and a higher one brings nothing back.
    set_lifetime("2h")
    assert set(hours_of("personal key") + hours_of("signer of share links")) == {2}
    [signer] = [it for it in sessions(store, "boss") if it["kind"] == "signer of share links"]
    assert {it["expires_ms"] for it in json.loads(tab.api("GET", "shares")[1])["shares"]} == {signer["expires_ms"]}
    assert s3.get_object(Bucket=bucket, Key="b")["Body"].read() == b"mine"
    set_lifetime("0")
    assert "turned off" in tab.api("POST", "keys", {"description": "refused"})[1]
    set_lifetime("30d")
    assert error_of(s3.list_buckets) in ["ExpiredToken", "InvalidToken"]
    last = client(store, "s3", new_key(tab))
    last.list_buckets()
    store.admin("iam session revoke --subject boss")
    assert error_of(last.list_buckets) == "InvalidToken" and sessions(store, "boss") == []


@everywhere
def test_the_operator_opens_the_console_to_an_accounts_provider(store, bucket, tab, offered):
    created = json.loads(store.admin(f"--json iam account create {bucket}"))
    root = created["access_key"], created["secret_key"]
    iam = client(store, "iam", root)
    client(store, "s3", root).create_bucket(Bucket=f"{bucket}-team")
    arn = iam.create_open_id_connect_provider(Url=offered.url, ClientIDList=["sts"])["OpenIDConnectProviderArn"]
    show = f"iam --account {bucket} oidc-provider show {offered.url}"
    provider_id = json.loads(store.admin(f"--json {show}"))["id"]
    begin = {"provider": provider_id, "redirect_uri": store.console}
    tab.page.goto(f"{store.console}?provider={provider_id}")
    expect(tab.main).to_contain_text("This sign-in address is not valid")
    assert tab.api("POST", "providers", begin)[0] == 401

    put = f"iam --account {bucket} oidc-provider set {offered.url} --console-client console --client-secret-file client --group staff=admin"
    store.admin(put)
    assert "can't be reached" in tab.api("POST", "providers", begin)[1]
    store.admin(f"{put} --private-network")
    iam.add_client_id_to_open_id_connect_provider(OpenIDConnectProviderArn=arn, ClientID="other")
    assert f"/console/?provider={provider_id}" in store.admin(show)
    assert json.loads(tab.api("GET", "providers")[1]) == [f"127.0.0.1:{offered.port}"]

    # The first account has a provider of the same issuer, whose groups don't apply here.
    offered.add_user("member", groups=["staff", "admins"])
    tab.page.goto("about:blank")
    sign_in(tab, offered, "member", query=f"?provider={provider_id}")
    expect(tab.page.locator(".who")).to_contain_text(f"Account {bucket}")
    assert tab.api("GET", "admin/v1/status")[0] == 403 and tab.api("GET", f"s3?bucket={bucket}&key=a")[0] == 403
    s3 = client(store, "s3", new_key(tab))
    assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == [f"{bucket}-team"]

    # The exception for the private network covers no redirect, and this server's keys are behind one.
    with KeyServer() as redirecting:
        team = f"iam --account {bucket} oidc-provider"
        assert "responded with 302" in store.admin(f"{team} set {redirecting.url} --audience a --private-network 2>&1")
        store.admin(f"{team} delete {redirecting.url}")

    store.admin(f"iam --account {bucket} oidc-provider set {offered.url} --audience sts")
    assert error_of(s3.list_buckets) in ["ExpiredToken", "InvalidToken"]
    assert tab.api("GET", f"s3?bucket={bucket}-team")[0] == 403 and tab.api("GET", f"providers?id={provider_id}")[0] == 404
    iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=arn)


def test_the_code_of_another_provider_is_not_sent_to_an_accounts_provider(store, name, tab, offered):
    store.admin(f"iam account create {name}")
    team = f"iam --account {name} oidc-provider"
    store.admin(f"{team} set {offered.url} --console-client console --client-secret-file client --group staff=admin --private-network")
    own = f"{store.console}?provider={json.loads(store.admin(f'--json {team} show {offered.url}'))['id']}"
    offered.add_user("member", groups=["staff"])
    sent = []
    tab.page.on("request", lambda it: it.method == "POST" and it.url.endswith("/api/session") and sent.append(it))

    def return_to(address):
        """Begins at the account's address, and comes back to `address` with a valid code and state."""
        def redirect(route):
            query = route.fetch(max_redirects=0).headers["location"].removeprefix(f"{own}&")
            route.fulfill(status=302, headers={"location": address + query})

        tab.page.goto("about:blank")
        tab.page.goto(f"{own}#/shares")
        tab.click(f"Sign in with 127.0.0.1:{offered.port}")
        tab.page.get_by_placeholder("sub").fill("member")
        tab.page.route(re.compile(rf"^{re.escape(offered.url)}/oauth2/authorize"), redirect, times=1)
        tab.click("Authorize")

    other = json.loads(store.admin(f"--json iam oidc-provider show {offered.url}"))["id"]
    for address in [f"{store.console}?", f"{store.console}?provider={other}&", f"{own}&iss=https://other.example&"]:
        return_to(address)
        expect(tab.main).to_contain_text("came from another provider")
        assert sent == []
    return_to(f"{own}&iss={offered.url}/&")
    expect(tab.page.locator(".who")).to_contain_text(f"Account {name}")

    # A provider that is created again has another address, and none of the old one's people.
    s3 = client(store, "s3", new_key(tab))
    store.admin(f"{team} delete {offered.url}")
    store.admin(f"{team} set {offered.url} --console-client console --group staff=admin --private-network")
    assert error_of(s3.list_buckets) == "InvalidToken" and tab.api("GET", "session")[0] == 401
    assert tab.api("GET", f"providers?id={own.partition('=')[2]}")[0] == 404
    store.admin(f"{team} delete {offered.url}")


@contextlib.contextmanager
def unfinished_upgrade(store):
    with contextlib.closing(sqlite3.connect(store.folder / "data/metadata/holdfast.db", isolation_level=None)) as database:
        [current] = database.execute("SELECT value FROM meta WHERE name = 'oldest_binary'")
        update = "UPDATE meta SET value = ? WHERE name = 'oldest_binary'"
        database.execute(update, ["0.23.0"])
        try:
            yield
        finally:
            database.execute(update, current)


def test_during_an_upgrade_nothing_outlasts_a_sign_in(store, bucket, tab, offered):
    offered.add_user("early", groups=["editors"])
    sign_in(tab, offered, "early")
    expect(tab.main).to_contain_text("Share links")
    store.admin(f"iam account create {bucket}")
    console = f"oidc-provider set {offered.url} --console-client console --group editors=read-write"
    with unfinished_upgrade(store):
        status, text = tab.api("POST", "keys", {"description": "early"})
        assert status == 400 and "once the upgrade" in text
        for words in [f"{console} --key-lifetime 30d", f"--account {bucket} {console}",
                      f"--account {bucket} oidc-provider set {offered.url} --audience a --private-network"]:
            with pytest.raises(AssertionError, match="once the upgrade"):
                store.admin(f"iam {words}")
        link = json.loads(tab.api("POST", "shares", {"bucket": bucket, "key": "a", "seconds": 600})[1])["url"]
    assert fetch(link)[2] == b"content"
    tab.click("Sign out")
    expect(tab.main).to_contain_text("Sign in to Holdfast")
    assert fetch(link)[0] >= 400


def test_a_signed_in_person_can_delete_a_folder(store, bucket, tab, offered):
    offered.add_user("u2", groups=["editors"])
    sign_in(tab, offered, "u2")
    expect(tab.main).to_contain_text("Share links")
    assert tab.api("POST", "jobs", {"bucket": bucket, "prefix": ""})[0] == 200
    wait("the deletion", lambda: not store.keys(bucket))


def test_a_tagged_sign_in_needs_the_right_to_tag_sessions(tab, offered):
    for group, expected in [("editors", "sts:TagSession"), ("admins", "Share links")]:
        offered.add_user(group, groups=[group], **{"https://aws.amazon.com/tags/principal_tags/team": "red"})
        sign_in(tab, offered, group)
        expect(tab.main).to_contain_text(expected)


def test_a_sign_in_that_fails_says_why(store, tab, offered):
    offered.add_user("u3", groups=["guests"])
    for button, expected in [("Authorize", "None of your groups (guests)"), ("Deny", "The provider refused")]:
        sign_in(tab, offered, "u3", button)
        expect(tab.main).to_contain_text(expected)
    tab.page.goto(f"{store.console}?code=stolen&state=other")
    expect(tab.main).to_contain_text("was not started in this tab")
    assert tab.api("GET", "session")[0] == 401


def test_an_administrator_manages_providers_roles_and_sessions(store, name, tab, provider):
    tab.sign_in().open("access", kind="oidc-provider")
    tab.click("Create provider")
    tab.page.get_by_label("Request missing claims").check()
    command = tab.confirm({"Issuer": provider.url, "Audiences": "a b", "Subject claims": "oid"})
    assert "--subject-claim oid --userinfo" in command
    expect(tab.region("Settings")).to_contain_text("Requested from userinfo")
    expect(tab.region("Settings")).to_contain_text("a b")
    store.shell(command)
    tab.open("access", kind="role")
    tab.click("Create role")
    tab.confirm({"Name": name})
    tab.click("Settings")
    store.shell(tab.confirm({"Longest session": "120"}))
    session = key_of(client(store, "sts").assume_role(RoleArn=role_arn(name), RoleSessionName="run", DurationSeconds=7200))
    s3 = client(store, "s3", session)
    tab.open("explain", request=refusal(s3.list_buckets)["ResponseMetadata"]["RequestId"])
    expect(tab.main).to_contain_text("s3:ListAllMyBuckets")
    tab.open("holder", kind="role", name=name)
    tab.click(f"Revoke {session[0]}")
    store.shell(tab.confirm())
    assert error_of(s3.list_buckets) != "AccessDenied"


def test_later_denies_hold_back_the_rule_of_a_person_whom_usage_names_by_subject(store, bucket, tab, offered):
    def set_groups(groups):
        store.admin(f"iam oidc-provider set {offered.url} --console-client console --client-secret-file client {groups}")

    def copied(number):
        return [it for it in ["secret", "group", "other"] if outcome(store, bucket, f"{it}/{number}") == "COMPLETED"]

    offered.add_user("mal", preferred_username="boss", groups=["admins"])
    sign_in(tab, offered, "mal")
    expect(tab.main).to_contain_text("Share links")
    s3 = client(store, "s3", new_key(tab))
    replicate(store, s3, bucket)
    saved = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]
    with unfinished_upgrade(store), pytest.raises(s3.exceptions.ClientError, match="once the upgrade"):
        s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=saved)
    wait("the person's usage", lambda: "federated-user/boss [mal]" in store.admin("usage --by user --csv"), 90)

    person = client(store, "sts", new_key(tab)).get_caller_identity()["Arn"]
    only_person = deny("s3:GetObject", f"arn:aws:s3:::{bucket}/secret/*", ArnEquals={"aws:PrincipalArn": person})
    store.s3.put_bucket_policy(Bucket=bucket, Policy=policy(only_person | {"Principal": "*"}))
    for name in ["group", "other"]:
        (store.folder / "deny.json").write_text(policy(deny("s3:GetObject", f"arn:aws:s3:::{bucket}/{name}/*")))
        store.admin(f"iam policy create {bucket}-{name} deny.json")
    others = f"--group others={bucket}-other"
    set_groups(f"--group admins={bucket}-group {others}")
    assert copied(1) == ["other"]
    set_groups(others)
    assert copied(2) == ["other"]
    store.admin(f"iam oidc-provider delete {offered.url}")
    set_groups("--group admins=admin")
    assert copied(3) == ["other"]
    store.s3.delete_bucket_replication(Bucket=bucket)
