//! `admin export` of a store that was set up by hand recreates it in an empty one.

use std::fs;

use crate::support::server::Server;

/// Quotes of all kinds, a comment sign, TOML syntax and characters outside ASCII.
const ODD: &str = "it's \"odd\" ''' # [[user]] \\ é\u{1f600}/";

#[test]
#[ignore = "long: use tests/run"]
fn an_export_changes_nothing_in_its_store_and_recreates_it_in_an_empty_one() {
    let (first, second) = (
        Server::start("export-first"),
        Server::start("export-second"),
    );
    let document = set_up_by_hand(&first);
    let export = first.admin_does(&["export"]);
    let read: serde_json::Value = first.admin_json(&["export"]);
    assert_eq!(read["iam_policy"][0]["document"], document, "{export}");
    assert_eq!(read["bucket"][0]["public"][0], ODD, "{export}");
    for line in [
        "layout = \"3+2/65536\"",
        "quorum = 5",
        "small_objects_below = 1001",
        "small_copies = 2",
        "pace = 37",
        "account = \"l+a=b,@.\"",
        "groups = [\"true\"]",
        "policies = [\"1e5\", \"read-only\"]",
        "read_mode = \"session\"",
        "streamed_uploads = true",
        "quota = { bytes = 1000000001, objects = 7 }",
        "rate_limit = { bytes_per_second = \"5MiB\", requests_per_second = 900 }",
    ] {
        assert!(
            export.lines().any(|it| it == line),
            "{line} is not in:\n{export}"
        );
    }
    let file = save(&first, "export.toml", export.as_bytes());
    let again = first.admin_does(&["apply", &file, "--prune", "--yes"]);
    assert!(again.starts_with("nothing to do"), "{again}");
    first.admin_does(&["apply", &file, "--check"]);

    // As an editor on Windows saves it, and as PowerShell's `>` does.
    let windows = format!("\u{feff}{}", export.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    second.admin_does(&["apply", &save(&second, "utf8.toml", windows.as_bytes())]);
    // An account that `apply` creates has no root key.
    let (without_key, key) = export.split_once("\n[check]\n").unwrap();
    assert!(key.starts_with("accept = [\"root key ") && !key.contains(','));
    assert_eq!(second.admin_does(&["export"]), without_key);
    let again = second.admin_does(&["apply", &save(&second, "utf16.toml", &utf16)]);
    assert!(again.starts_with("nothing to do"), "{again}");

    a_bucket_of_another_account_is_left_alone(&second);
    let region = save(&second, "region.toml", b"[[region]]\nname = \"west\"");
    let refused = second.admin(&["apply", &region]);
    let said = String::from_utf8_lossy(&refused.stdout);
    assert!(
        !refused.status.success() && said.contains("regions need a cluster"),
        "{said}"
    );
}

/// Returns the text of the IAM policy.
fn set_up_by_hand(server: &Server) -> String {
    let resource = serde_json::to_string(&format!("arn:aws:s3:::films/{ODD}*")).unwrap();
    let statement =
        format!(r#""Effect": "Deny", "Action": "s3:PutObject", "Resource": {resource}"#);
    let document = format!("{{\"Version\": \"2012-10-17\",\r\n\t\"Statement\": {{{statement}}}}}");
    let policy = save(server, "policy.json", document.as_bytes());
    let bucket_policy =
        format!(r#"{{"Version": "2012-10-17", "Statement": {{"Principal": "*", {statement}}}}}"#);
    let access = format!(
        "[[bucket]]\nname = \"films\"\naccount = \"l+a=b,@.\"\naccess_policy = {:?}",
        save(server, "bucket.json", bucket_policy.as_bytes())
    );
    let access = save(server, "access.toml", access.as_bytes());
    let rule = format!("prefix={ODD},from=1KiB,below=3000,copies=3");
    for command in [
        "policy create video --erasure 3+2 --block-len 64KiB --quorum 5 --rule RULE",
        "policy update video --small-objects-below 1001 --small-copies 2",
        "policy update default --small-objects-below 0",
        "worker pace repair 37",
        "iam account create l+a=b,@.",
        "iam account quota holdfast --bytes 1TB",
        "iam account rate-limit l+a=b,@. --requests-per-second 50",
        "iam policy create 1e5 POLICY --account l+a=b,@.",
        "iam group create true --account l+a=b,@.",
        "iam user create ann@example.org --account l+a=b,@.",
        "iam group add true ann@example.org --account l+a=b,@.",
        "iam group attach true 1e5 --account l+a=b,@.",
        "iam group attach true read-only --account l+a=b,@.",
        "iam user create bob",
        "iam user put-policy bob a.b POLICY",
        "bucket create films --policy video --account l+a=b,@.",
        "bucket quota films --bytes 1000000001 --objects 7",
        "bucket rate-limit films --requests-per-second 900 --bytes-per-second 5MiB",
        "bucket read-mode films session",
        "bucket streamed-uploads films on",
        "apply ACCESS",
        "bucket publish films --prefix ODD",
        "bucket create site",
        "bucket publish site",
    ] {
        let words = command.split(' ').map(|word| match word {
            "RULE" => &rule,
            "POLICY" => &policy,
            "ACCESS" => &access,
            "ODD" => ODD,
            word => word,
        });
        server.admin_does(&words.collect::<Vec<_>>());
    }
    document
}

fn a_bucket_of_another_account_is_left_alone(server: &Server) {
    let before = server.admin_does(&["export"]);
    let text = b"[[bucket]]\nname = \"films\"\naccount = \"holdfast\"\npublic = true\nquota = {}";
    let refused = server.admin(&["apply", &save(server, "owner.toml", text), "--yes"]);
    let said = String::from_utf8_lossy(&refused.stdout);
    assert!(
        !refused.status.success() && said.contains("belongs to account l+a=b,@."),
        "{said}"
    );
    assert_eq!(server.admin_does(&["export"]), before);
}

fn save(server: &Server, name: &str, bytes: &[u8]) -> String {
    let file = server.data().with_file_name(name);
    fs::write(&file, bytes).unwrap();
    file.to_str().unwrap().to_owned()
}
