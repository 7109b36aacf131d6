"""Generated bucket settings read back as they were put. Tools such as Terraform compare the two."""

import datetime
import json
import os
import random

import pytest
from conftest import remove_bucket
from test_notifications import admin

SEED = int(os.environ.get("HOLDFAST_SEED", "1"))
ROUNDS = 25


class Draw(random.Random):
    def some(self, **optional):
        return {name: value for name, value in optional.items() if self.flag()}

    def flag(self):
        return self.random() < 0.5

    def several(self, make, most=3):
        return [make(it) for it in range(self.randint(1, most))]

    def prefix(self):
        return self.choice(["", "logs/", "/a b+c&<d>", "größe/", " x "])

    def tags(self):
        return self.several(lambda it: {"Key": f"key {it}", "Value": self.choice(["", "v", "a=b/é"])})

    def status(self):
        return self.choice(["Enabled", "Disabled"])


def lifecycle(draw):
    def rule(number):
        date = datetime.datetime(2040, 1, 1 + number, tzinfo=datetime.UTC)
        sizes = draw.some(ObjectSizeGreaterThan=draw.choice([0, 5]), ObjectSizeLessThan=9)
        by_key = draw.choice([{"Prefix": draw.prefix()}, {"Filter": {}}, {"Filter": {"Prefix": draw.prefix()}}])
        by_more = {"Filter": draw.choice([{"Tag": draw.tags()[0]}, {"ObjectSizeGreaterThan": 0},
                                          {"And": {"Tags": draw.tags(), **sizes, **draw.some(Prefix=draw.prefix())}}])}
        expirations = [{"Days": 90}, {"Date": date}, {"ExpiredObjectDeleteMarker": False}, {"Days": 90, "ExpiredObjectDeleteMarker": False}]
        scope = by_more
        if draw.flag():
            scope = by_key | draw.some(AbortIncompleteMultipartUpload={"DaysAfterInitiation": 7})
            expirations.append({"ExpiredObjectDeleteMarker": True})
        expiration, newer = draw.choice(expirations), draw.some(NewerNoncurrentVersions=3)
        time = {"Date": date.replace(year=2039)} if "Date" in expiration else {"Days": draw.choice([0, 30])}
        return {"ID": f"rule {number}", "Status": draw.status(), "Expiration": expiration, **scope, **draw.some(
            Transitions=[{"StorageClass": draw.choice(["GLACIER", "STANDARD_IA"]), **time}],
            NoncurrentVersionTransitions=[{"StorageClass": "DEEP_ARCHIVE", "NoncurrentDays": draw.choice([0, 5]), **newer}],
            NoncurrentVersionExpiration={"NoncurrentDays": 60, **newer})}

    return {"Rules": draw.several(rule)}


def cors(draw):
    return {"CORSRules": draw.several(lambda it: {
        "AllowedMethods": draw.sample(["GET", "PUT", "POST", "HEAD", "DELETE"], draw.randint(1, 5)),
        "AllowedOrigins": draw.sample(["*", "https://App.example", "http://*.example:8080"], draw.randint(1, 3)),
        **draw.some(ID=f"rule {it}", AllowedHeaders=["X-Amz-*", "Content-Type"], ExposeHeaders=["ETag"], MaxAgeSeconds=draw.choice([0, 3000]))})}


def website(draw):
    protocol = draw.some(Protocol=draw.choice(["http", "https"]))
    rules = draw.several(lambda _: {
        "Redirect": {draw.choice(["ReplaceKeyWith", "ReplaceKeyPrefixWith"]): draw.prefix(), **protocol,
                     **draw.some(HostName="Example.org", HttpRedirectCode="302")},
        **draw.some(Condition={"KeyPrefixEquals": draw.prefix(), **draw.some(HttpErrorCodeReturnedEquals="404")})})
    documents = {"IndexDocument": {"Suffix": "index.html"}, **draw.some(ErrorDocument={"Key": "a/404.html"}, RoutingRules=rules)}
    return draw.choice([documents, documents, {"RedirectAllRequestsTo": {"HostName": "example.org", **protocol}}])


def encryption(draw):
    return {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": draw.flag(),
                       **draw.some(BlockedEncryptionTypes={"EncryptionType": [draw.choice(["NONE", "SSE-C"])]})}]}


def notifications(draw):
    prefix, suffix = draw.choice([("prefix", "suffix"), ("Prefix", "Suffix")])
    return {"QueueConfigurations": draw.several(lambda it: {
        "Id": f"rule {it}", "QueueArn": "arn:aws:sqs:us-east-1:123456789012:read-back",
        "Events": draw.sample(["s3:ObjectRemoved:*", "s3:ObjectCreated:Put", "s3:ObjectTagging:Put"], draw.randint(1, 3)),
        "Filter": {"Key": {"FilterRules": [{"Name": prefix, "Value": f"{it}/a+b%20"}, *[{"Name": suffix, "Value": ".jpg"}] * draw.flag()]}}})}


