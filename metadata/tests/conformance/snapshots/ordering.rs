//! Cuts that are taken while a write is paused in its transaction. This can happen only on
//! PostgreSQL.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use holdfast_macros::boxed;
use holdfast_metadata::command::{ExpectedObject, RenameObject};
use holdfast_metadata::model::{OpId, Origin};
use holdfast_metadata::objects::groups::CommitGroup;
use holdfast_metadata::{Metadata, StatementHook};
use tokio::sync::Semaphore;

use super::{etags, new_snapshot, point, settle, shown, take};
use crate::hooks::Stop;
use crate::world::{World, on_postgres};

/// Stops a transaction once it has run its first statement on the undo log.
struct AfterRecording {
    recorded: AtomicU32,
    reached: Semaphore,
    go: Semaphore,
}

#[boxed]
impl StatementHook for AfterRecording {
    async fn after(&self, sql: &str, _rows: u64) -> Result<(), sqlx::Error> {
        if sql.contains("INSERT INTO history") && self.recorded.fetch_add(1, Ordering::SeqCst) == 0
        {
            self.reached.add_permits(1);
            self.go.acquire().await.unwrap().forget();
        }
        Ok(())
    }
}

/// Takes the snapshot `raced` of `buckets` while `write` is stopped, and returns bucket `b` as the snapshot first shows it.
async fn race<F: Future<Output = ()>>(
    world: &World,
    buckets: &[&str],
    write: impl FnOnce(Metadata) -> F,
) -> String {
    let hook = Arc::new(AfterRecording {
        recorded: AtomicU32::new(0),
        reached: Semaphore::new(0),
        go: Semaphore::new(0),
    });
    let writer = world.handle("writer", Some(hook.clone())).await;
    let polling = Stop::before("pg_locks");
    let cutter = world.handle("cutter", Some(polling.clone())).await;
    let cut = async {
        hook.reached.acquire().await.unwrap().forget();
        cutter
            .create_snapshot(new_snapshot(buckets, "raced"))
            .await
            .unwrap();
        let first = shown(&cutter, "b", Some(&point("raced"))).await;
        // For a mutant that does not wait.
        polling.reached.add_permits(1);
        first
    };
    let release = async {
        polling.reached.acquire().await.unwrap().forget();
        // The cut is committed, and other writers don't wait for it.
        world.put("b", "later", 1, "later").await;
        hook.go.add_permits(1);
        polling.go.add_permits(1);
    };
    let ((), first, ()) = tokio::join!(write(writer), cut, release);
    settle(world).await;
    assert_eq!(
        shown(&world.metadata, "b", Some(&point("raced"))).await,
        first,
        "the snapshot changed"
    );
    first
}

#[test]
fn a_cut_waits_for_a_write_that_has_read_an_older_one() {
    on_postgres(|world| async move {
        world.bucket("a").await;
        world.bucket("b").await;
        world.put("b", "k", 1, "old").await;
        world
            .metadata
            .create_snapshot(new_snapshot(&["a", "b"], "first"))
            .await
            .unwrap();
        let put = world.put_of("b", "k", 1, "new");
        let write = async |writer: Metadata| drop(writer.put_object(put).await.unwrap());
        assert_eq!(race(&world, &["b", "a"], write).await, "k=new");
        assert_eq!(
            shown(&world.metadata, "b", Some(&point("first"))).await,
            "k=old"
        );
        assert_eq!(shown(&world.metadata, "a", Some(&point("raced"))).await, "");
    });
}

#[test]
fn a_cut_has_both_keys_of_a_rename() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        world.put("b", "from", 1, "e").await;
        take(&world.metadata, "b", "first").await;
        let rename = RenameObject {
            op: OpId::generate(),
            bucket: "b".to_owned(),
            source_key: b"from".to_vec(),
            source: world.current(&bucket, "from").await.unwrap().uid,
            key: b"to".to_vec(),
            destination: ExpectedObject::Any,
            token: None,
            origin: Origin::default(),
        };
        let write = async |writer: Metadata| writer.rename_object(rename).await.unwrap();
        assert_eq!(race(&world, &["b"], write).await, "to=e");
    });
}

#[test]
fn a_cut_has_all_keys_of_a_group_that_takes_several_messages() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        take(&world.metadata, "b", "first").await;
        let group = world.metadata.open_group("b").await.unwrap();
        for key in 0..101 {
            world
                .metadata
                .stage_put(group, world.put_of("b", &key.to_string(), 0, "e"))
                .await
                .unwrap();
        }
        let commit = CommitGroup {
            op: OpId::generate(),
            bucket: "b".to_owned(),
            group,
            awaited: None,
            origin: Origin::default(),
        };
        race(&world, &["b"], async |writer: Metadata| {
            drop(writer.commit_group(commit).await.unwrap())
        })
        .await;
        assert_eq!(
            etags(&world.metadata, "b", Some(&point("raced")))
                .await
                .unwrap()
                .len(),
            101
        );
    });
}
