//! The records of the web console.

use holdfast_metadata::identity::console::{ConsoleRecord, RecordKind};

use crate::world::{HOUR_MS, START_MS, World};

on_both!(records_expire_and_change_only_as_they_were_read);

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
