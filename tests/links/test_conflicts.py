"""Links and mirrors replace only what this store last saw or put there, and report every other difference."""

import datetime
import json
import re

import pytest
from lab import fetch, wait
from lab.advice import Advice
from stores import (
    CUSTOMER_KEY,
    OFF,
    ON,
    TAGS,
    connect,
    contents,
    differing,
    finish,
    listing,
    new_bucket,
    paused,
    put_parts,
    refused,
    rules,
    settle,
    start,
    versions,
    with_key,
)
from vendor import Vendor, error


@pytest.fixture(autouse=True)
def without_leftovers(store, name):
    yield
    store.s3.delete_bucket_replication(Bucket=name)


def write(side, bucket, keys, body, **options):
    for key in keys:
        side.s3.put_object(Bucket=bucket, Key=key, Body=body, ContentType="text/plain", **options)


def current(side, bucket):
    return {key: side.read(bucket, key) for key in listing(side, bucket)}


def compare(store, bucket, options=""):
    store.admin(f"link compare {bucket} {options}")
    return differing(store, bucket)


def resolve(store, bucket, **sides):
    for key, side in sides.items():
        store.admin(f"link resolve {bucket} --key {key} --keep {side}")
    return differing(store, bucket)


def link(store, other, name, keys, versioned=True, via=None, **options):
    new_bucket(store, name, **options)
    new_bucket(other, name, versioned, **options)
    connect(store, via or other, name)
    write(store, name, keys, b"old")
    settle(store, name)


@pytest.mark.parametrize(("store", "other", "versioned"), [("serve", "minio", False), ("cluster", "minio", True), ("serve", "cluster", True),
                                                           ("serve", "aws", True)], indirect=["store", "other"])
def test_writes_during_a_failover_survive_until_a_side_is_chosen(store, other, name, versioned):
    link(store, other, name, "abcd", versioned)
    write(other, name, "abc", b"newer", Tagging="by=them")
    assert compare(store, name) == ["a", "b", "c"]
    assert current(other, name) == dict.fromkeys("abc", b"newer") | {"d": b"old"}
    assert "up to date" not in store.admin(f"link status {name}")
    advice = Advice(store, "link-failing")
    assert name in advice.run_advised("link status")
    advice.run_advised("link resolve BUCKET --key KEY --keep SIDE", BUCKET=name, KEY="a", SIDE="here")
    assert resolve(store, name, b="there", c="both") == compare(store, name) == []
    assert current(store, name) == dict.fromkeys("acd", b"old") | {"b": b"newer"}
    assert current(other, name) == current(store, name) | {"c": b"newer"}
    assert contents(store, name)["b"][0] == contents(other, name)["b"][0]
    assert "up to date" in store.admin(f"link status {name}")
    write(other, name, "c", b"newest")
    assert compare(store, name) == ["c"]


@pytest.mark.parametrize(("store", "other"), [("cluster", "minio"), ("serve", "cluster"), ("serve", "aws")], indirect=True)
def test_a_key_that_only_the_destination_has_is_reported_and_never_deleted(store, other, name):
    for side in [store, other]:
        new_bucket(side, name)
    write(other, name, ["earlier"], b"x")
    connect(store, other, name)
    assert differing(store, name) == ["earlier"] and "up to date" not in store.admin(f"link status {name}")
    store.admin(f"link resolve {name} --all --keep both")
    purged = store.s3.put_object(Bucket=name, Key="purged")["VersionId"]
    settle(store, name)
    store.s3.delete_object(Bucket=name, Key="purged", VersionId=purged)
    write(other, name, "a", b"there")
    assert compare(store, name) == ["a"]
    assert "only there" in refused(store, f"link resolve {name} --key a --keep here")
    assert resolve(store, name, a="there") == compare(store, name) == []
    assert current(store, name) == {"a": b"there"} and listing(other, name) == ["a", "earlier", "purged"]


def test_new_writes_and_deletes_do_not_replace_an_unseen_change(store, other, name):
    link(store, other, name, "abcde", versioned=False)
    write(other, name, "ab", b"newer")
    write(other, name, "c", b"old", Metadata={"by": "them"})
    other.s3.put_object_tagging(Bucket=name, Key="d", Tagging=TAGS)
    before = contents(other, name)
    write(store, name, "acde", b"here")
    store.s3.delete_object(Bucket=name, Key="b")
    assert differing(store, name) == ["a", "b", "c", "d"]
    assert contents(other, name) == before | {"e": contents(store, name)["e"][:1]}
    metric = f'holdfast_link_differences{{bucket="{name}",destination="{name}/{name}"}} 4'.encode()
    wait("the metric", lambda: metric in fetch(f"{store.admin_url}/metrics")[2])
    with paused(store, "links"):
        store.admin(f"link resolve {name} --all --keep here")
        write(other, name, "a", b"after the choice")
        write(store, name, "c", b"after the choice")
    assert differing(store, name) == ["a"]
    assert resolve(store, name, a="there") == []
    assert current(other, name) == current(store, name) == dict.fromkeys("ac", b"after the choice") | dict.fromkeys("de", b"here")


