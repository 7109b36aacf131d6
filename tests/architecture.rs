//! Checks the structure that `docs/internals/architecture.md` describes against the manifests and the sources.

#![allow(
    clippy::unwrap_used,
    reason = "a manifest that is not as it must be fails the test"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Each crate, without `holdfast-`, and the crates that its product code may import besides `runtime` and `macros`.
/// An import must point to a later row.
const MAY_IMPORT: &[(&str, &str)] = &[
    (
        "holdfast",
        "admin admin-api admin-cli codec console erasure gateway iam identity links metadata minio \
         model net remote workers s3 s3-client sealing storage-node types",
    ),
    (
        "console",
        "admin admin-api gateway iam identity metadata model net s3 s3-client",
    ),
    (
        "admin",
        "admin-api erasure gateway iam identity links metadata minio \
         model net remote workers s3 sealing storage-node types",
    ),
    (
        "links",
        "gateway identity metadata minio model net workers s3 s3-client sealing types",
    ),
    (
        "workers",
        "digest erasure metadata model net remote sealing storage-node types",
    ),
    (
        "gateway",
        "digest erasure iam identity metadata model net s3 sealing types",
    ),
    ("iam", "identity metadata model net sealing types"),
    ("metadata", "identity metadata-macros model sealing types"),
    ("metadata-macros", ""),
    // The crates from here on are not rebuilt after a change to the metadata or gateway crates.
    (
        "admin-cli",
        "admin-api identity minio model net s3-client types",
    ),
    ("admin-api", "identity model s3 types"),
    ("s3", "digest identity model net sealing types"),
    ("erasure", "codec types"),
    ("codec", ""),
    ("remote", "digest net storage-node types"),
    ("storage-node", "digest types"),
    ("s3-client", "net"),
    ("minio", ""),
    ("net", ""),
    ("model", "types"),
    ("identity", ""),
    ("digest", "types"),
    ("sealing", ""),
    ("runtime", ""),
    ("types", ""),
    ("macros", ""),
    ("test-support", ""),
];

fn short(package: &str) -> &str {
    package.strip_prefix("holdfast-").unwrap_or(package)
}

fn manifest(folder: &Path) -> toml::Table {
    let file = folder.join("Cargo.toml");
    let text = std::fs::read_to_string(&file).unwrap();
    text.parse()
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Every package of the workspace by name, with its manifest.
fn packages() -> BTreeMap<String, toml::Table> {
    let root = holdfast_test_support::root();
    let workspace = manifest(root);
    let members = workspace["workspace"]["members"].as_array().unwrap();
    let folders = members
        .iter()
        .map(|member| root.join(member.as_str().unwrap()));
    folders
        .chain([root.to_owned()])
        .map(|folder| {
            let manifest = manifest(&folder);
            (
                manifest["package"]["name"].as_str().unwrap().to_owned(),
                manifest,
            )
        })
        .collect()
}

/// The crates that a package is built with: its dependencies and build dependencies, for every
/// target, under whatever name they are imported.
fn imports(manifest: &toml::Table) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    collect(manifest, &mut found);
    if let Some(targets) = manifest.get("target").and_then(toml::Value::as_table) {
        for target in targets.values().filter_map(toml::Value::as_table) {
            collect(target, &mut found);
        }
    }
    found
}

fn collect(table: &toml::Table, found: &mut BTreeSet<String>) {
    for kind in ["dependencies", "build-dependencies"] {
        let Some(dependencies) = table.get(kind).and_then(toml::Value::as_table) else {
            continue;
        };
        for (name, how) in dependencies {
            let package = how
                .get("package")
                .and_then(toml::Value::as_str)
                .unwrap_or(name);
            if package.starts_with("holdfast") {
                found.insert(package.to_owned());
            }
        }
    }
}

#[test]
fn each_crate_imports_only_what_it_may() {
    let packages = packages();
    let known: BTreeSet<&str> = MAY_IMPORT.iter().map(|(name, _)| *name).collect();
    let found: BTreeSet<&str> = packages.keys().map(|it| short(it)).collect();
    assert_eq!(found, known, "a new crate needs a line in this test");
    let row = |package: &str| {
        MAY_IMPORT
            .iter()
            .position(|it| it.0 == short(package))
            .unwrap()
    };
    for (name, manifest) in &packages {
        for imported in imports(manifest) {
            assert!(
                row(&imported) > row(name),
                "{name} imports {imported}, which is above it"
            );
            let mut allowed = MAY_IMPORT[row(name)]
                .1
                .split(' ')
                .chain(["runtime", "macros"]);
            assert!(
                allowed.any(|it| it == short(&imported)),
                "{name} may not import {imported}"
            );
        }
    }
}

