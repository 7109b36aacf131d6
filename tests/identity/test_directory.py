"""Sign-in with the passwords of a real OpenLDAP server, and of Samba's Active Directory."""

import concurrent.futures
import contextlib
import json
import re
import signal
import socket
import sqlite3
import urllib.parse

import pytest
from botocore.exceptions import ClientError
from calls import (
    audit_text,
    client,
    error_of,
    everywhere,
    is_allowed,
    key_of,
    policy,
    role_arn,
)
from lab import Serve, fetch, free_port, self_signed, wait
from lab.advice import Advice
from lab.browser import Tab, launch
from lab.directories import BASE, BIND_PASSWORD, OpenLdap, Samba, password_of
from minio.credentials import LdapIdentityProvider
from minio_lab import PROGRAMS, Minio
from playwright.sync_api import expect, sync_playwright
from test_later_denies import outcome, replicate
from test_restored_access import Lab


@pytest.fixture(scope="module")
def ldap():
    with OpenLdap() as directory:
        directory.add_person("somebody")
        yield directory


@pytest.fixture
def connect(store, ldap):
    def connect(options="", servers=ldap.url):
        return store.admin(f"iam ldap set {servers} {ldap.options(store.folder)} {options} 2>&1")

    yield connect
    store.admin("iam ldap delete || true")


def sign_in(store, name, password=None, **options):
    """Uses MinIO's client, which puts the password into the query."""
    key = LdapIdentityProvider(store.s3_url, name, password or password_of(name), **options).retrieve()
    return key.access_key, key.secret_key, key.session_token


def attempt(store, name, password, headers=None):
    """The status and the message of a sign-in with a form."""
    form = urllib.parse.urlencode({"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15", "LDAPUsername": name, "LDAPPassword": password})
    status, _, body = fetch(store.s3_url, "POST", form.encode(), headers)
    return status, "".join(re.findall("<Message>(.*)</Message>", body.decode()))


def works(store, key):
    try:
        return bool(client(store, "sts", key).get_caller_identity())
    except ClientError as error:
        assert error.response["Error"]["Code"] == "InvalidClientTokenId", error
        return False


def may_write(store, key, bucket, name="b"):
    return is_allowed(client(store, "s3", key).put_object, Bucket=bucket, Key=name)


def after_check(store, what, is_so):
    store.admin("worker run directory")
    wait(what, is_so)


def status(store):
    return store.admin("--json status || true")


def refusal(call, *arguments):
    with pytest.raises(AssertionError) as caught:
        call(*arguments)
    return str(caught.value)


def test_the_command_names_what_is_wrong(store, ldap, connect, name, tmp_path):
    ldap.add_group(name)
    ldap.add(f"cn={name},ou=people,{BASE}", "objectClass: groupOfNames", f"member: {ldap.admin_dn}")
    good = f"iam ldap set {ldap.url} {ldap.options(store.folder)}"
    (store.folder / "wrong").write_text("wrong")
    for line, cause in [
        (good.replace(ldap.ca, self_signed(tmp_path)[0]), "certificate is not accepted"),
        (good.replace("file bind-password", "file wrong"), "Check the bind DN and its password"),
        (good.replace(f"--base {BASE}", f"--base ou=none,{BASE}"), "does not exist there"),
        (good.replace(ldap.url, f"127.0.0.1:{free_port()}"), "can't connect"),
        (f"{good} --user-filter '(mail=%s)'", "no person below the base matches"),
        (f"{good} --group typo=admin", "group typo is not in the directory"),
        (f"{good} --group {name}=admin", "Give its DN"),
        (f"{good} --person somebody=typo", "policy/typo was not found"),
    ]:
        assert cause in refusal(store.admin, line)
    assert "no such directory" in refusal(store.admin, "iam ldap show")

    connect(f"--group cn={name},ou=groups,{BASE}=read-only")
    without_password = good.removesuffix(" --bind-password-file bind-password")
    store.admin(without_password)
    assert "Give the bind password" in refusal(store.admin, without_password.replace(ldap.url, ldap.plain_url))
    assert client(store, "iam").list_open_id_connect_providers()["OpenIDConnectProviderList"] == []


