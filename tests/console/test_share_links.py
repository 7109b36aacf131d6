"""Folder links and upload links: made in the console and with `holdfast share`, and used without a key."""

import base64
import json
import random
import re
import urllib.parse
import zlib

import pytest
from lab import Serve, fetch, wait
from playwright.sync_api import expect

ODD = "<b>\"it's\" 1+1 🎬%?.txt"
MIB = 1 << 20
both_stores = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)


def share(store, key, words):
    variables = f"AWS_ACCESS_KEY_ID='{key[0]}' AWS_SECRET_ACCESS_KEY='{key[1]}'"
    return json.loads(store.shell(f"{variables} holdfast share --endpoint {store.s3_url} --json {words}"))


def create_in_console(tab, bucket, folder, fields):
    tab.open("browse", bucket=bucket, prefix=folder)
    tab.click("Share folder")
    command = tab.confirm(fields)
    url = tab.dialog.locator(".copyable code").text_content()
    tab.click("Done")
    return url, command


@both_stores
def test_a_folder_link_opens_only_its_folder_and_runs_no_scripts(store, tab, new_tab, bucket):
    page = b"<title>stored</title><script>document.title = 'ran'</script>"
    for key, body in {f"a/{ODD}": b"odd", "a/hls/index.m3u8": b"#EXTM3U", "a/page.html": page, "a2/secret": b"secret"}.items():
        store.s3.put_object(Bucket=bucket, Key=key, Body=body, ContentType="text/html", Metadata={"note": "private"})
    url, command = create_in_console(tab, bucket, "a/", {})
    assert fetch(store.shell(command).strip() + "page.html")[2] == page

    guest = new_tab()
    guest.page.goto(url.rstrip("/"))
    expect(guest.main.locator("li bdi")).to_have_text(["hls/", ODD, "page.html"])
    assert guest.download(guest.page.get_by_label(f"Download {ODD}")).path().read_bytes() == b"odd"
    guest.page.get_by_role("link", name="hls/").click()
    expect(guest.main.locator("li bdi")).to_have_text(["index.m3u8"])
    assert guest.problems == []
    guest.page.goto(url + "page.html")
    assert guest.page.title() == "stored"
    guest.problems.clear()

    playlist = url + "hls/index.m3u8"
    status, headers, body = fetch(f"{playlist}?versionId=x&acl&response-content-type=text/html", headers={"Range": "bytes=1-3"})
    assert (status, body) == (206, b"EXT")
    names = ["content-type", "referrer-policy", "cache-control", "access-control-allow-origin", "x-amz-meta-note"]
    assert [headers[it] for it in names] == ["application/vnd.apple.mpegurl", "no-referrer", "private, no-cache", "*", None]
    assert fetch(playlist, headers={"If-None-Match": headers["etag"]})[0] == 304
    assert fetch(playlist, "HEAD")[1]["content-length"] == "7"
    assert [fetch(url + it)[0] for it in ["../a2/secret", "%2E%2E%2Fa2%2Fsecret", "2/secret"]] == [400, 400, 404]
    assert b"secret" not in fetch(url + "?prefix=a2/")[2]
    assert [fetch(playlist, method)[0] for method in ["PUT", "DELETE", "POST"]] == [403] * 3

    tab.open("shares")
    rows = tab.main.locator("tbody tr", has_text=f"{bucket}/a/")
    for left in [2, 1]:
        expect(rows).to_have_count(left)
        tab.click("Revoke", rows.first)
        tab.confirm()
    expect(rows).to_have_count(0)
    assert fetch(playlist, headers={"If-None-Match": headers["etag"]})[0] == 403
    guest.page.goto(url)
    expect(guest.main).to_contain_text("was revoked")


