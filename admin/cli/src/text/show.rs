//! Formats responses of the admin API as tables.

use comfy_table::{Cell, CellAlignment, Table, presets};
use holdfast_admin_api::buckets::switches::SWITCHES;
use holdfast_admin_api::buckets::{BucketView, BucketsView};
use holdfast_admin_api::iam::keys::{KeysView, NewKeyView};
use holdfast_admin_api::settings::master_keys::{MasterKeyView, MasterKeysView};
use holdfast_admin_api::status::probes::ReadyView;
use holdfast_admin_api::status::promise::ProtectionView;
use holdfast_admin_api::storage::drives::{DriveView, DrivesView};
use holdfast_admin_api::units::bytes;
use holdfast_identity::AccountId;
use holdfast_types::DriveClass;

use crate::text::dates::{day, minute};

/// Formats the lines that say how many drive losses the store survives.
pub(crate) fn promise(view: Option<&ProtectionView>) -> String {
    let lines = view.into_iter().flat_map(ProtectionView::lines);
    lines.map(|line| line + "\n").collect()
}

/// Formats the output of `admin ready`.
pub(crate) fn ready(view: &ReadyView) -> String {
    let yes_no = |yes: bool| if yes { "yes" } else { "no" };
    let mut text = format!(
        "reads {}, writes {}\n",
        yes_no(view.readiness.reads),
        yes_no(view.readiness.writes)
    );
    for reason in &view.readiness.reasons {
        line(&mut text, &format!("! {reason}"));
    }
    text
}

/// Formats the output of `admin drive list`.
pub(crate) fn drives(view: &DrivesView) -> String {
    let table = drive_table(&view.drives);
    let unhealthy = view.drives.iter().filter(|it| !it.reason.is_empty());
    let reasons = unhealthy.map(|it| format!("{} is {}: {}\n", short(&it.id), it.state, it.reason));
    let reasons: String = reasons.collect();
    format!(
        "{table}{reasons}{}",
        crate::maintenance::workers::advice(&view.drives)
    )
}

/// Formats the output of `admin bucket list`.
pub(crate) fn buckets(view: &BucketsView) -> String {
    let mut columns = vec![
        "BUCKET",
        "POLICY",
        "VERSIONING",
        "OBJECTS",
        "BYTES",
        "QUOTA",
        "RATE LIMIT",
        "CREATED",
    ];
    let has_owners = view.buckets.iter().any(|it| it.owner.is_some());
    let has_public = view
        .buckets
        .iter()
        .any(|it| it.public || it.conditionally_public);
    let has_confined = view.buckets.iter().any(|it| !it.regions.is_empty());
    columns.extend(has_confined.then_some("CONFINED TO"));
    columns.extend(has_owners.then_some("OWNER"));
    columns.extend(has_public.then_some("ACCESS"));
    let mut table = headed(&columns);
    for bucket in &view.buckets {
        let mut row = vec![
            Cell::new(&bucket.name),
            Cell::new(&bucket.policy),
            Cell::new(format!("{:?}", bucket.versioning).to_lowercase()),
            number(bucket.objects.count.to_string()),
            number(bytes(bucket.objects.bytes)),
            Cell::new(crate::buckets::quota::short(&bucket.quota)),
            Cell::new(crate::buckets::rate_limit::short(&bucket.rate_limit)),
            Cell::new(day(bucket.created_ms)),
        ];
        row.extend(has_confined.then(|| Cell::new(confinement(bucket))));
        row.extend(has_owners.then(|| Cell::new(bucket.owner.as_deref().unwrap_or("-"))));
        row.extend(has_public.then(|| Cell::new(access(bucket))));
        table.add_row(row);
    }
    format!("{table}\n")
}

/// Formats the output of `admin bucket show`.
pub(crate) fn bucket(bucket: &BucketView) -> String {
    let mut rows = vec![
        ("bucket", bucket.name.clone()),
        ("created", minute(bucket.created_ms)),
        ("policy", bucket.policy.clone()),
        (
            "versioning",
            format!("{:?}", bucket.versioning).to_lowercase(),
        ),
        ("objects", bucket.objects.count.to_string()),
        ("size", bytes(bucket.objects.bytes)),
        ("quota", crate::buckets::quota::short(&bucket.quota)),
        (
            "rate limit",
            crate::buckets::rate_limit::short(&bucket.rate_limit),
        ),
        ("confined to", confinement(bucket)),
        ("access", access(bucket).to_owned()),
    ];
    for switch in SWITCHES {
        let row = bucket.switches.non_default(switch).and(switch.text.in_show);
        rows.extend(row.map(|(label, value)| (label, value.to_owned())));
    }
    rows.extend(bucket.owner.clone().map(|owner| ("owner", owner)));
    let mut text = String::new();
    for (label, value) in rows {
        line(&mut text, &format!("{label:<13}{value}"));
    }
    text
}