@everywhere
def test_people_lose_what_the_directory_takes_from_them(store, ldap, connect, bucket):
    people = {it: ldap.add_person(f"{bucket}-{it}") for it in ["disabled", "deleted", "removed", "demoted", "renamed", "locked"]}
    team = ldap.add_group(f"{bucket}-team", *people.values())
    editors = ldap.add_group(f"{bucket}-editors", team)
    # Groups may contain each other.
    ldap.change(team, "add", "member", editors)
    ldap.add_group(f"{bucket}-viewers", people["demoted"])
    connect(f"--group {bucket}-editors=admin --group {bucket}-viewers=read-only", ldap.plain_url)
    keys = {it: sign_in(store, f"{bucket}-{it}") for it in people}
    assert all(may_write(store, key, bucket) for key in keys.values())
    limited = sign_in(store, f"{bucket}-renamed", policy=policy({"Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/own/*"}))
    store.admin(f"iam role create {bucket}")
    roles = {it: key_of(client(store, "sts", keys[it]).assume_role(RoleArn=role_arn(bucket), RoleSessionName="job")) for it in ["demoted", "renamed"]}
    copy = replicate(store, client(store, "s3", keys["demoted"]), bucket)
    assert outcome(store, bucket, "before") == "COMPLETED"

    ldap.disable(people["disabled"])
    ldap.delete(people["deleted"])
    for leaver in ["removed", "demoted"]:
        ldap.change(team, "delete", "member", people[leaver])
    ldap.change(people["locked"], "replace", "pwdAccountLockedTime", "20260101000000Z")
    ldap.tool("ldapmodrdn", "-r", people["renamed"], f"uid={bucket}-anna")
    ldap.tool("ldapmodrdn", "-r", editors, f"cn={bucket}-authors")
    ldap.add_person(f"{bucket}-renamed")
    ended = [keys["disabled"], keys["deleted"], keys["removed"], roles["demoted"]]
    after_check(store, "the sessions to end", lambda: not any(works(store, it) for it in ended))
    assert not may_write(store, keys["demoted"], bucket) and client(store, "s3", keys["demoted"]).list_objects_v2(Bucket=bucket)
    assert may_write(store, keys["renamed"], bucket) and may_write(store, keys["locked"], bucket) and works(store, roles["renamed"])
    assert may_write(store, limited, bucket, "own/a") and not may_write(store, limited, bucket)
    assert "None of your groups" in attempt(store, f"{bucket}-renamed", password_of(f"{bucket}-renamed"))[1]
    wait("the rule to be held back", lambda: outcome(store, bucket, "after") == "FAILED")
    assert "before" in store.keys(copy)
    # It does not resume when the lost group has no policies any more. The probe's end shows that a check has run.
    probe = ldap.add_person(f"{bucket}-probe")
    for _ in range(2):
        connect(f"--group {bucket}-viewers=read-only --person {bucket}-probe=read-only --person {bucket}-anna=admin", ldap.plain_url)
        key = sign_in(store, f"{bucket}-probe")
        ldap.disable(probe)
        after_check(store, "a check", lambda key=key: not works(store, key))
        ldap.change(probe, "delete", "pwdAccountLockedTime")
    assert outcome(store, bucket, "later") == "FAILED"
    connect(f"--group {bucket}-authors=admin")
    store.s3.delete_bucket_replication(Bucket=bucket)

    # The same command again does not pass the policy on to a new group of the old name.
    ldap.tool("ldapmodrdn", "-r", f"cn={bucket}-authors,ou=groups,{BASE}", f"cn={bucket}-writers")
    ldap.add_group(f"{bucket}-authors", people["removed"])
    assert "was renamed or deleted" in connect(f"--group {bucket}-authors=admin")
    assert attempt(store, f"{bucket}-removed", password_of(f"{bucket}-removed"))[0] == 403
    assert f"({bucket}-anna)" in store.admin("iam session list")
    store.admin("iam ldap delete")
    assert not works(store, keys["renamed"])