@both_stores
def test_an_upload_link_continues_a_file_and_keeps_to_its_limit(store, tab, new_tab, bucket, tmp_path):
    url, _ = create_in_console(tab, bucket, "inbox/", {"The link lets people": "upload", "Size limit": "20 MiB"})
    film, empty = tmp_path / "film.mp4", tmp_path / ODD
    film.write_bytes(random.Random(1).randbytes(17 * MIB))
    empty.touch()
    guest, parts = new_tab(), []
    guest.page.goto(url)
    guest.page.route(re.compile("part=3"), lambda route: route.fulfill(status=400))
    guest.page.locator("input").set_input_files(film)
    expect(guest.page.get_by_role("alert")).to_contain_text("400")
    assert store.keys(bucket) == []

    guest.page.unroute_all()
    guest.page.reload()
    guest.page.on("request", lambda it: parts.extend(re.findall(r"part=(\d+)", it.url)))
    guest.page.locator("input").set_input_files([film, empty])
    expect(guest.main.locator("li small")).to_have_text(["Sent", "Sent"])
    assert parts == ["3", "1"]
    stored = {re.fullmatch(r"inbox/[\dT-]{17}Z-[0-9a-f]{12}/(.*)", it)[1]: it for it in store.keys(bucket)}
    assert {name: store.read(bucket, key) for name, key in stored.items()} == {"film.mp4": film.read_bytes(), ODD: b""}
    assert store.s3.head_object(Bucket=bucket, Key=stored["film.mp4"])["ContentType"] == "video/mp4"
    guest.page.locator("input").set_input_files(film)
    expect(guest.page.get_by_role("alert")).to_contain_text("takes only 3.0 MiB more")
    tab.open("shares")
    expect(tab.main.locator("tbody tr", has_text=bucket)).to_contain_text("17.0 MiB of 20.0 MiB used by 2 files")

    def put(secret, part, body):
        checksum = base64.b64encode(zlib.crc32(body).to_bytes(4)).decode()
        headers = {"x-amz-checksum-crc32": checksum, "x-amz-copy-source": f"{bucket}/{stored['film.mp4']}"}
        return fetch(f"{url}?file={secret * 32}&part={part}", "PUT", body, headers)[0]

    assert [fetch(f"{url}?file={'a' * 32}&size=4&name={name}", "POST")[0] for name in ["..%2Fa", "a", "a"]] == [400, 200, 200]
    assert [put("a", 1, b"12345"), put("a", 2, b"1234"), put("b", 1, b"1234"), put("a", 1, b"1234")] == [400, 400, 404, 200]
    [upload] = store.s3.list_multipart_uploads(Bucket=bucket)["Uploads"]
    assert [it["Size"] for it in store.s3.list_parts(Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])["Parts"]] == [4]
    existing = url + urllib.parse.quote(stored["film.mp4"].removeprefix("inbox/"))
    assert [fetch(existing, method)[0] for method in ["GET", "PUT", "DELETE"]] == [403] * 3
    assert b"film.mp4" not in fetch(url + "?list-type=2")[2]


def test_a_refused_or_aborted_file_does_not_use_up_an_upload_link(store, new_tab, bucket, tmp_path):
    link = share(store, store.key, f"create s3://{bucket}/ --upload 20MiB")
    film = tmp_path / "film.mp4"
    film.write_bytes(bytes(17 * MIB))

    def used():
        return next((it["used_bytes"], it["files"]) for it in share(store, store.key, "list")["shares"] if it["id"] == link["id"])

    store.admin(f"bucket quota {bucket} --bytes 10MiB")
    guest = new_tab()
    guest.page.goto(link["url"])
    guest.page.locator("input").set_input_files(film)
    expect(guest.page.get_by_role("alert")).to_contain_text("quota")
    assert used() == (0, 0)

    store.admin(f"bucket quota {bucket} --none")
    guest.page.route(re.compile("part=2"), lambda route: route.fulfill(status=400))
    guest.click("Try again")
    expect(guest.page.get_by_role("alert")).to_contain_text("400")
    guest.page.unroute_all()
    [upload] = store.s3.list_multipart_uploads(Bucket=bucket)["Uploads"]
    store.s3.abort_multipart_upload(Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])
    with guest.page.expect_request(re.compile("part=1")) as request:
        guest.click("Try again")
    expect(guest.main.locator("li small")).to_have_text("Sent")
    assert [store.read(bucket, it) for it in store.keys(bucket)] == [film.read_bytes()]

    # A completed upload is gone too, but its file still counts.
    last_part = request.value.url.replace("part=1", "part=3")
    assert fetch(last_part, "PUT", bytes(MIB), {"x-amz-checksum-crc32": "AAAAAA=="})[0] == 404
    assert used() == (17 * MIB, 1)