const fn access(bucket: &BucketView) -> &'static str {
    match (bucket.public, bucket.conditionally_public) {
        (true, _) => "PUBLIC",
        (false, true) => "conditional",
        (false, false) => "private",
    }
}

fn confinement(bucket: &BucketView) -> String {
    match bucket.regions.is_empty() {
        true => "-".to_owned(),
        false => bucket.regions.join(", "),
    }
}

/// Formats the output of `admin key list`.
pub(crate) fn keys(view: &KeysView) -> String {
    // The last three columns are omitted if the store uses no accounts, users or expiry.
    let first = AccountId::FIRST.to_string();
    let needs_last_columns = view
        .keys
        .iter()
        .any(|key| key.account != first || key.user.is_some() || key.expires_ms.is_some());
    let columns = [
        "ACCESS KEY",
        "STATE",
        "PERMISSIONS",
        "RATE LIMIT",
        "CREATED",
        "DESCRIPTION",
        "ACCOUNT",
        "USER",
        "EXPIRES",
    ];
    let shown = if needs_last_columns { columns.len() } else { 6 };
    let mut table = headed(&columns[..shown]);
    for key in &view.keys {
        let state = match (key.disabled, key.root) {
            (true, _) => "disabled",
            (false, true) => "root",
            (false, false) => "enabled",
        };
        let row = [
            key.access_key.clone(),
            state.to_owned(),
            key.may.clone(),
            crate::buckets::rate_limit::short(&key.rate_limit),
            day(key.created_ms),
            key.description.clone(),
            key.account.clone(),
            key.user.clone().unwrap_or_else(|| "-".to_owned()),
            key.expires_ms.map_or_else(|| "-".to_owned(), minute),
        ];
        table.add_row(row.into_iter().take(shown));
    }
    format!("{table}\n")
}

/// Formats the output of `admin master-key list`.
pub(crate) fn master_keys(view: &MasterKeysView) -> String {
    let is_missing_somewhere = view.keys.iter().any(|key| !key.lacked_by.is_empty());
    let columns = ["MASTER KEY", "STATE", "CREATED", "PROTECTS", "MISSING ON"];
    let columns = &columns[..4 + usize::from(is_missing_somewhere)];
    let mut table = headed(columns);
    for key in &view.keys {
        let more = if key.or_more { " or more" } else { "" };
        let row = [
            key.id.clone(),
            key.state.clone(),
            key.made_ms.map(day).unwrap_or_default(),
            format!("{}{more} blobs, {} secrets", key.blobs, key.secrets),
            key.lacked_by.join(", "),
        ];
        table.add_row(row.into_iter().take(columns.len()));
    }
    format!("{table}\n")
}

/// Formats the output of `admin master-key rotate`.
pub(crate) fn new_master_key(view: &MasterKeyView) -> String {
    format!(
        "master key {} is now the current key; existing data keys are rewrapped in the background\n",
        view.id
    )
}

/// Formats the output of `admin key create`.
pub(crate) fn new_key(view: &NewKeyView) -> String {
    format!(
        "access key  {}\nsecret key  {}\n\nThe secret is not shown again.\n",
        view.access_key, view.secret_key
    )
}

/// Formats the drives as a table that fits into 80 columns.
pub(crate) fn drive_table(drives: &[DriveView]) -> String {
    let mut columns = vec!["DRIVE", "STATE", "CAPACITY", "FREE", "PATH"];
    let has_classes = drives.iter().any(|it| !it.class.is_default());
    columns.extend(has_classes.then_some("CLASS"));
    let mut table = headed(&columns);
    // The node's name is omitted if all drives are on one node.
    let has_nodes = drives.iter().any(|it| it.node != drives[0].node);
    for drive in drives {
        let id = short(&drive.id);
        let location = match has_nodes {
            true => format!("{}:{}", drive.node, drive.path),
            false => drive.path.clone(),
        };
        let mut row = vec![
            Cell::new(id),
            Cell::new(drive.state),
            number(bytes(drive.capacity_bytes)),
            number(bytes(drive.free_bytes)),
            Cell::new(location),
        ];
        row.extend(has_classes.then(|| Cell::new(&drive.class)));
        table.add_row(row);
    }
    format!("{}\n", table.trim_fmt())
}

/// Formats a layout as `4+2`, or as `4+2 on hdd` for a drive class other than `default`.
pub(crate) fn on_class(layout: &str, class: &DriveClass) -> String {
    match class.is_default() {
        true => layout.to_owned(),
        false => format!("{layout} on {class}"),
    }
}

/// Returns the first 8 characters of a drive's id, which commands accept as its name.
fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

fn borderless_table() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table
}

/// Returns a table without borders, with `names` as its header.
pub fn headed(names: &[&str]) -> Table {
    let mut table = borderless_table();
    table.set_header(names.to_vec());
    table
}

/// Returns a right-aligned cell.
pub(crate) fn number(text: String) -> Cell {
    Cell::new(text).set_alignment(CellAlignment::Right)
}

fn line(text: &mut String, line: &str) {
    text.push_str(line);
    text.push('\n');
}
