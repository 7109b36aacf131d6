//! Applying a cluster description file preserves changes that were made by hand.

use crate::support::server::Server;

/// The file's contents other than the nodes.
const REST: &str = r#"
[[policy]]
name = "default"
layout = "4+2"
protect = "node"

[[policy]]
name = "logs"
layout = "copies:3"

[[bucket]]
name = "audit"
policy = "logs"
quota = { bytes = "1 GiB" }
"#;

/// The items that `admin apply` changed, and those that it left alone.
#[derive(Debug, Default, PartialEq, Eq)]
struct Applied {
    changed: Vec<String>,
    left: Vec<String>,
}

fn apply(server: &Server, file: &str, options: &[&str]) -> Applied {
    let said = server.admin_json(&[&["apply", file], options].concat());
    let texts = |list: &str| {
        let list = said[list].as_array().expect("it is a list").iter();
        list.map(|it| it["what"].as_str().expect("it is a text").to_owned())
            .collect()
    };
    assert_eq!(said["problems"].as_array().map(Vec::len), Some(0), "{said}");
    Applied {
        changed: texts("changes"),
        left: texts("left"),
    }
}

/// Applies the file to a new cluster whose nodes have joined, and checks the result.
pub(super) fn becomes_what_its_file_says(server: &mut Server) {
    let file = server.cluster().describe(REST);
    let file = file.to_str().expect("it is a text");
    let planned = apply(server, file, &["--dry-run"]);
    let first = apply(server, file, &[]);
    assert_eq!(planned, first);
    assert_eq!(
        first.changed,
        [
            "change policy default",
            "create policy logs: layout copies:3",
            "create bucket audit with policy logs",
            "set the quota of bucket audit",
        ]
    );
    assert_eq!(apply(server, file, &[]), Applied::default());

    let drive = server.cluster().process("n2").drive(1);
    let drive = drive.to_str().expect("it is a text");
    server.admin_does(&["drive", "drain", drive]);
    server.admin_does(&["bucket", "quota", "audit", "--none"]);
    server.admin_does(&["policy", "create", "spare", "--copies", "2"]);
    let by_hand = apply(server, file, &["--prune"]);
    let left = [
        &format!("drive {drive} of node n2"),
        "policy spare",
        "bucket audit",
    ];
    assert_eq!(by_hand.left, left);
    assert_eq!(by_hand.changed, [""; 0]);
    let overruled = apply(server, file, &["--prune", "--yes"]);
    assert_eq!(overruled.changed.len(), left.len(), "{overruled:?}");
    assert_eq!(apply(server, file, &["--prune"]), Applied::default());
}
