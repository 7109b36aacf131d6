//! Tests moves that are interrupted after each step: exactly one of the two databases can be
//! served, and repeating the command resumes the move.

use std::fs;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use holdfast_admin::KeyPair;
use holdfast_test_support::postgres;
use tempfile::TempDir;

use super::*;
use crate::cli::ServeArgs;
use crate::start::first_start::{load_or_init_cluster_settings, plan_cluster};
use crate::start::settings::RequestedSettings;
use crate::start::{Settings, prepare};

/// A store that is served and moved, with the buckets created in it so far.
struct Store {
    folder: TempDir,
    url: PostgresUrl,
    made: Vec<String>,
}

const LIMIT: Duration = Duration::from_secs(30);

/// Returns the PostgreSQL server for these tests, or `None` if none is installed.
fn server() -> Option<&'static postgres::Server> {
    static SERVER: OnceLock<Option<postgres::Server>> = OnceLock::new();
    let server = SERVER.get_or_init(postgres::Server::start).as_ref();
    if server.is_none() {
        holdfast_test_support::postgres_server::skipped();
    }
    server
}

impl Store {
    /// Creates a store that has been served once.
    async fn new(server: &postgres::Server, database: &str) -> Self {
        assert!(server.run("createdb", &[database]));
        let mut store = Self {
            folder: TempDir::new().unwrap(),
            url: server.url(database, "tests").parse().unwrap(),
            made: Vec::new(),
        };
        store.serve(false).await.unwrap();
        store
    }

    fn data(&self) -> std::path::PathBuf {
        self.folder.path().join("data")
    }

    /// Tries to serve the store from PostgreSQL or from the embedded database. Creates a bucket,
    /// and checks that all earlier buckets exist.
    async fn serve(&mut self, in_postgres: bool) -> anyhow::Result<()> {
        let args = ServeArgs {
            data: Some(self.data()),
            drives: Some(3),
            layout: Some("2+1".parse()?),
            ..ServeArgs::default()
        };
        let settings = Settings {
            metadata_url: in_postgres.then(|| self.url.clone()),
            ..Settings::new(args)?
        };
        let key = KeyPair::import("ROOTKEY".to_owned(), "a-secret-for-the-tests".to_owned())?;
        let prepared = retried(async || prepare(&settings, Some(key.clone())).await).await?;
        let metadata = &prepared.metadata;
        if in_postgres {
            let file_stores = prepared.store.file_stores(FileStoreFolder::Metadata);
            let (cluster, epoch) = (prepared.fixed.cluster, metadata.epoch().await?);
            assert_eq!(
                drives_journal::end(file_stores, cluster, epoch).await,
                [""; 0]
            );
        }
        for bucket in &self.made {
            metadata.bucket(bucket).await?;
        }
        let new = format!("bucket-{}", self.made.len());
        metadata.create_bucket(&new, "default", None).await?;
        self.made.push(new);
        prepared.metadata.close().await;
        Ok(())
    }