#[test]
fn the_manual_lists_the_crates_in_the_order_of_their_imports() {
    let root = holdfast_test_support::root();
    let page = std::fs::read_to_string(root.join("docs/internals/architecture.md")).unwrap();
    let section = page.split("\n## ").find(|it| it.starts_with("Crates"));
    let listed: Vec<String> = (section.unwrap().lines())
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next())
        .map(|folder| manifest(&root.join(folder.trim_end_matches("src/"))))
        .map(|it| short(it["package"]["name"].as_str().unwrap()).to_owned())
        .chain(["test-support".to_owned()])
        .collect();
    let expected: Vec<&str> = MAY_IMPORT.iter().map(|it| it.0).collect();
    assert_eq!(listed, expected);
}

#[test]
fn a_forbidden_import_would_be_noticed() {
    let hidden = r#"
        [target.'cfg(unix)'.dependencies]
        drives = { package = "holdfast-storage-node", path = "../storage-node" }
        [build-dependencies]
        holdfast-metadata.workspace = true
        [dev-dependencies]
        holdfast-gateway.workspace = true
    "#;
    let expected = ["holdfast-metadata", "holdfast-storage-node"].map(str::to_owned);
    assert_eq!(imports(&hidden.parse().unwrap()), BTreeSet::from(expected));
}

#[test]
fn only_crates_of_pure_arithmetic_may_have_unsafe_code() {
    for (name, manifest) in packages() {
        let lints = manifest
            .get("lints")
            .unwrap_or_else(|| panic!("{name} has no lints"));
        let inherited = lints.get("workspace").and_then(toml::Value::as_bool) == Some(true);
        let own = lints.get("rust").and_then(|rust| rust.get("unsafe_code"));
        let forbidden = inherited || own.and_then(toml::Value::as_str) == Some("forbid");
        assert!(
            forbidden || ["holdfast-codec", "holdfast-digest"].contains(&name.as_str()),
            "{name} may have unsafe code"
        );
    }
}

/// The product files that may have SQL which writes versions or slices.
const MAY_WRITE_VERSIONS: [&str; 7] = [
    "metadata/src/objects/versions/rows.rs",
    "metadata/src/objects/versions/slices.rs",
    // Migrations.
    "metadata/src/schema",
    // A restore, a journal replay and a move to another database reproduce the rows of all tables.
    "metadata/src/recovery/image/load.rs",
    "metadata/src/recovery/journal/redo.rs",
    "metadata/src/recovery/transfer.rs",
    // Narrows the ACLs in a backup's rows, in the transaction that loads them.
    "metadata/src/recovery/backup/access/rows.rs",
];

/// Whether the source has SQL that writes one of those tables, or a table whose name is a format argument.
fn writes_versions(source: &str) -> bool {
    let words = source.split(|c: char| !c.is_alphanumeric() && !"_{".contains(c));
    let words: Vec<_> = words.filter(|it| !["", "FROM"].contains(it)).collect();
    words.windows(3).any(|words| {
        words[0] != "FOR"
            && ["INTO", "UPDATE", "DELETE", "TRUNCATE"].contains(&words[1])
            && (["versions", "slices", "object_parts"].contains(&words[2])
                || words[2].starts_with('{'))
    })
}

#[test]
fn only_the_versions_module_writes_versions_and_slices() {
    let root = holdfast_test_support::root();
    let mut paths = vec![root.join("metadata/src")];
    while let Some(path) = paths.pop() {
        if MAY_WRITE_VERSIONS.iter().any(|it| path == root.join(it)) {
            continue;
        }
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|it| it.unwrap().path()));
        } else {
            assert!(
                !writes_versions(&std::fs::read_to_string(&path).unwrap()),
                "{} writes versions or slices: use metadata/src/objects/versions",
                path.display()
            );
        }
    }
    for sql in [
        "INSERT INTO \\\n slices (owner)",
        "UPDATE versions SET size = 0",
        "DELETE FROM \\\"{table}\\\"",
    ] {
        assert!(writes_versions(&format!("let sql = \"{sql}\";")), "{sql}");
    }
}

