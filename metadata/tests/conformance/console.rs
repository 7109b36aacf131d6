//! The records of the web console.

use futures::future::join_all;
use holdfast_metadata::identity::console::shares::SharedFile;
use holdfast_metadata::identity::console::{ConsoleRecord, RecordKind};
use holdfast_model::share::{Share, ShareKind, ShareLink};

use crate::world::{HOUR_MS, START_MS, World};

on_both!(
    records_expire_and_change_only_as_they_were_read,
    concurrent_files_stay_within_the_limit_of_an_upload_link,
);

fn share(id: &str, owner: &str, hours: u64) -> ConsoleRecord {
    ConsoleRecord {
        kind: RecordKind::Share,
        id: id.to_owned(),
        owner: owner.to_owned(),
        expires_ms: START_MS + hours * HOUR_MS,
        detail: "first".to_owned(),
    }
}

async fn records_expire_and_change_only_as_they_were_read(world: World) {
    let metadata = &world.metadata;
    for record in [
        share("a", "ann", 1),
        share("b", "ann", 3),
        share("c", "ann", 3),
        share("d", "bob", 3),
    ] {
        metadata.add_console_record(record).await.unwrap();
    }
    let ids = async |before| {
        let page = metadata
            .console_records(RecordKind::Share, "ann", before, 2)
            .await
            .unwrap();
        page.into_iter().map(|it| it.id).collect::<Vec<_>>()
    };
    let find = async |kind, id| metadata.console_record(kind, id).await.unwrap();
    assert_eq!(ids(None).await, ["c", "b"]);
    assert_eq!(ids(Some("b")).await, ["a"]);
    assert_eq!(find(RecordKind::Session, "a").await, None);
    assert_eq!(find(RecordKind::Share, "a\0").await, None);

    let read = find(RecordKind::Share, "c").await.unwrap();
    assert!(
        metadata
            .update_console_record(&read, "second".to_owned())
            .await
            .unwrap()
    );
    assert!(
        !metadata
            .update_console_record(&read, "third".to_owned())
            .await
            .unwrap()
    );
    assert!(!metadata.remove_console_record(&read).await.unwrap());
    let read = find(RecordKind::Share, "c").await.unwrap();
    assert_eq!(read.detail, "second");
    assert!(metadata.remove_console_record(&read).await.unwrap());
    assert!(!metadata.remove_console_record(&read).await.unwrap());

    world.clock.advance_ms(HOUR_MS);
    assert_eq!(find(RecordKind::Share, "a").await, None);
    assert_eq!(ids(None).await, ["b"]);
    // The id is free again only if the insert has removed the expired row.
    metadata
        .add_console_record(share("a", "bob", 3))
        .await
        .unwrap();
    assert_eq!(
        find(RecordKind::Share, "a").await,
        Some(share("a", "bob", 3))
    );
}

async fn concurrent_files_stay_within_the_limit_of_an_upload_link(world: World) {
    let metadata = &world.metadata;
    let link = ShareLink {
        id: "link".to_owned(),
        share: Share {
            kind: ShareKind::Upload,
            max_bytes: 35,
            ..Share::default()
        },
        expires_ms: START_MS + HOUR_MS,
        url: None,
    };
    assert!(metadata.add_share_link("ann", &link).await.unwrap());
    let file = |key: &str, size: u64| SharedFile {
        key: key.to_owned(),
        upload_id: String::new(),
        size,
        is_sealed: false,
    };
    let begun = ["a", "b", "c", "d", "e", "f"]
        .map(|id| metadata.begin_shared_file("link", id, file(id, 10)));
    let begun = join_all(begun).await.into_iter();
    let begun: Vec<SharedFile> = begun.filter_map(|it| it.unwrap()).collect();
    assert_eq!(begun.len(), 3);

    let repeated = metadata.begin_shared_file("link", &begun[0].key, file("other", 1));
    assert_eq!(repeated.await.unwrap().as_ref(), Some(&begun[0]));
    let stored = metadata.share_link("link").await.unwrap().unwrap().share;
    assert_eq!((stored.used_bytes, stored.files), (30, 3));

    metadata.seal_shared_file(&begun[0].key).await.unwrap();
    for (index, upload_id) in [(0, ""), (1, "other"), (2, ""), (2, "")] {
        let released = metadata.release_shared_file("link", &begun[index].key, upload_id);
        released.await.unwrap();
    }
    let stored = metadata.share_link("link").await.unwrap().unwrap().share;
    assert_eq!((stored.used_bytes, stored.files), (20, 2));
    assert_eq!(metadata.shared_file(&begun[2].key).await.unwrap(), None);

    assert!(!metadata.revoke_share_link("bob", "link").await.unwrap());
    assert!(metadata.revoke_share_link("ann", "link").await.unwrap());
    let late = metadata.begin_shared_file("link", "g", file("g", 1));
    assert_eq!(late.await.unwrap(), None);
}