    /// Runs the move and interrupts it after `steps` steps. Returns its result and the completed
    /// steps.
    async fn relocate(&self, into: bool, steps: usize) -> (anyhow::Result<()>, Vec<Step>) {
        let done = std::sync::Mutex::new(Vec::new());
        let on_step = |step| {
            let mut done = done.lock().unwrap();
            done.push(step);
            match done.len() {
                len if len == steps => bail!("the machine has crashed"),
                _ => Ok(()),
            }
        };
        let data = DataFolder::lock(&self.data()).unwrap();
        let relocation = Relocation {
            data: &data,
            url: &self.url,
            rows: Rows::default(),
            on_step: &on_step,
        };
        let ended = match into {
            true => relocation.to_postgres(None).await.map(drop),
            false => relocation.to_data_folder().await,
        };
        if ended.is_err() {
            // Wait for the remaining tasks, which a real crash would end immediately.
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        (ended, done.into_inner().unwrap())
    }
}

/// Retries while the store is still locked. A real crash releases its locks immediately, but here
/// the tasks are still ending.
async fn retried<T>(try_it: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match try_it().await {
            Err(error) if format!("{error:#}").contains("another") && began.elapsed() < LIMIT => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            done => return done,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_is_cut_anywhere_leaves_one_database_and_goes_on() {
    let Some(server) = server() else {
        return;
    };
    let mut store = Store::new(server, "cut").await;
    let mut cuts = 0;
    for into in [true, false] {
        for steps in 1.. {
            let (ended, done) = store.relocate(into, steps).await;
            if done.len() < steps {
                ended.unwrap();
                break;
            }
            cuts += 1;
            assert!(ended.is_err());
            let in_postgres = done.contains(&Step::Switched) == into;
            let refused = store.serve(!in_postgres).await.unwrap_err().to_string();
            assert!(refused.contains("is in"), "after {done:?}: {refused}");
            store.serve(in_postgres).await.unwrap();
            if in_postgres != into {
                continue;
            }
            // Repeating the command finishes the move. The store is then moved back for the next
            // interruption.
            let (ended, _) = store.relocate(into, usize::MAX).await;
            ended.unwrap();
            let (ended, _) = store.relocate(!into, usize::MAX).await;
            ended.unwrap();
            store.serve(!into).await.unwrap();
        }
        store.serve(into).await.unwrap();
    }
    assert!(cuts >= 6, "{cuts} cuts");
}

/// The old metadata is never served, even if the marker of the move is lost or an old copy of the
/// database reappears.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_move_has_left_is_never_taken_for_the_newest() {
    let Some(server) = server() else {
        return;
    };
    let mut store = Store::new(server, "left").await;
    let data = store.data();
    let away = store.folder.path().join("away");
    fs::rename(data.join("drives/02"), &away).unwrap();
    let (refused, _) = store.relocate(true, usize::MAX).await;
    refused.unwrap();
    store.serve(true).await.unwrap();
    fs::rename(&away, data.join("drives/02")).unwrap();

    fs::remove_file(data.join("store")).unwrap();
    let refused = store.serve(false).await.unwrap_err().to_string();
    assert!(refused.contains("moved to PostgreSQL"), "{refused}");
    let left = set_aside_in(&data.join("metadata"));
    fs::copy(left, data.join("metadata/holdfast.db")).unwrap();
    let refused = store.serve(false).await.unwrap_err().to_string();
    assert!(refused.contains("moved to PostgreSQL"), "{refused}");
    fs::remove_file(data.join("metadata/holdfast.db")).unwrap();
    store.serve(true).await.unwrap();

    let (ended, _) = store.relocate(false, usize::MAX).await;
    ended.unwrap();
    store.serve(false).await.unwrap();
    fs::remove_file(data.join("store")).unwrap();
    fs::remove_dir_all(data.join("metadata")).unwrap();
    store.serve(true).await.unwrap_err();
    store.serve(false).await.unwrap();
}

fn set_aside_in(folder: &Path) -> std::path::PathBuf {
    let mut files = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let is_left = |path: &std::path::PathBuf| path.display().to_string().contains(".set-aside-");
    files.find(is_left).unwrap()
}

/// The last step into a cluster is one transaction. Before it only `serve` can use the store, and
/// after it only the cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_in_a_cluster_is_served_by_that_alone() {
    let Some(server) = server() else {
        return;
    };
    let mut store = Store::new(server, "cluster").await;
    let joins = async || {
        let metadata = open(&Database::Postgres(store.url.clone())).await?;
        let requested = RequestedSettings::default();
        let joined =
            load_or_init_cluster_settings(&metadata, &plan_cluster(&requested)?, &requested).await;
        metadata.close().await;
        joined
    };
    let node = || NewNode {
        name: "n1".to_owned(),
        zone: "a".to_owned(),
        address: "n1:9300".parse().unwrap(),
    };
    let (ended, _) = store.relocate(true, usize::MAX).await;
    ended.unwrap();
    let refused = joins().await.unwrap_err().to_string();
    assert!(refused.contains("--node NAME --zone ZONE"), "{refused}");
    let hand_over = async || {
        let data = DataFolder::lock(&store.data())?;
        let relocation = Relocation {
            data: &data,
            url: &store.url,
            rows: Rows::default(),
            on_step: &|_| Ok(()),
        };
        relocation.to_postgres(Some(node())).await
    };
    let new_cluster = hand_over().await.unwrap().unwrap();
    assert_eq!(new_cluster.drives.len(), 3);
    assert!(new_cluster.shared_disk);
    assert_eq!(hand_over().await.unwrap(), Some(new_cluster), "said again");
    joins().await.unwrap();
    let refused = store.serve(true).await.unwrap_err().to_string();
    assert!(refused.contains("belongs to a cluster"), "{refused}");
}
