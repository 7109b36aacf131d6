"""A restore of the metadata keeps later revocations."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from calls import ACCOUNT, client, deny, error_of, new_key_line, policy, role_arn
from lab import BareServe, Database, fetch, wait
from test_hidden_keys import create_webhook, replicates, subscribes
from test_later_denies import outcome, replicate, restrict

READ = {"Action": "s3:GetObject", "Resource": "*"}
BOTH = {"Action": ["s3:GetObject", "s3:PutObject"], "Resource": "*"}
SWITCHES = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"]


class Lab(BareServe):
    """`serve` on SQLite or PostgreSQL. Each of its buckets has the objects `a` and `secret`."""

    def __init__(self, kind):
        super().__init__()
        self.database, self.users, self.replaced = None, {}, 0
        if kind == "postgres":
            self.database = Database(self.folder / "database", standbys=0)
            self.database.start()
            self.environment["HOLDFAST_METADATA_URL"] = self.database.url

    def start(self):
        super().start()
        self.wait_until_ready()
        self.s3, self.iam = client(self, "s3"), client(self, "iam")

    def close(self):
        if self.database:
            self.database.stop()
        super().close()

    def sql(self, text, database="holdfast"):
        return self.database.run("psql", *self.database.leader(), "-XAtc", text, database)

    def bucket(self, name, is_public=False):
        self.s3.create_bucket(Bucket=name, ObjectOwnership="ObjectWriter")
        self.s3.delete_public_access_block(Bucket=name)
        for key in ["a", "secret"]:
            self.s3.put_object(Bucket=name, Key=key, Body=b"x")
        if is_public:
            self.s3.put_bucket_policy(Bucket=name, Policy=policy(READ | {"Principal": "*", "Resource": f"arn:aws:s3:::{name}/*"}))

    def user(self, name):
        self.users[name] = self.new_user(name, (BOTH["Action"], "*"))

    def backup(self):
        self.admin(f"metadata backup --to {self.folder}/image")

    def empty_database(self):
        self.stop()
        if self.database:
            self.replaced += 1
            self.sql(f"ALTER DATABASE holdfast RENAME TO replaced_{self.replaced}", "postgres")
            self.sql("CREATE DATABASE holdfast", "postgres")

    def restore_command(self, options):
        into = '--into "$HOLDFAST_METADATA_URL"' if self.database else ""
        return f"holdfast admin --data data metadata restore image {into} {options} 2>&1"

    def restore(self, options=""):
        """Returns the listed lines."""
        self.empty_database()
        output = self.shell(self.restore_command(options))
        if self.replaced > 1:
            self.shell('holdfast admin metadata claim-drives "$HOLDFAST_METADATA_URL"')
        self.start()
        return listed(output)

    def rights(self, name):
        s3 = client(self, "s3", self.users[name])
        calls = {"a": lambda: s3.get_object(Bucket="data", Key="a"), "secret": lambda: s3.get_object(Bucket="data", Key="secret"),
                 "put": lambda: s3.put_object(Bucket="data", Key="new")}
        return {it for it, call in calls.items() if works(call)}

    def public(self, *buckets):
        paths = [f"{bucket}/{key}" for bucket in buckets for key in ["a", "secret"]]
        return {it for it in paths if fetch(f"{self.s3_url}/{it}")[0] == 200}


def tag(s3, bucket, key, **tags):
    s3.put_object_tagging(Bucket=bucket, Key=key, Tagging={"TagSet": [{"Key": name, "Value": it} for name, it in tags.items()]})


def works(call):
    try:
        call()
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403, error
        return False
    return True


def listed(output):
    return [it[2:] for it in output.splitlines() if it.startswith("  ") and it[2:3].strip()]


@pytest.mark.parametrize("kind", ["sqlite", "postgres"])
def test_a_restore_keeps_revocations_and_drops_later_grants(kind):
    everything = {"a", "secret", "put"}
    with Lab(kind) as lab:
        iam, s3, buckets = lab.iam, lab.s3, ["site", "blocked", "kept", "data", "tagged"]
        for name in buckets:
            lab.bucket(name, is_public=name != "data")
        for key in ["a", "secret"]:
            s3.put_object_acl(Bucket="data", Key=key, ACL="public-read")
        tagged = READ | {"Principal": "*", "Resource": "arn:aws:s3:::tagged/*"}
        s3.put_bucket_policy(Bucket="tagged", Policy=policy(
            tagged | {"Condition": {"StringEquals": {"s3:ExistingObjectTag/public": "yes"}}},
            tagged | {"Effect": "Deny", "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}}))
        for key in ["a", "secret"]:
            tag(s3, "tagged", key, public="yes", note="old")
        s3.put_object(Bucket="tagged", Key="draft", Body=b"private")
        s3.put_bucket_versioning(Bucket="tagged", VersioningConfiguration={"Status": "Enabled"})
        for key in ["replaced", "deleted"]:
            s3.put_object(Bucket="tagged", Key=key, Tagging="public=yes")
        for name in ["disabled", "deleted", "narrowed", "quarantined", "moved", "emptied", "same", "escaped"]:
            lab.user(name)
        managed = iam.create_policy(PolicyName="shared", PolicyDocument=policy(BOTH))["Policy"]["Arn"]
        iam.create_group(GroupName="staff")
        iam.put_group_policy(GroupName="staff", PolicyName="own", PolicyDocument=policy(BOTH))
        iam.add_user_to_group(GroupName="staff", UserName="moved")
        iam.attach_user_policy(UserName="emptied", PolicyArn=managed)
        for name in ["moved", "emptied"]:
            iam.delete_user_policy(UserName=name, PolicyName="own")
        iam.put_user_policy(UserName="escaped", PolicyName="limit", PolicyDocument=policy(deny("s3:PutObject")))
        trust = lambda user: policy({"Action": "sts:AssumeRole", "Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/{user}"}})
        iam.create_role(RoleName="deploy", AssumeRolePolicyDocument=trust("same"))
        assumes = lambda: works(lambda: client(lab, "sts", lab.users["same"]).assume_role(RoleArn=role_arn("deploy"), RoleSessionName="test"))
        state = lambda: ({it: lab.rights(it) for it in lab.users}, lab.public(*buckets), assumes())
        lab.backup()
        as_it_was = ({it: everything for it in lab.users} | {"escaped": {"a", "secret"}},
                     {f"{bucket}/{key}" for bucket in buckets for key in ["a", "secret"]}, True)
        assert state() == as_it_was

        iam.update_access_key(UserName="disabled", AccessKeyId=lab.users["disabled"][0], Status="Inactive")
        iam.delete_access_key(UserName="deleted", AccessKeyId=lab.users["deleted"][0])
        iam.put_user_policy(UserName="narrowed", PolicyName="own", PolicyDocument=policy({"Action": "s3:Get*", "Resource": "*"}))
        iam.create_group(GroupName="quarantine")
        iam.put_group_policy(GroupName="quarantine", PolicyName="own", PolicyDocument=policy(deny("s3:PutObject")))
        iam.add_user_to_group(GroupName="quarantine", UserName="quarantined")
        iam.remove_user_from_group(GroupName="staff", UserName="moved")
        lab.admin("iam user attach moved read-only")
        iam.create_policy_version(PolicyArn=managed, PolicyDocument=policy({"Action": "s3:ListBucket", "Resource": "*"}), SetAsDefault=True)
        iam.delete_user_policy(UserName="escaped", PolicyName="limit")
        iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=trust("escaped"))
        s3.delete_bucket_policy(Bucket="site")
        s3.put_public_access_block(Bucket="blocked", PublicAccessBlockConfiguration=dict.fromkeys(SWITCHES, True))
        s3.put_bucket_policy(Bucket="kept", Policy=policy(
            {"Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::kept/*"},
            deny("s3:GetObject", "arn:aws:s3:::kept/secret") | {"Principal": "*"}))
        s3.put_object_acl(Bucket="data", Key="secret", ACL="private")
        tag(s3, "tagged", "a", public="no", note="new")
        s3.put_object(Bucket="tagged", Key="secret", Tagging="public=yes&class=secret")
        s3.put_object(Bucket="tagged", Key="draft", Tagging="public=yes")
        s3.put_object(Bucket="tagged", Key="replaced", Tagging="public=no")
        s3.delete_object(Bucket="tagged", Key="deleted")
        intruder = lab.new_user("intruder", ("*", "*"))

        key = lambda name: f"key {lab.users[name][0]} of user {name}"
        assert set(lab.restore()) == {
            f"{key('disabled')} stays disabled", f"{key('deleted')} stays deleted",
            "the policy own of user narrowed allows no more than it did last",
            "user quarantined keeps its Denies in the inline policy kept-by-restore",
            "user moved stays out of group staff", "user moved keeps its remaining rights in the inline policy kept-by-restore",
            "policy shared allows no more than it did last",
            "user escaped stays without its policy limit", "user escaped keeps its Denies in the inline policy kept-by-restore",
            "the trust policy of role deploy allows no more than it did last",
            "the policy of bucket site allows no more than it did last", "bucket blocked keeps its public access block",
            "the policy of bucket kept keeps its later Denies", "bucket data keeps the later, narrower ACLs of its objects: 1",
            "bucket tagged keeps the later, narrower tags of its objects: 3", "objects in bucket tagged, by their tags"}
        reads = {"a", "secret"}
        narrowed = ({"disabled": set(), "deleted": set(), "narrowed": reads, "quarantined": reads, "moved": reads, "emptied": {"a"},
                     "same": everything, "escaped": reads}, {"kept/a", "data/a"}, False)
        assert state() == narrowed
        assert lab.read("data", "secret") == b"x" and not works(client(lab, "s3", intruder).list_buckets)
        assert [fetch(f"{lab.s3_url}/tagged/{it}")[0] for it in ["draft", "replaced", "deleted"]] == [403, 403, 200]
        assert {it["Key"]: it["Value"] for it in lab.s3.get_object_tagging(Bucket="tagged", Key="a")["TagSet"]} == {"public": "no", "note": "old"}
        assert fetch(f"{lab.s3_url}/kept/a", method="DELETE")[0] == 403
        assert "unreadable" not in (lab.folder / "serve.log").read_text()
        lab.restore()
        assert state() == narrowed
        assert lab.restore("--old-access") == [] and state() == as_it_was


def test_without_a_newer_state_the_preview_lists_all_that_will_be_open():
    lab = Lab("sqlite")
    (lab.folder / "keys").write_text(new_key_line("main"))
    lab.config = f'[kms]\nkey_file = "{lab.folder}/keys"\ndefault_key = "main"'
    with lab:
        lab.bucket("data", is_public=True)
        lab.user("ann")
        lab.backup()
        lab.s3.delete_bucket_policy(Bucket="data")
        lab.s3.copy_object(Bucket="data", Key="secret", CopySource="data/secret", ServerSideEncryption="aws:kms")
        lab.s3.put_bucket_encryption(Bucket="data", ServerSideEncryptionConfiguration={
            "Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]})
        lab.admin(f"metadata backup --to {lab.folder}/later")
        lab.stop()
        later = ["bucket data keeps its later default encryption", "the policy of bucket data allows no more than it did last",
                 'object "secret" in bucket data']
        preview = lab.shell(f"! {lab.restore_command('')}")
        assert listed(preview) == later and "encrypt these objects again" in preview
        everything = ["bucket data, to the public by its policy", f"key {lab.users['ann'][0]} of user ann"]
        shutil.rmtree(lab.folder / "data/metadata")
        preview = lab.shell(f"! {lab.restore_command('')}")
        assert listed(preview) == everything and "nothing was changed" in preview
        assert not (lab.folder / "data/metadata/holdfast.db").exists()
        assert lab.restore("--access-from later --yes") == later
        assert lab.s3.put_object(Bucket="data", Key="new")["ServerSideEncryption"] == "aws:kms"
        assert lab.public("data") == set()
        lab.stop()
        shutil.rmtree(lab.folder / "data/metadata")
        assert lab.restore("--yes") == everything and lab.public("data") == {"data/a", "data/secret"}


def test_an_object_that_was_encrypted_and_then_deleted_is_listed():
    with Lab("sqlite") as lab:
        lab.bucket("data")
        lab.s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        # This one was encrypted before the backup, and is plain in it.
        lab.s3.put_object(Bucket="data", Key="a", ServerSideEncryption="AES256")
        lab.s3.put_object(Bucket="data", Key="a")
        lab.backup()
        lab.s3.copy_object(Bucket="data", Key="secret", CopySource="data/secret", ServerSideEncryption="AES256")
        for key in ["a", "secret"]:
            lab.s3.delete_object(Bucket="data", Key=key)
        lab.stop()
        preview = lab.shell(f"! {lab.restore_command('')}")
        assert listed(preview) == ['object "secret" in bucket data'] and "nothing was changed" in preview


def test_a_public_version_that_was_deleted_above_another_is_listed():
    with Lab("sqlite") as lab:
        lab.bucket("data")
        lab.s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        _, newest = (lab.s3.put_object(Bucket="data", Key="a", ACL="public-read")["VersionId"] for _ in range(2))
        lab.backup()
        lab.s3.delete_object(Bucket="data", Key="a", VersionId=newest)
        assert lab.restore() == ["objects in bucket data, by their ACLs"]


def test_a_database_that_was_set_aside_is_compared_and_a_preview_changes_no_file():
    with Lab("sqlite") as lab:
        lab.admin(f"metadata backup --to {lab.folder}/earlier")
        lab.bucket("data")
        lab.user("ann")
        lab.user("bob")
        lab.backup()
        lab.iam.delete_access_key(UserName="ann", AccessKeyId=lab.users["ann"][0])
        lab.process.kill()
        lab.process.wait()
        ann, bob = (f"key {lab.users[it][0]} of user {it}" for it in ["ann", "bob"])
        files = lambda: {it.name: it.read_bytes() for it in (lab.folder / "data/metadata").iterdir() if not it.name.endswith("-shm")}
        before = files()
        assert listed(lab.shell(lab.restore_command("--dry-run"))) == [f"{ann} stays deleted"] and files() == before

        lab.shell("holdfast admin --data data metadata restore earlier")
        before = files()
        assert listed(lab.shell(f"! {lab.restore_command('')}")) == [f"{ann} stays deleted", bob] and files() == before
        lab.shell(lab.restore_command("--yes"))
        lab.start()
        assert (lab.rights("ann"), lab.rights("bob")) == (set(), {"a", "secret", "put"})


def test_a_user_who_stays_deleted_leaves_no_grant_and_releases_no_key():
    with Lab("sqlite") as lab:
        lab.bucket("data")
        lab.bucket("source")
        grant = READ | {"Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/ann"}, "Resource": "arn:aws:s3:::data/*"}
        copy = replicate(lab, client(lab, "s3", lab.new_user("ann", ("*", "*"))), "source")
        restrict(lab, "ann", deny("s3:GetObject", "arn:aws:s3:::source/hidden"))
        lab.s3.put_bucket_policy(Bucket="data", Policy=policy(grant))
        lab.backup()
        lab.admin("iam user delete ann")
        for key in lab.keys("data"):
            lab.s3.delete_object(Bucket="data", Key=key)
        lab.s3.delete_bucket(Bucket="data")
        assert "user ann stays deleted" in lab.restore()
        lab.users["ann"] = lab.new_user("ann", ("s3:ListAllMyBuckets", "*"))
        assert lab.read("data", "a") == b"x" and lab.rights("ann") == set()
        assert [outcome(lab, "source", key) for key in ["hidden", "open"]] == ["FAILED", "COMPLETED"]
        assert lab.keys(copy) == ["open"]


def test_rows_that_postgres_lost_are_no_revocations():
    with Lab("postgres") as lab:
        dump = lab.database.run("pg_dump", *lab.database.leader(), "holdfast")
        lab.bucket("data")
        lab.bucket("site", is_public=True)
        lab.user("ann")
        wait("the journal", lambda: lab.sql("SELECT 1 FROM journal_regions WHERE base > 0"))
        lab.backup()
        lab.user("later")
        lab.s3.delete_bucket_policy(Bucket="site")
        lab.stop()
        ann, site = f"key {lab.users['ann'][0]} of user ann", "the policy of bucket site allows no more than it did last"
        preview = lambda options="": listed(lab.shell(f"! {lab.restore_command(options)}"))
        for loss, undo in [
            ("ALTER TABLE iam_inline_policies RENAME TO gone", "ALTER TABLE gone RENAME TO iam_inline_policies"),
            *((f"CREATE TABLE gone AS TABLE {it}; DELETE FROM {it}", f"INSERT INTO {it} TABLE gone; DROP TABLE gone") for it in ["access_keys", "iam_entities"]),
        ]:
            lab.sql(loss)
            assert preview() == [site, ann], loss
            lab.sql(undo)
        psql = [lab.database.program("psql"), *map(str, lab.database.leader()), "-XAtq", "holdfast"]
        with subprocess.Popen(psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
            print("BEGIN; TRUNCATE access_keys; SELECT 1;", file=session.stdin, flush=True)
            session.stdout.readline()
            assert "lock timeout" in preview()[0]
            print("COMMIT;", file=session.stdin, flush=True)
        assert lab.restore("--yes") == [site, ann]
        assert (lab.rights("ann"), lab.public("site")) == ({"a", "secret", "put"}, set())

        lab.empty_database()
        for number in [1, 2]:
            lab.sql(f"DROP DATABASE replaced_{number}", "postgres")
        lab.database.run("psql", *lab.database.leader(), "-X1", "-f", "-", "holdfast", input=dump)
        assert lab.restore("--yes") == ["the database replaced_3 is older than the backup", "bucket site, to the public by its policy", ann]
        assert lab.rights("ann") == {"a", "secret", "put"}


def as_in_compose(lab, *steps):
    """Runs steps of Compose's script, each with a new /tmp and the same volume. Returns the output of the last."""
    script = (Path(__file__).parents[2] / "docker/cluster/run.sh").read_text()
    for old, new in [("/tmp/", "tmp/"), ("/data/", "$PWD/volume/"), ("--cluster-file /cluster/cluster.toml", ""), ("holdfast admin", "holdfast admin --data data")]:
        script = script.replace(old, new)
    (lab.folder / "run.sh").write_text(script)
    lab.shell("mkdir volume && touch volume/cluster.env")
    return [lab.shell(f"rm -rf tmp && mkdir tmp && sh run.sh {it}") for it in steps][-1]


