//! Derives the layout, the reserve and the segment size of `holdfast server` from its folders.
//!
//! The *reserve* is the free space that uploads leave on each drive. A *segment* is a file that
//! packs many small fragments.

use anyhow::Context;
use holdfast_minio::Volume;
use holdfast_storage_node::StoreConfig;
use holdfast_types::Layout;

use super::folders::Folders;
use super::variables::Variables;
use crate::config::layout_for;
use crate::start::Settings;

const STORAGE_CLASS: &str = "MINIO_STORAGE_CLASS_STANDARD";
/// The maximum number of drives in one of MinIO's erasure sets.
const MAX_WIDTH: u8 = 16;

/// Fills in the sizes that no flag or configuration setting has set. `volume` is MinIO's volume, if
/// the folders have one.
pub(super) fn derive_sizes(
    settings: &mut Settings,
    folders: &Folders,
    variables: &Variables,
    volume: Option<&Volume>,
) -> anyhow::Result<()> {
    let requested = &mut settings.requested;
    if folders.is_new_store() && requested.layout.is_none() && requested.drives.is_none() {
        match u8::try_from(requested.folders.len()).unwrap_or(u8::MAX) {
            // Only one folder was given. Parity on a single disk can repair only damaged blocks, so
            // one parity fragment is enough.
            0 => {
                (requested.layout, requested.drives) = (
                    Some(Layout::erasure(8, 1, Layout::DEFAULT_BLOCK_LEN)?),
                    Some(9),
                )
            }
            drives => {
                let sets = volume.map(Volume::set_widths).unwrap_or_default();
                requested.layout = layout_like_minio(drives, variables.get(STORAGE_CLASS), &sets)?;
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
    let (store, defaults) = (&mut settings.store, StoreConfig::default());
    if store.reserve_bytes == defaults.reserve_bytes {
        store.reserve_bytes = (capacity / 32).clamp(8 << 20, defaults.reserve_bytes);
    }
    // Compaction copies a segment, which must fit in the reserve.
    if store.segment_bytes == defaults.segment_bytes {
        store.segment_bytes = (store.reserve_bytes / 8).clamp(1 << 20, defaults.segment_bytes);
    }
    Ok(())
}

/// Returns a layout with as much parity as MinIO used, or `None` for Holdfast's default. `class` is
/// MinIO's storage class setting, and `sets` are the numbers of drives in its erasure sets. Without
/// `class`, the first set determines the parity. The layout is no wider than the smallest set, so
/// that each of MinIO's server pools can accept uploads alone when the others are full.
fn layout_like_minio(
    drives: u8,
    class: Option<String>,
    sets: &[usize],
) -> anyhow::Result<Option<Layout>> {
    let capped = |width: &usize| {
        u8::try_from(*width)
            .unwrap_or(u8::MAX)
            .min(drives)
            .min(MAX_WIDTH)
    };
    let width = sets.iter().min().map_or(drives.min(MAX_WIDTH), capped);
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
        None => sets
            .first()
            .map_or(0, |it| (capped(it).min(width) / 2).min(4)),
    };
    match parity > 0 && width > 3 {
        true => Ok(Some(Layout::erasure(
            width - parity,
            parity,
            Layout::DEFAULT_BLOCK_LEN,
        )?)),
        false => Ok((!sets.is_empty()).then(|| layout_for(width.into()))),
    }
}

/// Returns the capacity of the file system that contains the folder, or would contain it.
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
        let layout = |drives, class: Option<&str>, sets: &[usize]| match layout_like_minio(
            drives,
            class.map(str::to_owned),
            sets,
        ) {
            Ok(found) => found.map_or("default".to_owned(), |it| it.to_string()),
            Err(_) => "refused".to_owned(),
        };
        assert_eq!(layout(6, None, &[6]), "3+3");
        assert_eq!(layout(32, None, &[16, 16]), "12+4");
        assert_eq!(layout(8, None, &[4, 4]), "2+2");
        assert_eq!(layout(12, None, &[8, 4]), "2+2");
        assert_eq!(layout(4, None, &[2, 2]), "copies:2");
        assert_eq!(layout(8, Some("EC:1"), &[4, 4]), "3+1");
        assert_eq!(layout(4, Some("EC:0"), &[4]), "2+2");
        assert_eq!(layout(8, Some("EC:3"), &[]), "5+3");
        assert_eq!(layout(8, None, &[]), "default");
        assert_eq!(layout(4, Some("EC:3"), &[4]), "refused");
        assert_eq!(layout(4, Some("2"), &[4]), "refused");
    }
}
