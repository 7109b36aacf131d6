"""`import release` proves what it will leave before it deletes MinIO's files."""

import contextlib
import datetime
import json
import random
import re
import shutil
import subprocess

import pytest
from lab import wait
from lab.advice import Advice, findings
from stores import TAGS, listing, new_bucket, paused, put_parts, refused, versions
from test_minio_volume import COMPRESSION, Volume, sample

MIB = 1 << 20


def forecast(store, buckets="--all"):
    [view] = json.loads(store.admin(f"import release {buckets} --json; test $? = 1")).values()
    return view


def conflicts(store, bucket):
    return {it["key"]: it["reason"] for it in json.loads(store.admin(f"link conflicts {bucket} --json"))["differences"]}


def swap(store):
    """Starts Holdfast, and waits until it has compared MinIO's volume."""
    store.start()
    store.admin("import status --watch || true")


def objects(store, bucket):
    return {key: store.read(bucket, key) for key in store.keys(bucket)}


def objects_of_minio(store):
    return {path: digest for path, digest in store.files_of_minio().items() if ".minio.sys" not in str(path)}


def rot(store, disk):
    """Damages each fragment that has a file of its own."""
    files = [it for it in (store.folder / disk / "_holdfast-drive").glob("fragments/**/*") if it.is_file()]
    for file in files:
        with file.open("r+b") as opened:
            opened.seek(file.stat().st_size // 2)
            opened.write(b"rot" * 10)
    return len(files)


def lose(store, *disks):
    """Restarts the store without the content of these disks."""
    assert store.stop() == 0
    store.shell(" && ".join(f"find {disk} -mindepth 1 -delete" for disk in disks))
    # The first disk has the data folder.
    store.start(*["--restore-from-drives"] if "d1" in disks else [])


class Disks(contextlib.ExitStack):
    """A file system for each of these folders."""

    def __init__(self, store, *names):
        super().__init__()
        self.store, self.names = store, names
        for name in names:
            store.shell(f"mkdir {name} && mount -t tmpfs -o size=2g small {name}")
            self.callback(subprocess.run, ["umount", "-l", store.folder / name], check=True)

    def resize(self, size_of):
        """All get one size, from the usage of the fullest."""
        size = size_of(max((shutil.disk_usage(self.store.folder / it) for it in self.names), key=lambda it: it.used))
        self.store.shell(" && ".join(f"mount -o remount,size={int(size)} {it}" for it in self.names))

    def add(self, more):
        self.resize(lambda it: it.total + more / len(self.names))


@contextlib.contextmanager
def copied_from_five_disks():
    bodies = {f"film-{it}": random.randbytes(2 * MIB) for it in range(12)}
    # A copy leaves up to 20 GiB free, so on the machine's own disk it might not begin.
    with Volume("d{1...5}") as store, Disks(store, *[f"d{it}" for it in range(1, 6)]):
        with store.minio() as s3:
            s3.create_bucket(Bucket="films")
            for key, body in bodies.items():
                s3.put_object(Bucket="films", Key=key, Body=body)
        swap(store)
        yield store, bodies


def test_the_release_is_neither_advised_nor_started_while_a_drive_is_offline():
    with copied_from_five_disks() as (store, bodies):
        before = store.files_of_minio()
        store.shell("mv d2/_holdfast-drive d2/_holdfast-gone && mv d3/_holdfast-drive d3/_holdfast-gone")
        assert "import release" not in Advice(store, "minio-volume", "Keep MinIO's files").text
        assert "d3/_holdfast-drive" in forecast(store)["obstacles"][0]
        assert "are offline" in refused(store, "import release --all --yes")
        assert store.files_of_minio() == before
        store.shell("mv d2/_holdfast-gone d2/_holdfast-drive && mv d3/_holdfast-gone d3/_holdfast-drive")
        wait("the drives", lambda: findings(store, "minio-volume", "import release --all"))

        with paused(store, "import"):
            release = store.run("release", "holdfast", "admin", "--endpoint", store.admin_url, "import", "release", "--all", "--yes")
            wait("the order", lambda: "releasing" in store.admin("import status"))
            store.shell("mv d2/_holdfast-drive d2/_holdfast-gone")
            wait("the loss", lambda: findings(store, "drive-offline"))
        wait("the release to wait", lambda: "is offline" in store.admin("import status"))
        assert store.files_of_minio() == before
        store.shell("mv d2/_holdfast-gone d2/_holdfast-drive")
        assert release.wait(120) == 0
        lose(store, "d4", "d5")
        assert objects(store, "films") == bodies


def test_rotten_fragments_are_repaired_before_minios_files_go():
    with copied_from_five_disks() as (store, bodies):
        before = store.files_of_minio()
        with paused(store, "repair"):
            assert rot(store, "d2") == rot(store, "d3") == len(bodies)
            assert "its copy here is not intact" in refused(store, "import release --all --yes")
            assert store.files_of_minio() == before
        assert "is released" in store.admin("import release --all --yes")
        lose(store, "d4", "d5")
        assert objects(store, "films") == bodies


@pytest.mark.parametrize("kind", ["full", "compressed"])
def test_a_disk_that_would_fill_is_refused_with_the_space_that_is_missing(kind):
    def body(number):
        return random.Random(number).randbytes(6 * MIB) if kind == "full" else b"%d GET /index.html 200\n" % number * 250_000

    with Volume(**COMPRESSION if kind == "compressed" else {}) as store, Disks(store, "data") as disk:
        with store.minio() as s3:
            s3.create_bucket(Bucket="logs")
            for number in range(24):
                s3.put_object(Bucket="logs", Key=f"{number}.log", Body=body(number), ContentType="text/plain")
        disk.resize(lambda it: it.used + (65 if kind == "full" else 140) * MIB)
        swap(store)
        before, view = store.files_of_minio(), forecast(store)
        missing = view["space"]["missing_bytes"]
        assert 0 < missing < view["space"]["copy_bytes"] / 2 and "is missing" in refused(store, "import release --all")
        status = re.search(r"the release needs ([\d.]+) MiB more", Advice(store, "minio-volume", "does not fit").text)
        assert float(status[1]) == pytest.approx(missing / MIB, abs=2)
        assert "space would run out" in refused(store, "import release --all --yes") and store.files_of_minio() == before
        # A twentieth of the new space is kept for clients too.
        disk.add(missing * 1.07 + MIB)
        Advice(store, "minio-volume", "the space suffices for the release")
        assert "is released" in store.admin("import release --all --yes")
        assert all(store.read("logs", f"{it}.log") == body(it) for it in range(24))


def test_a_disk_gets_its_space_from_the_buckets_that_are_copied():
    line = b"GET /index.html 200\n"
    with Volume(**COMPRESSION) as store, Disks(store, "data") as disk:
        with store.minio() as s3:
            s3.create_bucket(Bucket="videos")
            for number in range(10):
                s3.put_object(Bucket="videos", Key=f"{number}.mp4", Body=random.randbytes(8 * MIB), ContentType="video/mp4")
            s3.create_bucket(Bucket="archive")
            s3.put_object(Bucket="archive", Key="all.log", Body=line * (3 * MIB), ContentType="text/plain")
        store.shell("mv data/archive aside")
        swap(store)
        assert store.stop() == 0
        store.shell("mv aside data/archive")
        disk.resize(lambda it: it.used + 50 * MIB)
        swap(store)
        assert forecast(store, "archive")["space"]["missing_bytes"] > 0
        assert "is released" in store.admin("import release --all --yes")
        assert store.read("archive", "all.log") == line * (3 * MIB)


def test_what_only_minio_has_is_named_before_and_after_the_release():
    with Volume() as store:
        with store.minio() as s3:
            for bucket in ["early", "ruled"]:
                new_bucket(store, bucket)
                s3.put_object(Bucket=bucket, Key="k", Body=b"x")
            store.shell("mc ilm rule add old/ruled --expire-days 900 --expire-all-object-versions")
            statement = {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"], "Condition": {"StringEquals": {"aws:userid": "ann"}}}
            (store.folder / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
            store.shell("mc admin policy create old odd policy.json && mc admin user add old skipped its-secret && mc admin policy attach old odd --user skipped")
        swap(store)
        store.admin("import verify early && holdfast admin --endpoint " + store.admin_url + " import finish early")
        assert store.stop() == 0
        with store.minio() as s3:
            s3.put_object(Bucket="early", Key="late", Body=b"only copy")
        swap(store)
        before, text = store.files_of_minio(), refused(store, "import release --all")
        assert all(it in text for it in ["bucket ruled: the setting lifecycle", "user skipped", "has the only copy of: late"]), text
        assert "has the only copy of: late" in refused(store, "import release --all --yes") and store.files_of_minio() == before
        store.s3.put_object(Bucket="early", Key="late", Body=b"only copy")
        _, _, end = store.admin("import release --all --yes").partition("is released")
        assert "Keep these folders" in end and "lifecycle" in end and "user skipped" in end and "Delete" not in end


def test_less_parity_than_minios_needs_a_word_of_its_own():
    with sample() as store:
        swap(store)
        assert not forecast(store)["obstacles"]
        for layout in ["3+1", "2+2"]:
            store.admin(f"policy update default --erasure {layout}")
            if layout == "3+1":
                store.admin("bucket reencode plain --watch")
            assert "MinIO has a parity of 2" in refused(store, "import release plain --yes")
        assert "MinIO has a parity of 2" in store.admin("import release plain --yes --accept-less-parity")


def test_a_trials_settings_and_uploads_of_the_same_bytes_are_conflicts():
    until = datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)
    with Volume() as store:
        with store.minio() as s3:
            new_bucket(store, "repo", False, ObjectLockEnabledForBucket=True)
            s3.put_object(Bucket="repo", Key="same", Body=b"old")
            s3.put_object(Bucket="repo", Key="held", Body=b"old", ObjectLockLegalHoldStatus="ON", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)
        swap(store)
        for key in ["same", "held"]:
            store.s3.put_object(Bucket="repo", Key=key, Body=b"old")
        rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
        store.s3.put_bucket_lifecycle_configuration(Bucket="repo", LifecycleConfiguration={"Rules": [rule]})
        assert store.stop() == 0
        with store.minio() as s3:
            s3.put_object(Bucket="repo", Key="snapshot", Body=b"minio")
        swap(store)
        text = store.admin("link conflicts repo")
        assert "lifecycle" in text and "held" in text and "same" not in text, text
        assert "import resolve" in refused(store, "import release --all --yes")
        store.admin("link resolve repo --all --keep there")
        store.admin("import status --watch")
        assert "is released" in store.admin("import release --all --yes")
        held = store.s3.head_object(Bucket="repo", Key="held")
        assert (held["ObjectLockLegalHoldStatus"], held["ObjectLockRetainUntilDate"]) == ("ON", until)
        with pytest.raises(Exception, match="NoSuchLifecycleConfiguration"):
            store.s3.get_bucket_lifecycle_configuration(Bucket="repo")


@pytest.mark.parametrize("versioned", [False, True], ids=["unversioned", "versioned"])
def test_an_abandoned_trial_does_not_win(versioned):
    def tags(key):
        return store.s3.get_object_tagging(Bucket="repo", Key=key)["TagSet"]

    kinds = ["added", "deleted", "overwritten", "pruned", "tagged", "twice"]
    with Volume() as store:
        with store.minio() as s3:
            new_bucket(store, "repo", versioned)
            keys = [f"{side}/{kind}" for side in ["here", "there"] for kind in kinds[1:]] + ["both/overwritten", "same", "untouched"]
            ids = {key: s3.put_object(Bucket="repo", Key=key, Body=b"old").get("VersionId") for key in keys}
        swap(store)
        for side in ["here", "there"]:
            store.s3.delete_object(Bucket="repo", Key=f"{side}/deleted", **{"VersionId": ids[f"{side}/deleted"]} if versioned else {})
            store.s3.put_object_tagging(Bucket="repo", Key=f"{side}/tagged", Tagging=TAGS)
            for kind in ["added", "overwritten", "pruned", "twice"]:
                store.s3.put_object(Bucket="repo", Key=f"{side}/{kind}", Body=b"trial")
        store.s3.put_object(Bucket="repo", Key="both/overwritten", Body=b"trial")
        store.s3.delete_object(Bucket="repo", Key="same")
        store.admin("worker pause import")
        trial = objects(store, "repo")
        assert store.stop() == 0
        with store.minio() as s3:
            s3.put_object(Bucket="repo", Key="snapshot", Body=b"minio")
            for key in ["same", "here/pruned", "there/pruned"]:
                s3.delete_object(Bucket="repo", Key=key)
            of_minio = objects(store, "repo")

        store.start()
        # These writes come before the comparison. They end no conflict, and are none.
        later = dict.fromkeys(["here/twice", "there/twice", "same", "untouched"], b"later")
        for key, body in later.items():
            store.s3.put_object(Bucket="repo", Key=key, Body=body)
        store.admin("worker resume import")
        assert "before MinIO ran again" in refused(store, "import status --watch")
        advice, before = Advice(store, "minio-volume", "open conflicts"), objects_of_minio(store)
        assert "there/deleted" in advice.run_advised("import conflicts {}")
        assert set(conflicts(store, "repo")) == {f"{side}/{kind}" for side in ["here", "there"] for kind in kinds} | {"both/overwritten"}
        served = trial | later | {"snapshot": b"minio"}
        assert objects(store, "repo") == served
        assert "import resolve" in refused(store, "import release --all --yes") and objects_of_minio(store) == before

        store.admin("link resolve repo --key both/overwritten --keep both")
        for kind in kinds:
            store.admin(f"link resolve repo --key here/{kind} --keep here")
        refused(store, "import status --watch")
        advice.run_advised("import resolve {} --all --keep SIDE", SIDE="there")
        store.admin("import status --watch")
        advice.await_end()
        assert "key both/overwritten" in store.admin("import release --all --yes").partition("Keep these folders")[2]
        expected = {key: it for key, it in served.items() if not key.startswith("there/")}
        assert objects(store, "repo") == expected | {key: it for key, it in of_minio.items() if key.startswith("there/")}
        assert [tags("here/tagged"), tags("there/tagged")] == [TAGS["TagSet"], []]
        assert {it.parent.name for it in objects_of_minio(store) if "_minio-released" not in str(it)} == {"overwritten"}
        if versioned:
            assert [it[0] for it in versions(store, "repo")["there/deleted"]] == [ids["there/deleted"]]


def test_a_choice_holds_until_minio_runs_once_more():
    with sample() as store:
        swap(store)
        store.s3.delete_object(Bucket="plain", Key="small")
        for _ in range(2):
            assert store.stop() == 0
            store.shell(f"touch -d '-{random.randrange(100, 10**6)} seconds' d1/.minio.sys/tmp")
            swap(store)
            assert list(conflicts(store, "plain")) == ["small"]
            store.admin("link resolve plain --all --keep here")
            store.admin("import sync plain")
            assert not conflicts(store, "plain") and "small" not in listing(store, "plain")


def work(store, rng, steps):
    """Seeded writes and deletes by a client of whichever server runs."""
    for _ in range(steps):
        place = {"Bucket": rng.choice(["plain", "versions"]), "Key": f"dir{rng.randrange(2)}/key{rng.randrange(9)}"}
        known = versions(store, "versions").get(place["Key"], []) if place["Bucket"] == "versions" else []
        match rng.choices(["put", "parts", "delete", "purge"], [12, 1, 3, 2])[0]:
            case "put":
                store.s3.put_object(**place, Body=rng.randbytes(rng.choice([0, 900, 200_000, 2 * MIB, 3 * MIB])))
            case "parts":
                put_parts(store, *place.values(), [5 * MIB, 1000])
            case "purge" if known:
                store.s3.delete_object(**place, VersionId=rng.choice(known)[0])
            case _:
                store.s3.delete_object(**place)


def served(store):
    """The bytes of each current object, and of each version with an id."""
    found = {(bucket, key, None): body for bucket in ["plain", "versions"] for key, body in objects(store, bucket).items()}
    for key, listed in versions(store, "versions").items():
        for version, _, etag, *_ in listed:
            if etag:
                found["versions", key, version] = store.s3.get_object(Bucket="versions", Key=key, VersionId=version)["Body"].read()
    return found


@pytest.mark.parametrize(("seed", "drives", "parity"), [(1, 4, 2), (2, 6, 3)])
def test_a_disk_that_is_nearly_full_and_a_return_cost_nothing_that_minio_last_served(seed, drives, parity):
    rng, names, given_up = random.Random(seed), [f"d{it + 1}" for it in range(drives)], set()
    with Volume(f"d{{1...{drives}}}") as store, Disks(store, *names) as disks:
        with store.minio():
            new_bucket(store, "plain", versioned=False)
            new_bucket(store, "versions")
            work(store, rng, 40)
        swap(store)
        work(store, rng, 15)
        assert store.stop() == 0
        with store.minio():
            work(store, rng, 60)
            expected = served(store)
        disks.resize(lambda it: it.used + 10 * MIB)
        swap(store)
        assert rot(store, rng.choice(names))
        before, remedies = store.files_of_minio(), set()
        while obstacles := " ".join((view := forecast(store))["obstacles"]):
            assert "did not start" in refused(store, "import release --all --yes") and store.files_of_minio() == before
            if missing := view["space"]["missing_bytes"]:
                disks.add(missing * 1.15 + MIB)
                remedies.add("space")
                continue
            if "MinIO's object does not fit" in store.admin("import status"):
                disks.add(8 * MIB * drives)
                store.admin("import sync --all || true")
                continue
            assert "conflicts" not in remedies, obstacles + store.admin("import status")
            remedies.add("conflicts")
            # A pass that is still running may find further ones.
            store.admin("import status --watch || true")
            for bucket in ["plain", "versions"]:
                for key in conflicts(store, bucket):
                    side = rng.choice(["here", "there", "there"])
                    store.admin(f"link resolve {bucket} --key {key} --keep {side}")
                    given_up |= {(bucket, key)} if side == "here" else set()
            store.admin("import status --watch || true")
        assert remedies == {"space", "conflicts"}
        assert "is released" in store.admin("import release --all --yes")
        lose(store, *rng.sample(names, parity))
        for (bucket, key, version), body in expected.items():
            if (bucket, key) not in given_up:
                assert store.s3.get_object(Bucket=bucket, Key=key, **{"VersionId": version} if version else {})["Body"].read() == body, (bucket, key)
        for bucket in ["plain", "versions"]:
            assert all((bucket, key, None) in expected or (bucket, key) in given_up for key in store.keys(bucket))