def test_an_earlier_state_of_the_journal_gets_the_revocations_of_the_newest():
    def await_journal():
        now_ms = lab.sql("SELECT (extract(epoch FROM now()) * 1000)::bigint")
        lab.sql("INSERT INTO settings VALUES (gen_random_uuid(), '')")
        wait("the journal", lambda: lab.sql(f"SELECT 1 FROM journal_regions WHERE base > 0 AND stamp > {now_ms}"))

    with Lab("postgres") as lab:
        lab.bucket("data")
        lab.user("ann")
        await_journal()
        until = json.loads(lab.sql("SELECT to_json(now())"))
        lab.iam.delete_access_key(UserName="ann", AccessKeyId=lab.users["ann"][0])
        lab.s3.delete_object(Bucket="data", Key="a")
        await_journal()
        lab.stop()
        lab.sql("DROP DATABASE holdfast", "postgres")
        lab.sql("CREATE DATABASE holdfast", "postgres")
        assert listed(as_in_compose(lab, f"recover --until {until} >image", "restore <image 2>&1")) == [
            f"key {lab.users['ann'][0]} of user ann stays deleted"]
        assert [it.name for it in (lab.folder / "volume").iterdir()] == ["cluster.env"]
        lab.start()
        assert (lab.rights("ann"), lab.read("data", "a")) == (set(), b"x")


