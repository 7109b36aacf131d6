//! `holdfast admin import release`: deletes the files of a stopped MinIO after their verification.

use std::collections::BTreeMap;

use anyhow::ensure;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::imports::{ImportOrder, VolumeRequest, VolumeView};
use holdfast_admin_api::units::count;
use holdfast_model::links::ImportPhase;

use super::Buckets;
use crate::Admin;
use crate::progress::Progress;
use crate::snapshots::text::printable;

impl Admin {
    pub(super) async fn release_volumes(&self, buckets: Buckets, yes: bool) -> anyhow::Result<()> {
        let imports = self.existing_imports(&buckets.names).await?.imports;
        let mut links = self.fetch(api::ListLinks).await?.links;
        links.retain(|link| {
            let is_source = imports.iter().any(|it| {
                it.link.as_ref() == Some(&link.name) || it.source_url.as_ref() == Some(&link.url)
            });
            link.url.starts_with('/') && (buckets.all || is_source)
        });
        ensure!(
            !links.is_empty(),
            "nothing is being imported from the folders of a stopped MinIO"
        );
        let progress = Progress::start(self.json, "reading MinIO's folders");
        let mut surveys = BTreeMap::new();
        for link in &links {
            let request =
                api::ReleaseVolume::new(&link.name).with(&VolumeRequest { retire: false });
            surveys.insert(link.url.clone(), self.fetch(request).await?);
        }
        progress.stop();
        self.print_value(&surveys, leftovers)?;
        ensure!(
            yes,
            "nothing was changed. With --yes, each key is copied and verified, and then its files are deleted from MinIO's \
             folders. You can't return to MinIO afterwards"
        );
        let open = imports
            .iter()
            .filter(|it| it.source_is_volume && it.phase != ImportPhase::Finished);
        let open: Vec<_> = open.map(|it| it.bucket.clone()).collect();
        if !open.is_empty() {
            self.wait_for_imports(&open).await?;
            let view = self.order_imports(&open, ImportOrder::Release).await?;
            self.report(&view)?;
            ensure!(
                view.imports
                    .iter()
                    .all(|it| it.phase == ImportPhase::Finished),
                "the release is incomplete, and the remaining keys are served from MinIO's files: free some space, and repeat this command"
            );
        }
        for link in &links {
            let request = api::ReleaseVolume::new(&link.name).with(&VolumeRequest { retire: true });
            self.show(request, retired).await?;
        }
        Ok(())
    }
}

fn leftovers(volumes: &BTreeMap<String, VolumeView>) -> String {
    let mut text = String::new();
    for (folders, view) in volumes {
        let folders = printable(folders);
        if view.loose_files.count + view.remnants.count + view.open_uploads == 0 {
            text += &format!("{folders} has no loose files, remnants or open uploads.\n");
            continue;
        }
        text += &format!("{folders} has data that is neither copied nor deleted:\n");
        for (sample, noun, meaning) in [
            (&view.loose_files, "loose file", "outside any object"),
            (
                &view.remnants,
                "remnant",
                "on too few drives, or different on some",
            ),
        ] {
            if sample.count > 0 {
                text += &format!("  {}, {meaning}\n", count(sample.count, noun));
                text.extend(
                    sample
                        .first
                        .iter()
                        .map(|it| format!("    {}\n", printable(it))),
                );
            }
        }
        if view.open_uploads > 0 {
            text += &format!(
                "  {}, in .minio.sys/multipart\n",
                count(view.open_uploads, "open upload")
            );
        }
    }
    text
}

fn retired(view: &VolumeView) -> String {
    let mut text = String::new();
    if !view.kept_buckets.is_empty() {
        text += &format!(
            "MinIO's files of these buckets remain, because keys were given up, a release was interrupted or `import finish` came first: {}. Delete their \
             folders when you no longer need them.\n",
            view.kept_buckets.join(", ")
        );
    }
    text + &match view.renamed.is_empty() {
        true => format!(
            "MinIO's volume stays in use for these buckets: {}. Release each of them. If one has no import, start one, or \
             delete its folder on each drive and repeat this command.\n",
            view.buckets_in_use.join(", ")
        ),
        false => format!(
            "MinIO's volume is released. Its settings, secrets and open uploads are in {}: delete that when you no longer need it.\n",
            printable(&view.renamed.join(", "))
        ),
    }
}