def test_joining_many_groups_does_not_preserve_the_old_ones(store, ldap, connect, name):
    group = ldap.add_group(name, ann := ldap.add_person(name))
    connect(f"--group {name}=admin")
    key = sign_in(store, name)
    # OpenLDAP returns 500 entries by default.
    ldap.tool("ldapadd", text="\n".join(f"dn: cn={name}-{it},ou=groups,{BASE}\nobjectClass: groupOfNames\nmember: {ann}\n" for it in range(501)))
    ldap.change(group, "delete", "member", ann)
    after_check(store, "the session to end", lambda: not works(store, key))
    assert "too many groups" in attempt(store, name, password_of(name))[1]


def test_a_restore_revives_no_directory_and_no_group(ldap, name):
    for it in ["stays", "leaves"]:
        ldap.add_group(f"{name}-{it}", ldap.add_person(f"{name}-{it}"))
    with Lab("sqlite") as store:
        command = f"iam ldap set {ldap.url} {ldap.options(store.folder)} --group {name}-stays=admin"

        def sign_ins():
            return [attempt(store, f"{name}-{it}", password_of(f"{name}-{it}"))[0] for it in ["stays", "leaves"]]

        store.admin(f"{command} --group {name}-leaves=admin")
        store.backup()
        # The backup's bind password no longer works.
        with ldap.bind_password(store.folder, "rotated"):
            store.admin(f"{command} --group {name}-leaves=admin")
            store.restore()
            assert sign_ins() == [200, 200]
        store.admin(command)
        store.restore()
        assert sign_ins() == [200, 403]
        store.admin("iam ldap delete")
        assert store.restore() == ["directory ldap stays deleted"] and sign_ins() == [400, 400]


def test_guessing_reveals_nothing_and_is_throttled(store, ldap, connect, name):
    ldap.add_group(name, ldap.add_person(name), ldap.add_person(f"{name}-off"))
    ldap.disable(f"uid={name}-off,ou=people,{BASE}")
    connect(f"--group {name}=read-only")
    right = password_of(name)
    with concurrent.futures.ThreadPoolExecutor(24) as pool:
        assert {it[0] for it in pool.map(lambda _: attempt(store, name.upper(), right), range(24))} == {200}
    guesses = [(name, "wrong"), (name, ""), ("unknown", right), (f"{name[:-1]}*", right), (f"{name})(uid=*", right), (f"{name}-off", password_of(f"{name}-off"))]
    assert {attempt(store, *it) for it in guesses} == {(403, "The name or the password is wrong, or the account is disabled.")}
    assert attempt(store, f"ｔ{name[1:]}", right)[0] == 200
    assert "only over HTTPS" in attempt(store, name, right, {"X-Forwarded-For": "192.0.2.1"})[1]
    sign_in(store, name)
    assert [attempt(store, name.upper(), "wrong")[0] for _ in range(9)] == [403] * 8 + [429]
    assert attempt(store, name, right)[0] == 429
    # The directory takes this for the same name. A 429 would reveal that.
    assert [attempt(store, f"ｔ{name[1:]}", it)[0] for it in ["wrong", right]] == [403, 403]

    written = [audit_text(store).encode(), store.admin("export").encode(), store.admin("--json iam ldap show").encode(), (store.folder / "serve.log").read_bytes(),
               *(it.read_bytes() for it in store.folder.glob("data/metadata/holdfast.db*"))]
    assert any(ldap.bind_dn.encode() in it for it in written[4:]), "the database is among the files"
    for secret in [BIND_PASSWORD, right, urllib.parse.quote_plus(right)]:
        assert not any(secret.encode() in it for it in written)