@pytest.mark.parametrize("kind", ["sqlite", "postgres"])
def test_a_restore_returns_no_moved_bucket_to_its_old_owner(kind):
    with Lab(kind) as lab:
        lab.admin("iam account create old")
        created = json.loads(lab.admin("--json iam account create new"))
        for bucket in ["ruled", "replicas"]:
            lab.s3.create_bucket(Bucket=bucket)
        create_webhook(lab, "ruled")
        assert subscribes(lab.s3, "ruled", "a") and replicates(lab.s3, "ruled", "replicas")
        moves = {"to-first": "holdfast", "to-later": "later", "to-new": "new"}
        for bucket in moves:
            lab.admin(f"bucket create {bucket} --account old")
        lab.backup()
        lab.admin("iam account create later")
        lab.s3.put_bucket_notification_configuration(Bucket="ruled", NotificationConfiguration={})
        lab.s3.delete_bucket_replication(Bucket="ruled")
        moves["ruled"] = "new"
        for bucket, account in moves.items():
            lab.admin(f"bucket move {bucket} --to {account} --yes")
        change = "keeps its later owner, or goes to the first account if the backup lacks that owner"
        assert set(lab.restore()) == {f"bucket {it} {change}" for it in moves} | {
            "bucket ruled stays without the event and replication rules of its former owner"}
        owners = {it["name"]: it["owner"] for it in json.loads(lab.admin("--json bucket list"))["buckets"]}
        assert [owners[it] for it in moves] == ["holdfast", "holdfast", "new", "new"]

        s3 = client(lab, "s3", (created["access_key"], created["secret_key"]))
        assert "QueueConfigurations" not in s3.get_bucket_notification_configuration(Bucket="ruled")
        assert error_of(s3.get_bucket_replication, Bucket="ruled") == "ReplicationConfigurationNotFoundError"
        s3.put_object(Bucket="ruled", Key="a", Body=b"x")
        assert "ReplicationStatus" not in s3.head_object(Bucket="ruled", Key="a")
        # Any rule that was left would refuse this move.
        lab.admin("bucket move ruled --to old --yes")
