"""The differences of a link, and the choice of a side."""

from lab import wait


def test_a_conflict_is_resolved_in_the_console(store, tab):
    s3, key, on = store.s3, "<b>a</b>", {"Status": "Enabled"}
    for bucket in ["disputed", "disputed-copy"]:
        s3.create_bucket(Bucket=bucket)
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=on)
        s3.put_object(Bucket=bucket, Key=key, Body=bucket.encode())
    s3.put_bucket_replication(Bucket="disputed", ReplicationConfiguration={"Role": "", "Rules": [
        on | {"Prefix": "", "ExistingObjectReplication": on, "Destination": {"Bucket": "arn:aws:s3:::disputed-copy"}}]})
    wait("the conflict", lambda: "differs" in store.admin("link status disputed"))
    tab.page.get_by_role("link", name="Imports and links").click()
    tab.page.get_by_role("row", name=key).get_by_role("button", name="Resolve").click()
    dialog = tab.page.get_by_role("dialog")
    dialog.get_by_role("combobox").select_option("there")
    dialog.get_by_role("button", name="Resolve").click()
    wait("the other side's object", lambda: store.read("disputed", key) == b"disputed-copy")
    s3.delete_bucket_replication(Bucket="disputed")