def test_an_outage_revokes_nothing_and_a_second_server_takes_over(store, ldap, connect, bucket):
    ldap.add_group(bucket, ann := ldap.add_person(bucket))
    dead = f"ldaps://127.0.0.1:{free_port()}"
    assert f"warning: can't use server {dead}" in connect(f"--group {bucket}=read-write", f"{dead},{ldap.url}")
    key = sign_in(store, bucket)
    assert dead in status(store) and ldap.url not in status(store)
    ldap.stop()
    try:
        after_check(store, "the finding", lambda: ldap.url in status(store))
        assert ldap.url in Advice(store, "identity-provider-failing", ldap.url).run_advised("iam ldap show --account {}")
        code, message = attempt(store, bucket, password_of(bucket))
        assert code == 503 and "127.0.0.1" not in message and may_write(store, key, bucket)
        # The operator can still take rights away.
        connect(f"--group {bucket}=read-only", f"{dead},{ldap.url}")
        assert not may_write(store, key, bucket)
    finally:
        ldap.start()

    with OpenLdap() as other:
        other.add_person("somebody")
        (store.folder / "both.pem").write_text((other.folder / "tls.crt").read_text() + (ldap.folder / "tls.crt").read_text())
        options = ldap.options(store.folder).replace(ldap.ca, "both.pem")
        store.admin(f"iam ldap set {ldap.url} {other.url} {options} --group {bucket}=read-write")
        # A replica that has lost its content is no evidence that anybody has left. Nor is a server that hangs.
        other.delete(f"uid=somebody,ou=people,{BASE}")
        store.admin(f"iam ldap set {other.url} {ldap.url} {options} --group {bucket}=read-write")
        assert may_write(store, sign_in(store, bucket), bucket) and may_write(store, key, bucket)
        other.process.send_signal(signal.SIGSTOP)
        ldap.disable(ann)
        after_check(store, "the session to end", lambda: not works(store, key))
    connect()
    wait("the finding to end", lambda: store.admin("worker run directory") and "identity-provider-failing" not in status(store))


def test_sign_ins_do_not_all_wait_for_a_server_that_hangs(store, ldap, connect, name):
    ldap.add_group(name, ldap.add_person(name))
    address = "127.0.0.1", free_port()
    connect(f"--group {name}=admin", f"127.0.0.1:{address[1]},{ldap.url}")
    with socket.create_server(address) as hanging, contextlib.ExitStack() as connections:
        for _ in range(30):
            sign_in(store, name)
        hanging.setblocking(False)
        # Health checks connect too.
        with pytest.raises(BlockingIOError):
            for _ in range(20):
                connections.enter_context(hanging.accept()[0])


@pytest.fixture
def own_store():
    with Serve() as store:
        yield store


def master_key_of_password(store):
    with contextlib.closing(sqlite3.connect(store.folder / "data/metadata/holdfast.db")) as database:
        [(detail,)] = database.execute("SELECT detail FROM iam_entities WHERE kind = 'oidc-provider'")
    return json.loads(detail)["directory"]["sealed_password"].partition(":")[0]