def replication(draw):
    return {"Role": "arn:aws:iam::100000000001:role/any", "Rules": draw.several(lambda it: {
        "ID": f"rule {it}", "Priority": it, "Status": draw.status(), "DeleteMarkerReplication": {"Status": "Disabled"},
        "Filter": draw.choice([{}, {"Prefix": draw.prefix()}, {"And": {"Prefix": "a", "Tags": draw.tags()}}]),
        "Destination": {"Bucket": "arn:aws:s3:::read-back-copy", **draw.some(StorageClass="STANDARD", Metrics={"Status": "Disabled"})},
        **draw.some(ExistingObjectReplication={"Status": draw.status()})})}


def object_lock(draw):
    retention = {"Mode": draw.choice(["GOVERNANCE", "COMPLIANCE"]), draw.choice(["Days", "Years"]): draw.randint(1, 9)}
    return {"ObjectLockEnabled": "Enabled", **draw.some(Rule={"DefaultRetention": retention})}


def policy(draw):
    statement = {"Effect": "Deny", "Principal": draw.choice(["*", {"AWS": "*"}]), "Action": draw.choice(["s3:PutObject", ["s3:PutObject"]]),
                 "Resource": "arn:aws:s3:::read-back/*", **draw.some(Sid="One", Condition={"Bool": {"aws:SecureTransport": "false"}})}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]}, indent=draw.choice([None, 2]))


BLOCKS = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"]
# By the operations' name: the parameter, and the generator of its value.
SETTINGS = {
    "bucket_cors": ("CORSConfiguration", cors),
    "bucket_encryption": ("ServerSideEncryptionConfiguration", encryption),
    "bucket_lifecycle_configuration": ("LifecycleConfiguration", lifecycle),
    "bucket_notification_configuration": ("NotificationConfiguration", notifications),
    "bucket_ownership_controls": ("OwnershipControls", lambda draw: {
        "Rules": [{"ObjectOwnership": draw.choice(["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"])}]}),
    "bucket_policy": ("Policy", policy),
    "bucket_replication": ("ReplicationConfiguration", replication),
    "bucket_tagging": ("Tagging", lambda draw: {"TagSet": draw.tags()}),
    "bucket_versioning": ("VersioningConfiguration", lambda draw: {"Status": draw.choice(["Enabled", "Suspended"]), "MFADelete": "Disabled"}),
    "bucket_website": ("WebsiteConfiguration", website),
    "object_lock_configuration": ("ObjectLockConfiguration", object_lock),
    "public_access_block": ("PublicAccessBlockConfiguration", lambda draw: {it: draw.flag() for it in BLOCKS}),
}


@pytest.fixture
def buckets(holdfast, s3):
    names = ["read-back", "read-back-copy"]
    for name in names:
        s3.create_bucket(Bucket=name)
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    admin(holdfast, "webhook", "create", "read-back", "--url", holdfast.endpoint, "--allow-loopback", "--allow-private")
    yield
    for name in names:
        remove_bucket(s3, name)
    admin(holdfast, "webhook", "delete", "read-back")


@pytest.mark.usefixtures("buckets")
@pytest.mark.parametrize("setting", SETTINGS)
def test_a_setting_reads_back_as_it_was_put(s3, setting):
    (parameter, generate), draw = SETTINGS[setting], Draw(SEED)
    options = {"SkipDestinationValidation": True} if "notification" in setting else {}
    for _ in range(ROUNDS):
        value = generate(draw)
        getattr(s3, f"put_{setting}")(Bucket="read-back", **{parameter: value}, **options)
        found = getattr(s3, f"get_{setting}")(Bucket="read-back")
        for added in ["ResponseMetadata", "TransitionDefaultMinimumObjectSize"]:
            found.pop(added, None)
        assert found.get(parameter, found) == value, f"seed {SEED}"


def test_a_transition_to_a_class_without_a_policy_causes_a_warning(s3, bucket):
    rule = {"Status": "Enabled", "Filter": {}, "Transitions": [{"Days": 1, "StorageClass": "ONEZONE_IA"}]}
    stored = s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    assert "there is no policy onezone-ia" in stored["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-warning"]


def test_a_prefix_that_looks_like_a_path_causes_a_warning(s3, bucket):
    rule = {"Status": "Enabled", "Filter": {"Prefix": "/logs/"}, "Expiration": {"Days": 1}}
    stored = s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    assert "begins like a path" in stored["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-warning"]
