"""The largest objects and settings work, and cost no more than the job needs."""

import contextlib
import json
import random
import socket
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor

from crowd import Call, Crowd
from lab import BareServe, Database, fetch, wait

PARTS = [random.Random(it).randbytes((5 << 20) + it) for it in range(3)]


class Store(BareServe):
    def start(self, *arguments):
        super().start(*arguments)
        self.wait_until_ready()
        self.crowd = Crowd(self, [self.key])
        self.s3.create_bucket(Bucket="big")
        self.crowd.in_turn(Call("PUT", f"/big/{number}", part) for number, part in enumerate(PARTS))


class OnPostgres(Store):
    def start(self):
        self.database = Database(self.folder / "database", standbys=0)
        self.database.start()
        self.environment["HOLDFAST_METADATA_URL"] = self.database.url
        super().start()

    def close(self):
        self.database.stop()
        super().close()

    def sql(self, text):
        return self.database.run("psql", *self.database.leader(), "-XAtc", text, "holdfast")

    def rows_read(self):
        """Stops the server, because a connection reports its counts when it ends."""
        self.stop()
        wait("the connections end", lambda: int(self.sql("SELECT count(*) FROM pg_stat_activity WHERE datname = 'holdfast'")) == 1)
        return int(self.sql("SELECT seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname = 'slices') "
                            "FROM pg_stat_user_tables WHERE relname = 'slices'"))


def test_the_status_reads_no_slices_although_postgres_has_no_statistics():
    with OnPostgres() as store:
        store.sql("ALTER TABLE slices SET (autovacuum_enabled = off)")
        store.crowd.concatenate("/big/parts", ["/big/0"] * 500)
        before = store.rows_read()
        BareServe.start(store)
        store.wait_until_ready()
        store.admin("status || true")
        assert fetch(f"{store.admin_url}/metrics")[0] == 200
        assert store.rows_read() - before < 100


def test_readers_of_a_shared_map_get_their_ranges_after_an_overwrite():
    order = random.Random(1).choices(range(3), k=900)
    sizes = [len(PARTS[it]) for it in order]
    with Store() as store:
        store.crowd.concatenate("/big/parts", [f"/big/{it}" for it in order])
        # The first crosses the end of the map's first page, and the second reads to the object's end.
        firsts = [800, 845]
        bodies = [store.s3.get_object(Bucket="big", Key="parts", Range=f"bytes={sum(sizes[:it]) + 7}-")["Body"] for it in firsts]
        store.s3.put_object(Bucket="big", Key="parts", Body=b"new")
        for body, first, count in zip(bodies, firsts, [40, 55]):
            for place in range(first, first + count):
                expected = PARTS[order[place]][7 if place == first else 0 :]
                assert body.read(len(expected)) == expected, place
        assert bodies[1].read() == b""
        bodies[0].close()


def test_a_long_range_is_served_although_a_part_before_it_is_unreadable():
    with Store() as store:
        store.crowd.concatenate("/big/parts", ["/big/0"] + ["/big/1"] * 60)
        store.stop()
        with contextlib.closing(sqlite3.connect(store.folder / "data/metadata/holdfast.db")) as database, database:
            database.execute("DELETE FROM placements WHERE blob_id IN (SELECT blob_id FROM blobs WHERE len = ?)", [len(PARTS[0])])
        BareServe.start(store)
        store.wait_until_ready()
        with store.client("s3").get_object(Bucket="big", Key="parts", Range=f"bytes={len(PARTS[0])}-")["Body"] as body:
            assert body.read(2 * len(PARTS[1])) == 2 * PARTS[1]