def test_a_cluster_file_grants_the_directory_to_an_account(own_store, ldap, name):
    store = own_store
    ldap.add_group(name, ldap.add_person(name))
    ldap.options(store.folder)
    text = f"""[[account]]
        name = "{name}"
        [[ldap]]
        account = "{name}"
        servers = ["{ldap.url}"]
        ca = "{ldap.ca}"
        bases = ["{BASE}"]
        bind_dn = "{ldap.bind_dn}"
        bind_password_file = "bind-password"
        groups = {{ {name} = ["admin"] }}
        people = {{ somebody = ["read-only"] }}"""
    (store.folder / "ldap.toml").write_text(text)
    store.admin("apply ldap.toml")
    assert "set LDAP directory" not in store.admin("apply ldap.toml")
    shown = json.loads(store.admin(f"--json iam --account {name} ldap show"))
    assert "No directory is connected" in attempt(store, name, password_of(name))[1]
    key = sign_in(store, f"{shown['id']}/{name}", password_of(name))
    assert client(store, "sts", key).get_caller_identity()["Account"] == shown["arn"].split(":")[4]
    assert f'groups = {{ {name} = ["admin"] }}' in store.admin("export")

    with ldap.bind_password(store.folder, "rotated"):
        output = store.admin("apply ldap.toml")
        assert "set LDAP directory" in output and "rotated" not in output
        former_key = master_key_of_password(store)
        store.admin("master-key rotate")
        wait("the new master key", lambda: store.admin("worker run rewrap") and master_key_of_password(store) != former_key)
        sign_in(store, f"{shown['id']}/{name}", password_of(name))
    (store.folder / "ldap.toml").write_text(text.partition("[[ldap]]")[0])
    store.admin("apply ldap.toml --prune --yes")
    assert not works(store, key)


def test_a_person_signs_in_with_a_browser_and_loses_keys_and_links(store, ldap, connect, bucket):
    ldap.add_group(bucket, ann := ldap.add_person(bucket))
    with sync_playwright() as playwright:
        tab = Tab(launch(playwright), store)
        tab.sign_in().open("access", kind="ldap")
        tab.click("Create directory")
        tab.confirm({"Servers": ldap.url, "Bases": BASE, "Bind DN": ldap.bind_dn, "Bind password": BIND_PASSWORD,
                     "Policies of groups": f"{bucket}=read-write", "CA certificates": (ldap.folder / "tls.crt").read_text()})
        expect(tab.main).to_contain_text(ldap.bind_dn)
        tab.click("Sign out")
        expect(tab.page.get_by_label("Name", exact=True)).to_be_focused()
        for password, text in [("wrong", "The name or the password is wrong"), (password_of(bucket), "Sign out")]:
            tab.page.get_by_label("Name", exact=True).fill(bucket)
            tab.page.get_by_label("Password", exact=True).fill(password)
            tab.page.keyboard.press("Enter")
            expect(tab.page.locator("body")).to_contain_text(text)
        expect(tab.page.locator(".who")).to_contain_text(bucket)
        created = json.loads(tab.api("POST", "keys", {"description": "rclone"})[1])
        key = created["access_key"], created["secret_key"], created["session_token"]
        shares = [{"key": "a"}, {"key": "", "kind": "folder"}, {"key": "in/", "kind": "upload", "max_bytes": 1000}]
        links = [json.loads(tab.api("POST", "shares", {"bucket": bucket, "seconds": 86_400, **it})[1])["url"] for it in shares]
        links.append(client(store, "s3", key).generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a"}))
        assert may_write(store, key, bucket) and [fetch(it)[0] for it in links] == [200] * 4

        ldap.disable(ann)
        after_check(store, "the sign-in to end", lambda: tab.api("GET", "session")[0] == 401)
        assert error_of(client(store, "s3", key).list_buckets) == "InvalidToken" and all(fetch(it)[0] >= 400 for it in links)
        tab.page.reload()
        tab.sign_in()
        assert tab.problems == []


def test_server_takes_minios_directory_and_its_policies(ldap, name):
    ann, bob, carl = (ldap.add_person(f"{name}-{it}") for it in ["ann", "bob", "carl"])
    group = ldap.add_group(name, bob, ldap.add_group(f"{name}-inner", carl))
    gone = ldap.add_person(f"{name}-gone")
    with Minio() as store:
        mc = f"{PROGRAMS / 'mc'} idp ldap"
        store.shell(f"{mc} add old server_addr=127.0.0.1:{ldap.plain_port} server_insecure=on lookup_bind_dn={ldap.bind_dn} lookup_bind_password={BIND_PASSWORD} "
                    f"user_dn_search_base_dn=ou=people,{BASE} user_dn_search_filter='(uid=%s)' group_search_base_dn=ou=groups,{BASE} group_search_filter='(member=%d)'")
        store.stop()
        store.start()
        (store.folder / "home.json").write_text(policy({"Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::home/${ldap:username}/*"]}))
        store.admin("policy create old home home.json")
        store.shell(f"{mc} policy attach old readwrite --user {ann} && {mc} policy attach old readwrite --user {gone} && {mc} policy attach old home diagnostics --group {group}")
        client(store, "s3").create_bucket(Bucket="home")

        def rights():
            keys = [sign_in(store, f"{name}-{it}") for it in ["ann", "bob"]]
            writes = [may_write(store, key, "home", path) for key in keys for path in [f"{name}-bob/a", "other"]]
            return writes, attempt(store, f"{name}-carl", password_of(f"{name}-carl"))[0] == 200

        assert rights() == ([True, True, True, False], False)
        store.stop()
        ldap.delete(gone)
        # The variable overrides the volume's setting. The directory starts after the server.
        store.environment["MINIO_IDENTITY_LDAP_SERVER_ADDR"] = f"localhost:{ldap.plain_port}"
        ldap.stop()
        try:
            port = free_port()
            store.admin_url = store.url(port)
            store.run("server", store.binary, "server", "data", "--address", store.s3_url.removeprefix("http://"), "--console-address", f"127.0.0.1:{port}")
            store.await_port("server", port, "/readyz")
            holdfast = f"holdfast admin --endpoint {store.admin_url}"
            assert "can't connect the directory" in store.shell(f"{holdfast} --json status || true")
        finally:
            ldap.start()
        wait("the directory", lambda: "can't connect the directory" not in store.shell(f"{holdfast} --json status || true"))
        assert rights() == ([True, True, True, False], False)
        assert f"ldap://localhost:{ldap.plain_port}" in store.shell(f"{holdfast} iam ldap show")
        assert {BIND_PASSWORD.encode() in it.read_bytes() for it in store.folder.glob("data/_holdfast/metadata/holdfast.db*")} == {False}