@pytest.mark.parametrize("key", ["known", "new"])
def test_a_write_there_during_an_upload_is_kept(store, other, proxy, name, key):
    link(store, other, name, ["known"], versioned=False, via=proxy)
    proxy.fault = lambda method, _: write(other, name, [key], b"there") if method == "PUT" else None
    write(store, name, [key], b"here")
    assert differing(store, name) == [key] and other.read(name, key) == b"there"


@pytest.mark.parametrize("other", ["minio", "cluster", "aws"], indirect=True)
def test_tags_and_locks_that_were_changed_there_are_kept(store, other, name):
    def lock(side, key):
        head = side.s3.head_object(Bucket=name, Key=key)
        return head.get("ObjectLockLegalHoldStatus"), head["ObjectLockRetainUntilDate"].year

    link(store, other, name, "", ObjectLockEnabledForBucket=True)
    write(store, name, "abcd", b"x", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate="2080-01-01T00:00:00.123Z")
    settle(store, name)
    other.s3.put_object_tagging(Bucket=name, Key="a", Tagging={"TagSet": [{"Key": "by", "Value": "them"}]})
    other.s3.put_object_legal_hold(Bucket=name, Key="b", LegalHold={"Status": "ON"})
    other.s3.put_object_retention(Bucket=name, Key="c", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": "2090-01-01T00:00:00Z"})
    store.s3.put_object_legal_hold(Bucket=name, Key="b", LegalHold={"Status": "OFF"})
    for key in "abd":
        store.s3.put_object_tagging(Bucket=name, Key=key, Tagging=TAGS)
    assert differing(store, name) == ["a", "b"] and compare(store, name) == ["a", "b", "c"]
    store.admin(f"link retry {name}")
    assert differing(store, name) == ["a", "b", "c"] and contents(other, name)["a"][0][-1] == {"by": "them"}
    assert resolve(store, name, a="here", b="there", c="there") == compare(store, name) == []
    assert contents(store, name) == contents(other, name)
    assert [lock(side, key) for side in [store, other] for key in "bc"] == [("ON", 2080), (None, 2090)] * 2


@pytest.mark.parametrize("other", ["minio", "cluster", "aws"], indirect=True)
def test_a_removed_delete_marker_is_removed_there_and_other_removals_are_reported(store, other, name):
    def remove_newest(side, key):
        [newest] = [it[0] for it in versions(side, name)[key] if it[1]]
        side.s3.delete_object(Bucket=name, Key=key, VersionId=newest)

    link(store, other, name, "abcde")
    for key in "abe":
        store.s3.delete_object(Bucket=name, Key=key)
    write(store, name, "c", b"mistake")
    settle(store, name)
    for side, key in [(store, "a"), (other, "b"), (store, "c")]:
        remove_newest(side, key)
    other.s3.delete_object(Bucket=name, Key="d")
    assert differing(store, name) == ["c"] and contents(other, name)["a"] == contents(store, name)["a"]
    assert compare(store, name) == ["b", "c", "d"]
    assert current(other, name) == {"a": b"old", "b": b"old", "c": b"mistake"}
    assert resolve(store, name, b="here", c="here", d="there") == compare(store, name) == []
    assert current(other, name) == current(store, name) == dict.fromkeys("ac", b"old")


def test_a_key_whose_versions_were_all_removed_here_can_be_written_again(store, other, name):
    link(store, other, name, "a")
    store.s3.delete_object(Bucket=name, Key="a", VersionId=versions(store, name)["a"][0][0])
    settle(store, name)
    write(store, name, "a", b"new")
    assert differing(store, name) == [] and other.read(name, "a") == b"new"


def test_a_new_rule_adopts_equal_objects_and_reports_the_rest(store, other, name):
    link(store, other, name, "aab")
    store.s3.delete_object(Bucket=name, Key="b")
    settle(store, name)
    store.s3.delete_bucket_replication(Bucket=name)
    for key in "cd":
        put_parts(other, name, key, [1000], ContentType="text/plain")
    write(store, name, "cd", other.read(name, "c"))
    before = versions(other, name)
    connect(store, other, name, ExistingObjectReplication=ON)
    assert differing(store, name) == ["d"] and versions(other, name) == before


@pytest.mark.parametrize(("store", "other"), [("cluster", "minio"), ("serve", "cluster"), ("serve", "aws")], indirect=True)
def test_a_write_there_is_reported_when_no_rule_sends_the_state_here(store, other, name):
    for side in [store, other]:
        new_bucket(side, name)
    write(store, name, ["earlier", "equal"], b"old")
    connect(store, other, name, DeleteMarkerReplication=OFF)
    write(store, name, ["deleted", "purged", "untouched"], b"old")
    settle(store, name)
    store.s3.delete_object(Bucket=name, Key="purged", VersionId=versions(store, name)["purged"][0][0])
    for key in ["deleted", "untouched"]:
        store.s3.delete_object(Bucket=name, Key=key)
    assert compare(store, name) == []
    write(other, name, ["equal"], b"old")
    write(other, name, keys := ["deleted", "earlier", "purged"], b"there")
    assert compare(store, name) == keys
    assert resolve(store, name, **dict.fromkeys(keys, "there")) == compare(store, name) == []
    assert current(store, name) == dict.fromkeys(keys, b"there") | {"equal": b"old"}


def test_a_rule_for_new_versions_adopts_a_seeded_destination(store, other, name):
    for side in [store, other]:
        new_bucket(side, name, versioned=side is store)
        write(side, name, "ab", b"old", Tagging="a=b")
    write(other, name, "b", b"there")
    connect(store, other, name)
    write(store, name, "ab", b"new")
    assert differing(store, name) == ["b"] and current(other, name) == {"a": b"new", "b": b"there"}


def test_versions_are_adopted_at_a_destination_with_a_slow_clock(store, other, name):
    def earlier(date):
        return f"{datetime.datetime.fromisoformat(date[0].decode()) - datetime.timedelta(minutes=1):%Y-%m-%dT%H:%M:%S}".encode()

    def respond(request):
        status, headers, body = request.forward()
        return status, headers, re.sub(rb"(?<=<LastModified>).{19}", earlier, body)

    with Vendor(other) as vendor:
        vendor.respond = respond
        link(store, other, name, "aab", via=vendor)
        store.s3.delete_object(Bucket=name, Key="b")
        settle(store, name)
        store.s3.delete_bucket_replication(Bucket=name)
        before = versions(other, name)
        connect(store, vendor, name, ExistingObjectReplication=ON)
        assert (differing(store, name), versions(other, name)) == ([], before)


@pytest.mark.parametrize(("status", "code", "is_refusal"), [
    (501, "NotImplemented", True), (400, "InvalidArgument", True), (400, "BadDigest", False)])
def test_only_a_refusal_of_conditions_makes_a_write_unconditional(store, other, name, status, code, is_refusal):
    def respond(request):
        if request.command == "PUT":
            conditions.append("if-match" in request.headers)
            if conditions[-1] and (is_refusal or len(conditions) == 1):
                return error(status, code)
        return None

    with Vendor(other) as vendor:
        link(store, other, name, "ab", versioned=False, via=vendor)
        conditions, vendor.respond = [], respond
        write(other, name, "b", b"there")
        write(store, name, "ab", b"new", Tagging="a=b")
        assert differing(store, name) == ["b"] and current(other, name) == {"a": b"new", "b": b"there"}
        assert conditions == [True, not is_refusal]


def test_differences_are_listed_and_accepted_beyond_one_page(store, other, name):
    link(store, other, name, "", versioned=False)
    write(other, name, keys := [f"{number:03} ä+&" for number in range(501)], b"")
    assert compare(store, name) == keys
    assert json.loads(store.admin(f"link resolve {name} --all --keep both --json"))["chosen"] == len(keys)
    assert differing(store, name) == []


def test_another_store_at_the_links_address_keeps_its_objects(store, other, cluster, name):
    link(store, other, name, "ab", versioned=False)
    new_bucket(cluster, name, versioned=False)
    write(cluster, name, "a", b"its own")
    with_key(store, f"link update {name} --url {cluster.s3_url} KEY")
    assert differing(store, name) == ["a"] and current(cluster, name) == {"a": b"its own", "b": b"old"}


def test_replicas_reach_minio_on_request(store, other, name):
    link(store, other, name, "")
    new_bucket(store, origin := f"{name}-origin")
    store.s3.put_bucket_replication(Bucket=origin, ReplicationConfiguration=rules(name))
    write(store, origin, "aab", b"replica")
    store.s3.delete_object(Bucket=origin, Key="b")
    settle(store, origin)
    assert compare(store, name) == listing(other, name) == []
    for _ in range(2):
        assert compare(store, name, "--replicas") == [] and contents(other, name) == contents(store, name)


def test_a_left_out_version_is_reported_until_it_is_accepted(store, other, name):
    link(store, other, name, "aa")
    other.s3.delete_object(Bucket=name, Key="a", VersionId=versions(other, name)["a"][-1][0])
    write(store, name, "b", b"x", **CUSTOMER_KEY)
    assert compare(store, name) == ["a", "b"]
    write(store, name, "ab", b"new")
    assert differing(store, name) == ["a", "b"] and current(other, name) == dict.fromkeys("ab", b"new")
    assert "--keep both" in refused(store, f"link resolve {name} --all --keep here")
    assert not json.loads(store.admin(f"import conflicts {name} --json"))["differences"]
    assert json.loads(store.admin(f"import resolve {name} --all --keep both --json"))["chosen"] == 0
    assert "no such conflict" in refused(store, f"link resolve {name} --key c --keep both")
    assert json.loads(store.admin(f"link resolve {name} --all --keep both --json"))["chosen"] == 2
    assert compare(store, name) == []


def test_a_conflict_does_not_hide_that_a_left_out_version_may_expire(store, other, name):
    link(store, other, name, "a")
    write(store, name, "a", b"x", **CUSTOMER_KEY)
    write(store, name, "a", b"new")
    assert differing(store, name) == ["a"]
    write(other, name, "a", b"direct")
    assert compare(store, name) == ["a"]
    assert re.search("changed directly.*without a copy there: 1.*can expire", store.admin(f"link conflicts {name} --json"))
    store.admin(f"link resolve {name} --all --keep both")
    assert compare(store, name) == []


@pytest.mark.parametrize("deletes", [ON, OFF], ids=["with deletes", "without deletes"])
def test_the_way_back_without_a_mirror_adds_only_new_versions(store, other, name, deletes):
    new_bucket(other, name, versioned=False)
    write(other, name, "an", b"null")
    other.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    for body in [b"1", b"2"]:
        write(other, name, "abc", body, Tagging="a=b")
    other.s3.delete_object(Bucket=name, Key="b")
    start(store, other, name)
    finish(store, name)
    write(store, name, "adn", b"new")
    if deletes == ON:
        store.s3.delete_object(Bucket=name, Key="c")
    connect(store, other, name, ExistingObjectReplication=ON, DeleteMarkerReplication=deletes)
    assert differing(store, name) == compare(store, name) == []
    assert contents(other, name) == contents(store, name) and current(other, name) == current(store, name)


@pytest.mark.parametrize("versioned", [False, True])
def test_the_mirror_keeps_an_earlier_write_that_was_never_seen_here(store, other, name, versioned):
    new_bucket(other, name, versioned)
    write(other, name, ["index", "seen"], b"1")
    start(store, other, name, "--mirror-back")
    finish(store, name)
    write(other, name, ["index"], b"1,2")
    write(store, name, ["index", "seen"], store.read(name, "index") + b",3")
    assert differing(store, name) == ["index"] and current(other, name) == {"index": b"1,2", "seen": b"1,3"}
    refused(store, f"import revert {name}")
    assert resolve(store, name, index="there") == compare(store, name) == []
    assert current(store, name) == current(other, name) == {"index": b"1,2", "seen": b"1,3"}
    store.admin(f"import revert {name}")


def test_the_mirror_keeps_a_legal_hold_and_a_delete_at_the_source(store, other, name):
    new_bucket(other, name, ObjectLockEnabledForBucket=True)
    write(other, name, "abc", b"x", ObjectLockLegalHoldStatus="OFF")
    start(store, other, name, "--mirror-back")
    finish(store, name)
    other.s3.put_object_legal_hold(Bucket=name, Key="a", LegalHold={"Status": "ON"})
    other.s3.delete_object(Bucket=name, Key="b")
    for key in "abc":
        store.s3.put_object_tagging(Bucket=name, Key=key, Tagging=TAGS)
    assert differing(store, name) == ["a", "b"]
    assert resolve(store, name, a="there", b="there") == []
    for side in [store, other]:
        assert listing(side, name) == ["a", "c"] and side.s3.head_object(Bucket=name, Key="a")["ObjectLockLegalHoldStatus"] == "ON"
    store.admin(f"import revert {name}")
