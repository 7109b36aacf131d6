"""`admin import iam` with exports of a real MinIO. Each key's rights are compared on both stores."""

import json
import os
import zipfile

import pytest
from calls import audit_text, client, everywhere, policy
from lab import ROOT_KEY, Serve, fetch
from minio_lab import PROGRAMS, Minio, Probe, key_of_user

ANY = "arn:aws:s3:::*"
ALL = {"Action": "s3:*", "Resource": ANY}


@pytest.fixture
def minio():
    if not PROGRAMS.exists() and os.environ.get("CI") != "true":
        pytest.skip("MinIO is not installed: see tests/run")
    with Minio() as minio:
        yield minio


@pytest.fixture
def serve(config):
    """A new one for each test, because an import disables the keys of other imports."""
    with Serve(config) as store:
        yield store


def run_import(store, file, options=""):
    report, code = store.admin(f"--json import iam {file} {options}; echo $?").splitlines()
    report = json.loads(report)
    assert int(code) == bool(report["skipped"])
    return report | {kind: {it["entry"]: it["text"] for it in report[kind]} for kind in ["notes", "skipped"]}


def test_imported_policies_allow_the_same_requests(store, minio, name):
    def deny(**fields):
        return [ALL, {"Effect": "Deny", "Resource": ANY, **fields}]

    arn = f"arn:aws:s3:::{name}"
    actions = ["ListBucket", "GetBucketPolicy", "PutBucketPolicy", "GetObject", "GetObjectVersion", "*ObjectTagging", "DeleteObject",
               "DeleteObjectVersion"]
    cases = [
        *([{"Action": f"s3:{it}", "Resource": ANY}] for it in actions),
        *(deny(Action=f"s3:{it}") for it in actions[1:]),
        [{"Action": "s3:ListBucket", "Resource": ANY}, {"Effect": "Deny", "Action": "s3:ListBucket", "Resource": arn}],
        *([{**ALL, "Resource": it}] for it in [arn, f"{arn}/", f"{arn}/*", f"{arn[:-3]}*/*", arn + "/home/${aws:userid}/*"]),
        deny(Action="s3:*", Resource=f"{arn}/*"),
        [{"Action": "s3:ListBucket", "Resource": arn, "Condition": {"StringLike": {"s3:prefix": ["home/*", "x/*", "y/*"]}}}],
    ]
    for number, statements in enumerate(cases):
        minio.add_user(f"{name}-{number}", policy(*statements))
    assert run_import(store, minio.export())["skipped"] == {}
    assert run_import(store, minio.export())["changes"] == 0
    there, here, seen = Probe(minio, name), Probe(store, name), set()
    for number, statements in enumerate(cases):
        key = key_of_user(f"{name}-{number}")
        allowed = there.allowed(key)
        assert here.allowed(key) == allowed, statements
        seen.add(frozenset(allowed))
    assert len(seen) > 15