def test_active_directory_with_nested_groups_referrals_and_disabled_accounts(store, bucket):
    with Samba() as ad:
        people = {it: ad.add_person(it) for it in ["ann", "disabled", "expired", "removed"]}
        ad.add_group("editors", team := ad.add_group("team", *people.values()))
        assert "# refldap" in ad.tool("ldapsearch", "-L", "-L", "-b", BASE, "(cn=team)"), "searches from the domain's root return referrals"
        store.admin(f"iam ldap set {ad.plain_url} {ad.options(store.folder)} --group editors=read-write --group 'Domain Users=read-only'")
        keys = {it: sign_in(store, it) for it in people}
        assert all(may_write(store, key, bucket) for key in keys.values())
        assert attempt(store, "ANN@acme.test", password_of("ann"))[0] == 200
        assert {attempt(store, *it)[0] for it in [("ann", ""), ("ann", "wrong"), ("unknown", "wrong")]} == {403}

        ad.disable(people["disabled"])
        ad.change(people["expired"], "replace", "accountExpires", "130000000000000000")
        ad.change(team, "delete", "member", people["removed"])
        ad.change(people["ann"], "replace", "sAMAccountName", "anna")
        ad.tool("ldapmodrdn", "-r", people["ann"], "cn=Anna")
        after_check(store, "the changes", lambda: not (works(store, keys["disabled"]) or works(store, keys["expired"]) or may_write(store, keys["removed"], bucket)))
        assert may_write(store, keys["ann"], bucket) and client(store, "s3", keys["removed"]).get_object(Bucket=bucket, Key="a")
        assert attempt(store, "disabled", password_of("disabled"))[0] == 403
        store.admin("iam ldap delete")
