"""`admin bucket show` and `delete`, and `admin iam key create` with a chosen pair."""

import json

import pytest
from lab import Serve


@pytest.fixture(scope="module")
def store():
    with Serve() as store:
        yield store


def refusal(store, words, key=None):
    access, secret = key or store.key
    variables = f"HOLDFAST_ACCESS_KEY={access} HOLDFAST_SECRET_KEY={secret}"
    return store.shell(f"! {variables} holdfast admin --endpoint {store.admin_url} {words} 2>&1")


def test_a_bucket_is_shown_and_deleted_only_when_it_is_empty(store):
    for name in ["films", "films-2"]:
        store.admin(f"bucket create {name}")
    store.s3.put_object(Bucket="films", Key="a", Body=b"abc")
    assert json.loads(store.admin("bucket show films --json"))["objects"] == {"count": 1, "bytes": 3}
    assert "access       private" in store.admin("bucket show films")
    assert "bucket films is not empty" in refusal(store, "bucket delete films")
    store.s3.delete_object(Bucket="films", Key="a")
    assert "s3:DeleteBucket" in refusal(store, "bucket delete films", store.new_user("operator", ("admin:*", "*")))
    assert store.admin("bucket delete films") == "deleted bucket films\n"
    for command in ["show", "delete"]:
        assert "there is no bucket films" in refusal(store, f"bucket {command} films")

    store.s3.put_object(Bucket="films-2", Key="a")
    store.admin("snapshot create films-2 kept")
    store.s3.delete_object(Bucket="films-2", Key="a")
    assert "snapshot" in refusal(store, "bucket delete films-2")


def test_a_chosen_pair_works_and_replaces_no_other_key(store):
    own = store.new_user("app", ("s3:ListAllMyBuckets", "*"), ("iam:CreateAccessKey", "*"))
    create, secret = "iam key create --user app --expires 1d --access-key", "a long secret, with blanks"
    (store.folder / "secret").write_text(f"\ufeff{secret}\r\n")
    printed = store.admin(f"{create} app@example.com --secret-key-file - < secret 2>&1")
    assert secret not in printed and "warning" not in printed
    assert "easy to guess" in store.admin(f"{create} weak --secret-key password 2>&1")
    for words, reason in [
        (f"{create} app@example.com --secret-key another-long-secret", "already exists"),
        (f"{create} {store.key[0]} --secret-key-file secret", "already exists"),
        (f"{create} short --secret-key 1234567", "8 to 256 bytes"),
        (f"{create} a/b --secret-key-file secret", "3 to 128 letters"),
        (f"{create} alone", "needs its secret"),
        ("iam key create --root --access-key second --secret-key-file secret", "holdfast admin key create"),
    ]:
        assert reason in refusal(store, words)
    assert "admin:ChangeIam" in refusal(store, f"{create} mine --secret-key-file secret", own)
    assert store.client("s3", ("app@example.com", secret)).list_buckets()["Buckets"] == store.s3.list_buckets()["Buckets"]
    keys = json.loads(store.admin("iam key list --user app --json"))["keys"]
    assert {it["access_key"] for it in keys if it["expires_ms"]} == {"app@example.com", "weak"}