@everywhere
def test_users_groups_and_service_accounts_keep_their_keys(store, minio, name):
    ann, secret = f"{name}+ann@example.org", 'pass "wörd" \\ x'
    (minio.folder / "put.json").write_text(policy({"Action": "s3:PutObject", "Resource": ANY}))
    accounts = {"a": ann, "b": ann, "off": ann, "limited": f"{ann} --policy put.json", "of-disabled": f"{name}-bob", "of-root": ROOT_KEY[0]}
    keys = {it: key_of_user(f"{name[:8]}-{it}") for it in accounts} | {"ann": (ann, secret)}
    keys |= {it: key_of_user(f"{name}-{it}") for it in ["bob", "boss", "eve"]}
    for line in [
        f"user add old {ann} '{secret}'", f"policy attach old readonly --user {ann}",
        f"group add old {name}-writers {ann}", f"policy attach old writeonly --group {name}-writers",
        f"user add old {' '.join(keys['eve'])}", f"policy attach old readonly --user {name}-eve",
        f"group add old {name}-former {name}-eve", f"policy attach old readwrite --group {name}-former", f"group disable old {name}-former",
        f"user add old {' '.join(keys['bob'])}", f"policy attach old readwrite --user {name}-bob",
        f"user add old {' '.join(keys['boss'])}", f"policy attach old consoleAdmin diagnostics --user {name}-boss",
        *(f"user svcacct add old {parent} --access-key {keys[it][0]} --secret-key {keys[it][1]}" for it, parent in accounts.items()),
        f"user svcacct disable old {keys['off'][0]}", f"user disable old {name}-bob",
    ]:
        minio.admin(line)
    file, there, here = minio.export(), Probe(minio, name), Probe(store, name)

    planned = run_import(store, file, "--dry-run")
    assert name not in store.admin("iam user list")
    assert run_import(store, file) == planned | {"dry_run": False}
    assert planned["notes"]["policy consoleAdmin"] == "dropped admin:*, kms:*"
    assert list(planned["skipped"]) == [f"identity {ROOT_KEY[0]}"] and not here.allowed(keys["of-root"])
    assert run_import(store, file, f"--root-user {ROOT_KEY[0]}")["skipped"] == {}

    rights = {it: here.allowed(key, "x") for it, key in keys.items()}
    assert rights == {it: there.allowed(key, "x") for it, key in keys.items()}
    assert rights["off"] == rights["of-disabled"] == set() < rights["limited"] < rights["a"] == rights["ann"] < rights["of-root"]
    assert here.status(keys["ann"], "", "GET", "?list-type=2") == 403
    assert fetch(client(store, "s3", keys["ann"]).generate_presigned_url("get_object", {"Bucket": name, "Key": "a"}))[2] == b"content"
    with pytest.raises(AssertionError, match="AccessDenied"):
        store.shell(f"HOLDFAST_ACCESS_KEY={keys['boss'][0]} HOLDFAST_SECRET_KEY={keys['boss'][1]} holdfast admin --endpoint {store.admin_url} status")
    assert f"import access key {ann}" in audit_text(store) and "secret-of-" not in audit_text(store)


def write_export(path, **files):
    with zipfile.ZipFile(path, "w") as archive:
        for it in ["policies", "users", "groups", "svcaccts", "user_mappings", "group_mappings", "stsuser_mappings"]:
            archive.writestr(f"iam-assets/{it}.json", "\ufeff" + json.dumps(files.get(it, {})) + "\r\n")
    return path


def test_no_key_is_created_with_more_rights_than_it_had(store, name, tmp_path):
    store.admin(f"iam user create {name}-taken")
    store.admin(f"iam user attach {name}-taken admin")
    long_deny = {"Effect": "Deny", "Action": ["s3:*"], "Resource": [f"arn:aws:s3:::bucket-{it}" for it in range(300)]}
    key = {"secretKey": "a-long-secret", "status": "enabled"}
    report = run_import(store, write_export(
        tmp_path / "export.zip",
        policies={
            "long": {"Statement": [long_deny]},
            "wildcard": {"Statement": [{"Effect": "Allow", "Action": ["s3:*Version"], "Resource": [ANY]}]},
            "condition": {"Statement": [{**long_deny, "Resource": [ANY], "Condition": {"StringEquals": {"s3:versionid": [""]}}}]}},
        users={f"{name}-{it}": key for it in ["taken", "member", "plain"]},
        groups={name: {"status": "enabled", "members": [f"{name}-member"]}},
        group_mappings={name: {"policy": "long"}},
        svcaccts={f"{name}-{year}": {**key, "parent": f"{name}-plain", "expiration": f"{year}-01-01T00:00:00Z"} for year in [1970, 2020, 2200]}))
    assert set(report["skipped"]) == {
        "policy long", "policy wildcard", "policy condition", f"group {name}", f"user {name}-member", f"user {name}-taken"}
    keys_of = lambda user: json.loads(store.admin(f"--json iam key list --user {name}-{user}"))["keys"]
    assert keys_of("taken") == [] and f"{name}-member" not in store.admin("iam user list")
    assert {it["access_key"]: it["expires_ms"] for it in keys_of("plain")} == {
        f"{name}-plain": None, f"{name}-1970": None, f"{name}-2200": 7_258_118_400_000}