/// The paths with `::` in Rust source. `a::{b, c}` gives `a::b` and `a::c`.
fn paths_in(source: &str) -> Vec<String> {
    let code = source.lines().filter(|it| !it.trim().starts_with("//"));
    let (mut paths, mut prefixes, mut word) = (Vec::new(), Vec::<String>::new(), String::new());
    for c in code.flat_map(|line| line.chars().chain([' '])) {
        if c.is_alphanumeric() || "_:".contains(c) {
            word.push(c);
        } else if c == '{' && word.ends_with("::") {
            prefixes.push(std::mem::take(&mut word));
        } else {
            paths.push(prefixes.concat() + &std::mem::take(&mut word));
            prefixes.pop_if(|_| c == '}');
        }
    }
    paths.retain(|it| it.contains("::") && !it.ends_with("::"));
    paths
}

/// The module that `path` names or leads into, when it is written in the module `from`.
fn module_of<'m>(path: &str, from: &str, modules: &'m BTreeMap<String, String>) -> &'m str {
    let mut found = from.to_owned();
    for segment in path.split("::") {
        let next = match segment {
            "self" => continue,
            "crate" => "crate".to_owned(),
            "super" => found.rsplit_once('/').unwrap().0.to_owned(),
            child => format!("{found}/{child}"),
        };
        if !modules.contains_key(&next) {
            break;
        }
        found = next;
    }
    modules.get_key_value(&found).unwrap().0
}

/// The folders of `admin/src` that group several modules.
const GROUPS: [&str; 8] = [
    "buckets",
    "http",
    "iam",
    "maintenance",
    "regions",
    "settings",
    "status",
    "storage",
];

/// The module to which a file belongs: the first name after `crate`, and in a group the second too.
fn owner(file: &str) -> Vec<&str> {
    let names = file.split('/').skip(1);
    let is_grouped = names.clone().next().is_some_and(|it| GROUPS.contains(&it));
    names.take(1 + usize::from(is_grouped)).collect()
}

/// The imports between modules that are part of a cycle of files. A key of `modules` is like `crate/a/b`.
fn cyclic_imports(modules: &BTreeMap<String, String>) -> Vec<(&str, &str)> {
    let mut imports = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (name, source) in modules {
        let paths = paths_in(source).into_iter();
        imports.insert(
            name,
            paths.map(|it| module_of(&it, name, modules)).collect(),
        );
    }
    let mut cyclic = Vec::new();
    for &to in imports.keys() {
        let (mut seen, mut pending) = (BTreeSet::new(), vec![to]);
        while let Some(from) = pending.pop() {
            if imports[from].contains(to) && owner(from) != owner(to) {
                cyclic.push((from, to));
            }
            pending.extend(imports[from].iter().copied().filter(|it| seen.insert(*it)));
        }
    }
    cyclic
}

#[test]
fn no_import_cycle_spans_two_modules_of_admin() {
    let root = holdfast_test_support::root().join("admin/src");
    let (mut paths, mut modules) = (vec![root.clone()], BTreeMap::new());
    while let Some(path) = paths.pop() {
        let name = format!("crate/{}", path.strip_prefix(&root).unwrap().display());
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|it| it.unwrap().path()));
        } else if let Some(name) = name.strip_suffix(".rs").filter(|it| !it.contains("/tests")) {
            let name = name.trim_end_matches("/mod").trim_end_matches("/lib");
            let source = std::fs::read_to_string(&path).unwrap();
            let product = source.split("mod tests {").next().unwrap();
            modules.insert(name.to_owned(), product.to_owned());
        }
    }
    assert_eq!(
        cyclic_imports(&modules),
        [],
        "import from the file that defines an item, or move the item below both of its users"
    );
    let error = modules.get_mut("crate/http/error").unwrap();
    error.push_str("use super::super::{state::{Admin}};");
    assert!(cyclic_imports(&modules).contains(&("crate/http/error", "crate/state")));
}
