"""Access without a policy document, and the texts that users copy into their clients."""

import json

import pytest
from botocore.exceptions import ClientError
from lab import fetch
from playwright.sync_api import expect


def grant(tab, bucket, folder, rights):
    tab.click("Grant access")
    return tab.confirm({"Bucket": bucket, "Folder": folder, "Rights": rights})


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_a_user_gets_a_folder_and_each_configuration_works_as_copied(store, tab, bucket):
    store.admin("iam user create dora")
    tab.open("holder", kind="user", name="dora")
    store.shell(grant(tab, bucket, "/team/", "write"))
    tab.click("Create key")
    tab.confirm()
    expect(tab.page.locator(".toasts")).to_contain_text("Done: create an access key")
    setup = tab.region("Client configuration")
    for client, command in {
        "aws": f"AWS_CONFIG_FILE=copied aws --profile holdfast s3 cp copied s3://{bucket}/team/aws",
        "rclone": f"rclone --config copied copyto copied holdfast:{bucket}/team/rclone",
        "boto3": f"""(cat copied; echo 's3.upload_file("copied", "{bucket}", "team/boto3")') | python""",
        "Environment": f". ./copied; aws s3 cp copied s3://{bucket}/team/Environment",
    }.items():
        tab.click(client, setup)
        text = setup.locator("code").text_content() + "\n"
        assert store.s3_url in text
        (store.folder / "copied").write_text(text)
        store.shell(f"unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_DEFAULT_REGION; {command}")
        assert store.read(bucket, f"team/{client}").decode() == text
    tab.click("Done")

    tab.open("browse", bucket=bucket, prefix="team/")
    tab.click("Share aws")
    link = store.shell(tab.dialog.locator(".command code").text_content()).strip()
    assert fetch(link)[2] == store.read(bucket, "team/aws")


def test_a_grant_allows_only_its_folder_and_level(store, tab, new_tab, bucket):
    key, folder = ("emil", "a-long-secret-of-emil"), '<b>"ü*'
    store.admin("iam user create emil")
    store.admin(f"iam key create --user emil --access-key {key[0]} --secret-key {key[1]}")
    s3 = store.client("s3", key)

    def rights(prefix):
        place, allowed = {"Key": f"{prefix}/a"}, []
        store.s3.put_object(Bucket=bucket, **place)
        for call, arguments in [("list_objects", {"Prefix": f"{prefix}/"}), ("get_object", place), ("put_object", place),
                                ("delete_object", place)]:
            try:
                getattr(s3, call)(Bucket=bucket, **arguments)
                allowed.append(call.split("_")[0])
            except ClientError as error:
                assert error.response["Error"]["Code"] == "AccessDenied"
        return " ".join(allowed)

    tab.open("holder", kind="user", name="emil")
    for level, expected in [("write", "list get put delete"), ("upload", "put"), ("read", "list get")]:
        grant(tab, bucket, folder, level)
        assert (rights(folder), rights(f"{folder}2")) == (expected, "")
    # This folder would give its policy the same name.
    grant(tab, bucket, "b", "write")
    expect(tab.region("Policies")).to_contain_text(f"List and read in {bucket}/{folder}/")
    assert "Warning" not in tab.page.locator(".toasts").text_content()
    emil = new_tab().sign_in(key)
    emil.open("buckets")
    expect(emil.main).to_contain_text(f"{bucket}/b/")
    grant(tab, bucket, "", "read")
    assert (rights("b"), rights("other")) == ("list get put delete", "list get")


def test_a_user_holds_35_grants_and_a_mistyped_bucket_is_reported(store, tab, bucket):
    store.admin("iam user create greta")
    tab.open("holder", kind="user", name="greta")
    grant(tab, "flims", "reports/2030", "write")
    expect(tab.page.locator(".toasts")).to_contain_text("there is no bucket flims")
    iam = store.client("iam")
    document = json.dumps(iam.get_user_policy(UserName="greta", PolicyName="flims-reports-2030")["PolicyDocument"])
    with pytest.raises(ClientError, match="LimitExceeded"):
        for number in range(100):
            iam.put_user_policy(UserName="greta", PolicyName=f"copy-{number}", PolicyDocument=document)
    assert number >= 34
    tab.click("Grant access")
    tab.fill({"Bucket": bucket, "Folder": "reports/2030", "Rights": "write"})
    tab.click("Grant")
    expect(tab.dialog).to_contain_text("at their size limit")