def test_a_deny_that_can_never_match_is_imported(store, name, tmp_path):
    document = {"Statement": [{"Effect": "Deny", "Action": ["s3:DeleteObject"], "Resource": ["arn:aws:s3:::films/* "]}]}
    key = {"secretKey": "a-long-secret", "status": "enabled"}
    report = run_import(store, write_export(
        tmp_path / "export.zip", policies={name: document}, users={name: key}, user_mappings={name: {"policy": name}},
        svcaccts={f"{name}-key": {**key, "parent": name, "sessionPolicy": document}}))
    assert report["skipped"] == {} and {f"policy {name}", f"key {name}-key"} <= set(report["imported"])


def test_a_newer_export_changes_no_rights_of_existing_keys_and_says_so(store, tmp_path):
    def run(users, **files):
        return run_import(store, write_export(
            tmp_path / "export.zip", users={it: {"secretKey": key_of_user(it)[1], "status": "enabled"} for it in users},
            policies={"all": {"Statement": [{"Effect": "Allow", "Action": ["s3:*"], "Resource": [ANY]}]}},
            groups={"staff": {"status": "enabled", "members": ["ann"]}}, **files))

    assert run(["ann", "bob", "gone"])["skipped"] == {}
    grant = {"policy": "all"}
    report = run(["ann", "bob", "new"], group_mappings={"staff": grant}, user_mappings={"bob": grant, "new": grant})
    assert set(report["skipped"]) == {"group staff", "user ann", "user bob"}
    probe = Probe(store, "data")
    assert [probe.status(key_of_user(it), it, "GET", "/a") for it in ["ann", "bob", "new"]] == [403, 403, 200]


def test_a_newer_export_disables_the_keys_that_minio_has_revoked(store, tmp_path):
    def run(users, accounts, options=""):
        key = lambda name, status: {"secretKey": key_of_user(name)[1], "status": status}
        return run_import(store, write_export(
            tmp_path / "export.zip", users={name: key(name, status) for name, status in users.items()},
            svcaccts={name: key(name, "on") | {"parent": parent} for name, parent in accounts.items()},
            policies={"all": {"Statement": [{"Effect": "Allow", "Action": ["s3:*"], "Resource": [ANY]}]}},
            user_mappings={it: {"policy": "all"} for it in users}), options)

    def working():
        return {it for it in everybody if probe.status(key_of_user(it), it, "GET", "/a") == 200}

    probe, everybody = Probe(store, "data"), {"ann", "bob", "gone", "of-ann", "of-bob"}
    run(dict.fromkeys(["ann", "bob", "gone"], "enabled"), {"of-ann": "ann", "of-bob": "bob"})
    own = store.new_user("local", ("s3:*", "*"))
    for options, left in [("--dry-run", everybody), ("", {"ann"})]:
        report = run({"ann": "enabled", "bob": "disabled"}, {"of-bob": "bob"}, options)
        assert (set(report["notes"]), report["skipped"]) == ({f"key {it}" for it in everybody - {"ann"}}, {})
        assert working() == left
    assert probe.status(own, "local", "GET", "/a") == 200
    assert run({"ann": "enabled", "bob": "disabled"}, {"of-bob": "bob"})["changes"] == 0


def test_a_damaged_export_is_refused_without_quoting_it(store, tmp_path):
    with pytest.raises(AssertionError, match="users.json has unexpected JSON") as refused:
        store.admin(f"import iam {write_export(tmp_path / 'export.zip', users={'ann': 'her-secret'})}")
    assert "her-secret" not in str(refused.value)
    with pytest.raises(AssertionError, match="is not a complete ZIP file"):
        store.admin("import iam audit.jsonl")


def test_mc_admin_is_pointed_to_the_equivalent_commands(store, minio):
    minio.environment["MC_HOST_new"] = store.s3_url.replace("//", f"//{ROOT_KEY[0]}:{ROOT_KEY[1]}@")
    with pytest.raises(AssertionError, match="holdfast admin iam"):
        minio.admin("user list new")
    store.s3.create_bucket(Bucket="minio")
    store.s3.put_object(Bucket="minio", Key="admin/v3/info", Body=b"mine")
    assert store.read("minio", "admin/v3/info") == b"mine"