def test_a_link_does_not_open_a_later_bucket_of_the_same_name(store, bucket):
    folder, inbox = (share(store, store.key, f"create s3://{bucket}/ {it}")["url"] for it in ["", "--upload 1MiB"])
    store.s3.delete_bucket(Bucket=bucket)
    store.s3.create_bucket(Bucket=bucket)
    store.s3.put_object(Bucket=bucket, Key="secret", Body=b"secret")
    responses = [fetch(folder), fetch(folder + "secret"), fetch(f"{inbox}?file={'a' * 32}&size=1&name=a", "POST")]
    assert [(status, b"has expired" in body) for status, _, body in responses] == [(403, True)] * 3


def test_a_teams_link_has_its_makers_current_rights_and_its_token_is_stored_nowhere():
    with Serve('[audit]\ntarget = "audit.jsonl"\n', environment={"HOLDFAST_LOG": "debug"}) as store:
        account = json.loads(store.admin("--json iam account create team"))
        root = account["access_key"], account["secret_key"]
        s3, iam = store.client("s3", root), store.client("iam", root)
        s3.create_bucket(Bucket="films")
        s3.put_object(Bucket="films", Key="a/one", Body=b"one")
        iam.create_user(UserName="ann")
        created = iam.create_access_key(UserName="ann")["AccessKey"]
        ann = created["AccessKeyId"], created["SecretAccessKey"]

        def allow(**more):
            statement = {"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": "*", **more}
            iam.put_user_policy(UserName="ann", PolicyName="own", PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": statement}))

        allow()
        for words, reason in [("a/ --upload 1GiB", "s3:PutObject"), ("a", "slash"), ("a/ --for 91d", "90 days")]:
            with pytest.raises(AssertionError, match=reason):
                share(store, ann, f"create s3://films/{words}")
        link, brief = (share(store, ann, f"create s3://films/a/ {it}") for it in ["", "--for 1s"])
        url = link["url"] + "one"
        assert fetch(url)[2] == b"one" and link["expires_ms"] - link["created_ms"] == 7 * 86_400_000
        wait("the expiry", lambda: fetch(brief["url"])[0] == 403)
        assert share(store, ann, "list") == {"shares": [link | {"url": None}]} and share(store, root, "list") == {"shares": []}
        with pytest.raises(AssertionError, match="no link with this id"):
            share(store, root, f"revoke {link['id']}")

        for condition in [{"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}}, {"StringEquals": {"s3:authType": "REST-HEADER"}}]:
            allow(Condition=condition)
            status, _, body = fetch(url)
            assert status == 403 and b"user/ann" not in body and b"films" not in body
        allow()
        assert fetch(url)[0] == 200
        for state in ["Inactive", "Active"]:
            iam.update_access_key(UserName="ann", AccessKeyId=ann[0], Status=state)
            assert fetch(url)[0] == 403

        token = link["url"].split("/")[-2].encode()
        assert token not in fetch(url)[2]
        mistakes = [(store.s3_url, store.admin_url), *(("_share/", it) for it in ["_share%2F", "_share//", "films/_share/"])]
        assert [fetch(url.replace(*it))[0] for it in mistakes] == [403] * 4
        audit = store.folder / "audit.jsonl"
        wait("the audit log", lambda: "/films/_share/REDACTED/one" in audit.read_text())
        store.stop()
        read = next(it for it in map(json.loads, audit.read_text().splitlines()) if it.get("operation") == "GetObject")
        assert (read["path"], read["key"], read["share"]["id"], read["status"]) == ("/_share/REDACTED/one", "a/one", link["id"], 200)
        files = [it for it in store.folder.rglob("*") if it.is_file() and not it.is_symlink()]
        assert [it for it in files if token in it.read_bytes()] == []
