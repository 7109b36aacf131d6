//! The layout, the reserve and the segments of `holdfast server`, from its folders.

use anyhow::Context;
use holdfast_storage_node::StoreConfig;
use holdfast_types::Layout;

use super::folders::Folders;
use super::variables::Variables;
use crate::start::Settings;

const STORAGE_CLASS: &str = "MINIO_STORAGE_CLASS_STANDARD";
/// The most drives of one of MinIO's erasure sets.
const MAX_WIDTH: u8 = 16;

/// Leaves alone what flags or the configuration have set. `replaces_minio` if the folders have MinIO's data.
pub(super) fn fit(
    settings: &mut Settings,
    folders: &Folders,
    variables: &Variables,
    replaces_minio: bool,
) -> anyhow::Result<()> {
    let asked = &mut settings.asked;
    if folders.are_new() && asked.layout.is_none() && asked.drives.is_none() {
        match u8::try_from(asked.folders.len()).unwrap_or(u8::MAX) {
            // Parity on one disk repairs only damaged blocks, so one fragment of it is enough.
            0 => {
                (asked.layout, asked.drives) = (
                    Some(Layout::erasure(8, 1, Layout::DEFAULT_BLOCK_LEN)?),
                    Some(9),
                )
            }
            drives => {
                asked.layout =
                    layout_like_minio(drives, variables.get(STORAGE_CLASS), replaces_minio)?
            }
        }
    }
    let Some(capacity) = folders
        .given
        .iter()
        .filter_map(|it| capacity_bytes(it))
        .min()
    else {
        return Ok(());
    };
    let (store, usual) = (&mut settings.store, StoreConfig::default());
    if store.reserve_bytes == usual.reserve_bytes {
        store.reserve_bytes = (capacity / 32).clamp(8 << 20, usual.reserve_bytes);
    }
    // Compaction copies a segment within the reserve.
    if store.segment_bytes == usual.segment_bytes {
        store.segment_bytes = (store.reserve_bytes / 8).clamp(1 << 20, usual.segment_bytes);
    }
    Ok(())
}

/// A layout with MinIO's parity. `None` if Holdfast's default has at least as much.
fn layout_like_minio(
    drives: u8,
    class: Option<String>,
    replaces_minio: bool,
) -> anyhow::Result<Option<Layout>> {
    let width = drives.min(MAX_WIDTH);
    let parity = match class {
        Some(class) => {
            let parity = class
                .trim()
                .strip_prefix("EC:")
                .and_then(|it| it.parse::<u8>().ok());
            let valid = parity.filter(|it| *it <= width / 2);
            valid.with_context(|| {
                format!(
                    "{STORAGE_CLASS} is `{class}`: write EC:N, where N is at most {}",
                    width / 2
                )
            })?
        }
        None if replaces_minio && drives >= 6 => (width / 2).min(4),
        None => return Ok(None),
    };
    match parity > 0 && drives > 3 {
        true => Ok(Some(Layout::erasure(
            width - parity,
            parity,
            Layout::DEFAULT_BLOCK_LEN,
        )?)),
        false => Ok(None),
    }
}

/// Of the file system that has the folder, or would have it.
fn capacity_bytes(folder: &std::path::Path) -> Option<u64> {
    let absolute = std::path::absolute(folder).ok()?;
    let found = absolute
        .ancestors()
        .find_map(|it| rustix::fs::statvfs(it).ok())?;
    Some(found.f_blocks.saturating_mul(found.f_frsize)).filter(|it| *it > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_keep_the_parity_that_minio_gave_them() {
        let layout = |drives, class: Option<&str>, replaces| {
            let found = layout_like_minio(drives, class.map(str::to_owned), replaces);
            found.map(|it| it.map(|it| it.to_string())).ok()
        };
        let some = |text: &str| Some(Some(text.to_owned()));
        assert_eq!(
            [layout(6, None, true), layout(32, None, true)],
            [some("3+3"), some("12+4")]
        );
        assert_eq!(layout(8, Some("EC:3"), false), some("5+3"));
        assert_eq!(
            [
                layout(8, None, false),
                layout(4, None, true),
                layout(4, Some("EC:0"), true)
            ],
            [Some(None), Some(None), Some(None)]
        );
        assert_eq!(
            [layout(4, Some("EC:3"), true), layout(4, Some("2"), true)],
            [None, None]
        );
    }
}