def test_anonymous_clients_that_stall_leave_memory_to_the_keys():
    with Store("[gateway]\nmemory_budget_bytes = 67108864") as store, contextlib.ExitStack() as stalled:
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::big/closed/*"}
        store.s3.put_bucket_policy(Bucket="big", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        for number in range(1, 5):
            address = ("127.0.0.1", store.crowd.url.port)
            client = stalled.enter_context(socket.create_connection(address, source_address=(f"127.0.0.{number}", 0)))
            client.sendall(b"POST /big?delete HTTP/1.1\r\nHost: h\r\nContent-MD5: 1B2M2Y8AsgTpgAmY7PhCfg==\r\nContent-Length: 8000000\r\n\r\n<")
        half = b'holdfast_memory_used_bytes{for="documents"} %d\n' % (16 << 20)
        wait("they hold half", lambda: half in fetch(f"{store.admin_url}/metrics")[2])
        assert store.client("s3", retries={"total_max_attempts": 1}).list_objects_v2(Bucket="big")["KeyCount"] == 3


def test_an_object_that_is_appended_to_itself_keeps_few_slices():
    with Store() as store:
        content, s3, place = PARTS[0], store.s3, {"Bucket": "big", "Key": "0"}
        # Each round appends the second part to itself. The bytes before it only make that part long enough.
        for tail in (1 << it for it in range(13)):
            upload = {**place, "UploadId": s3.create_multipart_upload(**place)["UploadId"]}
            ranges = [(0, len(content)), (len(content) - tail, len(content))]
            copied = [s3.upload_part_copy(**upload, PartNumber=number, CopySource="big/0", CopySourceRange=f"bytes={start}-{end - 1}")
                      for number, (start, end) in enumerate(ranges, 1)]
            parts = [{"PartNumber": number, "ETag": it["CopyPartResult"]["ETag"]} for number, it in enumerate(copied, 1)]
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
            content += content[-tail:]
        assert store.read("big", "0") == content
        with contextlib.closing(sqlite3.connect(f"file:{store.folder}/data/metadata/holdfast.db?mode=ro", uri=True)) as database:
            (slices,) = database.execute("SELECT count(*) FROM slices JOIN versions ON owner = uid WHERE key = CAST('0' AS BLOB)").fetchone()
        assert 1 < slices <= 20


def test_a_thousand_lifecycle_rules_read_back():
    tags = [{"Key": f"tag-{it}", "Value": "v" * 20} for it in range(8)]
    rules = [{"ID": f"{it:0200}", "Status": "Enabled", "Expiration": {"Days": 30}, "Filter": {"And": {"Prefix": f"{it}/", "Tags": tags}}}
             for it in range(1000)]
    with Store() as store:
        store.s3.put_bucket_lifecycle_configuration(Bucket="big", LifecycleConfiguration={"Rules": rules})
        assert store.s3.get_bucket_lifecycle_configuration(Bucket="big")["Rules"] == rules
        tagging = "&".join(f"{it['Key']}={it['Value']}" for it in tags)
        assert rules[999]["ID"] in store.s3.put_object(Bucket="big", Key="999/a", Tagging=tagging)["Expiration"]


def test_many_clients_create_users_at_once():
    with Store() as store, ThreadPoolExecutor(64) as threads:
        iam = store.client("iam", max_pool_connections=64, retries={"total_max_attempts": 1})
        assert len(list(threads.map(lambda it: iam.create_user(UserName=f"user-{it}"), range(400)))) == 400
        assert len(iam.list_users(MaxItems=1000)["Users"]) == 400


def test_a_drain_is_refused_until_the_objects_fit_on_the_other_drives():
    with Store() as store:
        store.admin("policy update default --erasure 3+2")
        drive = json.loads(store.admin("--json drive list"))["drives"][0]["id"]
        refusal = store.admin(f"drive drain {drive} 2>&1; test $? = 1")
        assert "stored as 4+2, which needs 6 drives, and 5 would be left" in refusal and "bucket reencode" in refusal
        store.admin("bucket reencode big")
        wait("the re-encode ends", lambda: ": done" in store.admin("bucket reencode big status"))
        assert "is draining" in store.admin(f"drive drain {drive}")


def test_a_key_whose_uploads_fill_the_memory_leaves_some_to_another():
    with Store("[gateway]\nmemory_budget_bytes = 67108864") as store, contextlib.ExitStack() as open_sockets:
        other = store.client("s3", store.new_user("other", ("s3:*", "*")), retries={"total_max_attempts": 1})
        uploads = []
        for number in range(64):
            call = Call("PUT", f"/big/slow-{number}", bytes(64 << 20))
            headers = "".join(f"{name}: {value}\r\n" for name, value in store.crowd.signed_headers(call).items())
            address = ("127.0.0.1", store.crowd.url.port)
            upload = open_sockets.enter_context(socket.create_connection(address, source_address=(f"127.0.0.{1 + number % 4}", 0)))
            upload.sendall(f"PUT {call.target} HTTP/1.1\r\nhost: {store.crowd.url.netloc}\r\n{headers}\r\n".encode())
            upload.setblocking(False)
            uploads.append(upload)

        def feed(until):
            """Too fast to be cut off as slow, and too slow to end."""
            while not until():
                for upload in uploads:
                    with contextlib.suppress(OSError):
                        upload.send(bytes(32 << 10))
                time.sleep(0.1)

        end = time.monotonic() + 1
        feed(lambda: time.monotonic() > end)
        with ThreadPoolExecutor(1) as thread:
            put = thread.submit(other.put_object, Bucket="big", Key="other", Body=bytes(1 << 20))
            feed(put.done)
            assert put.result()["ETag"]
