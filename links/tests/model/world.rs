//! Runs steps on two stores, acting as their clients, operators and workers, and passes each result
//! to the oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_links::{ImportOptions, ImportStep};
use holdfast_metadata::Metadata;
use holdfast_metadata::imports::{Import, ImportPhase};
use holdfast_metadata::links::{Choice, Comparison, Difference, Pair, Route, Subject};
use holdfast_model::timestamp::Timestamp;
use holdfast_types::ManualClock;
use http::Method;

use crate::oracle::{Checked, History, Oracle, RULE};
use crate::steps::Side::{Here, There};
use crate::steps::{Change, Fault, KEYS, Key, Kind, Setup, Side, Step};
use crate::store::{BUCKET, LINK, Line, Store, name, run_routes};

/// Time between steps. It exceeds the one-second resolution of HTTP dates.
const STEP_MS: u64 = 2500;
const RETENTION_MS: u64 = 86_400_000;

pub(crate) struct World {
    setup: Setup,
    stores: [Store; 2],
    line: Line,
    clock: Arc<ManualClock>,
    oracle: Oracle,
    backups: [Option<History>; 2],
    done: Vec<Step>,
    /// The situations that have occurred.
    pub(crate) covered: BTreeSet<String>,
}

impl World {
    pub(crate) async fn new(setup: Setup) -> Self {
        let clock = Arc::new(ManualClock::new(1_800_000_000_000));
        let (back, mut line) = (Line::default(), Line::default());
        line.is_plain = setup.kind != Kind::Replicas;
        let stores = [
            Store::new(&clock, &back, &line).await,
            Store::new(&clock, &line, &back).await,
        ];
        for side in [Here, There].into_iter().skip(setup.imports().into()) {
            let store = &stores[side as usize];
            if setup.has_versions(side) {
                store.configure("versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>").await;
            }
            if setup.is_versioned {
                let document = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
                store.configure("object-lock", document).await;
            }
        }
        if setup.imports() {
            // An import refuses a source that has none of its earlier objects.
            stores[1]
                .send(Method::PUT, "untouched", &[], "w00")
                .await
                .unwrap();
        }
        Self {
            setup,
            stores,
            line,
            clock,
            oracle: Oracle::new(setup),
            backups: [None, None],
            done: Vec::new(),
            covered: BTreeSet::new(),
        }
    }

    /// Runs the steps. The error describes the whole run.
    pub(crate) async fn play(&mut self, steps: &[Step]) -> Checked {
        let mut result = self.play_and_settle(steps).await;
        if let Err(text) = &mut result {
            for (number, step) in (1..).zip(&self.done) {
                *text += &format!("\n{number:3} {step:?}");
            }
            let [here, there] = &self.oracle.contents;
            *text += &format!(
                "\nhere: {here:?}\nthere: {there:?}\nopen: {:?}",
                self.open_differences().await
            );
            if let Some(route) = self.route().await {
                *text += &format!(
                    "\nfailed: {:?}",
                    self.metadata().failed_keys(route.id, 10).await.unwrap()
                );
            }
        }
        self.covered.extend(
            self.line
                .struck
                .lock()
                .unwrap()
                .iter()
                .map(|it| format!("{it:?}")),
        );
        for store in &self.stores {
            store.stop().await;
        }
        result
    }

    /// Runs a migration, and checks that clients that switch once see a single store and cause no
    /// conflict.
    pub(crate) async fn play_move(&mut self, steps: &[Step]) -> Checked {
        let mut objects = BTreeMap::new();
        let last_sync = Step::Sync {
            deep: false,
            delete: true,
            switched: true,
        };
        for &step in steps
            .iter()
            .chain(&[last_sync, Step::Finish])
            .chain(&KEYS.map(Step::Read))
        {
            self.step(step).await?;
            let get = async |key, query| self.stores[0].send(Method::GET, key, query, "").await;
            match step {
                Step::Client(_, key, Change::Put) => drop(objects.insert(key, self.value())),
                Step::Client(_, key, _) => drop(objects.remove(key)),
                Step::Read(key) => {
                    let (body, listing) = (
                        get(key, &[]).await.ok(),
                        get("", &[("list-type", "2")]).await.unwrap(),
                    );
                    ensure!(
                        body.as_ref() == objects.get(key),
                        "{key} is {body:?} after {:#?}",
                        self.done
                    );
                    let is_listed = |it: &Key| listing.contains(&format!("<Key>{it}</Key>"));
                    ensure!(
                        KEYS.iter()
                            .all(|it| is_listed(it) == objects.contains_key(it)),
                        "{listing} after {:#?}",
                        self.done
                    );
                }
                _ if self.setup.kind == Kind::Mirror && self.route().await.is_some() => {
                    self.step(Step::Send).await?
                }
                _ => {}
            }
        }
        let open = self.open_differences().await;
        for store in &self.stores {
            store.stop().await;
        }
        ensure!(
            self.oracle.history.is_finished && open.is_empty(),
            "{open:?} after {:#?}",
            self.done
        );
        Ok(())
    }

    /// Runs the steps, and checks that an operator can always resolve all differences. Some
    /// differences allow only one choice.
    async fn play_and_settle(&mut self, steps: &[Step]) -> Checked {
        for &step in steps {
            self.step(step).await?;
        }
        self.line.armed.lock().unwrap().clear();
        for choice in [
            Choice::Here,
            Choice::There,
            Choice::Both,
            Choice::Both,
            Choice::Both,
        ] {
            if self.setup.imports() {
                self.step(Step::Sync {
                    deep: true,
                    delete: true,
                    switched: true,
                })
                .await?;
                self.step(Step::Finish).await?;
            }
            if self.setup.kind != Kind::Import {
                self.step(Step::Compare).await?;
            }
            if self.oracle.history.is_finished == self.setup.imports() && self.is_up_to_date().await
            {
                return Ok(());
            }
            ensure!(
                steps
                    .iter()
                    .skip_while(|it| **it != Step::Start
                        && (self.setup.imports() || !matches!(it, Step::Client(There, ..))))
                    .any(may_cause_difference),
                "a difference has no cause"
            );
            self.step(Step::Resolve(choice)).await?;
        }
        Err(format!(
            "no choice ends the differences: {:?}",
            self.import().await.map(|it| it.job)
        ))
    }

    async fn step(&mut self, step: Step) -> Checked {
        self.done.push(step);
        self.clock.advance_ms(STEP_MS);
        // Clients check the bytes that pass through themselves, and choosing the source's side waives the check.
        self.line.armed.lock().unwrap().retain(|key, fault| {
            let is_for_client =
                matches!(step, Step::Read(it) | Step::Client(Here, it, _) if it == *key);
            *fault != Fault::ChangedByte
                || !is_for_client && !self.oracle.has_chosen(key, Choice::There)
        });
        match step {
            Step::Start => self.start().await,
            Step::Client(side, key, change) => self.change(side, key, change).await?,
            Step::Read(key) => self.read(key).await?,
            Step::Rule(side, exists) => self.set_rule(side, exists).await,
            Step::Arm(key, fault) => drop(self.line.armed.lock().unwrap().insert(key, fault)),
            Step::Backup(side) => {
                self.stores[side as usize]
                    .copy_database("live", "backup")
                    .await;
                self.backups[side as usize] = Some(self.oracle.history.clone());
            }
            Step::RollBack(side) => self.roll_back(side).await,
            Step::Send => self.send().await,
            Step::Compare => {
                self.metadata()
                    .compare_route(self.route().await.unwrap().id, Comparison::Own)
                    .await
                    .unwrap();
                self.oracle.uncompared.clear();
                self.send().await;
            }
            Step::Resolve(choice) => self.resolve(choice).await,
            Step::Sync {
                deep,
                delete,
                switched,
            } => {
                self.order(ImportStep::Sync {
                    deep,
                    delete,
                    switched,
                    allow_empty: false,
                })
                .await;
                self.oracle.history.is_switched = self
                    .import()
                    .await
                    .is_some_and(|it| it.job.source.is_switched);
            }
            Step::Verify { quick } => self.verify(quick).await?,
            Step::Finish => {
                self.verify(false).await?;
                self.oracle.history.is_finished |=
                    self.order(ImportStep::Finish).await == Some(ImportPhase::Finished);
            }
        }
        self.observe().await?;
        if matches!(step, Step::Send | Step::Compare) && self.is_up_to_date().await {
            self.covered.insert("up to date".to_owned());
            self.oracle.check_up_to_date()?;
        }
        Ok(())
    }

    async fn observe(&mut self) -> Checked {
        let sides: &[Side] = match self.done.last() {
            Some(Step::Arm(..) | Step::Backup(_) | Step::RollBack(_) | Step::Resolve(_)) => &[],
            Some(Step::Client(side, ..) | Step::Rule(side, _)) => &[*side],
            _ => &[Here, There],
        };
        let mut contents = self.oracle.contents.clone();
        for &side in sides {
            contents[side as usize] = self.stores[side as usize].contents().await;
        }
        self.oracle.observe(contents)
    }

    fn metadata(&self) -> &Metadata {
        self.stores[0].metadata()
    }

    async fn route(&self) -> Option<Route> {
        self.metadata().routes(None).await.unwrap().pop()
    }

    async fn import(&self) -> Option<Import> {
        self.metadata().imports(None).await.unwrap().pop()
    }

    /// The value that the current step writes. Later values sort after earlier ones.
    fn value(&self) -> String {
        format!("w{:02}", self.done.len())
    }

    async fn start(&self) {
        if self.setup.imports() {
            let options = ImportOptions {
                bucket: name(),
                source_bucket: name(),
                skipped_settings: Vec::new(),
                mirrors_back: self.setup.kind == Kind::Mirror,
            };
            self.stores[0]
                .engine
                .start_import(LINK.to_owned(), options)
                .await
                .unwrap();
            return;
        }
        let document = format!(
            "<ReplicationConfiguration><Role/><Rule><Priority>1</Priority><Status>Enabled</Status><Filter/>\
             <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
             <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
             <Destination><Bucket>arn:aws:s3:::{LINK}/{BUCKET}</Bucket></Destination></Rule></ReplicationConfiguration>"
        );
        self.stores[0].configure("replication", &document).await;
    }

    async fn change(&mut self, side: Side, key: Key, change: Change) -> Checked {
        let (store, value) = (&self.stores[side as usize], self.value());
        let put = async |name, document: String| {
            store.send(Method::PUT, key, &[(name, "")], &document).await
        };
        let result = match change {
            Change::Put => store.send(Method::PUT, key, &[], &value).await,
            Change::Delete => store.send(Method::DELETE, key, &[], "").await,
            Change::DeleteVersion => match self.oracle.contents[side as usize].versions.get(key) {
                Some(versions) if self.setup.has_versions(side) => {
                    store
                        .send(Method::DELETE, key, &[("versionId", &versions[0].0)], "")
                        .await
                }
                _ => return Ok(()),
            },
            Change::Tag => {
                let tag = format!("<Tag><Key>t</Key><Value>{value}</Value></Tag>");
                put(
                    "tagging",
                    format!("<Tagging><TagSet>{tag}</TagSet></Tagging>"),
                )
                .await
            }
            Change::Hold(is_on) => {
                let status = if is_on { "ON" } else { "OFF" };
                put(
                    "legal-hold",
                    format!("<LegalHold><Status>{status}</Status></LegalHold>"),
                )
                .await
            }
            Change::Retain => {
                let until =
                    Timestamp::from_ms(self.metadata().now_ms() + RETENTION_MS).iso8601_exact();
                let until = format!("<RetainUntilDate>{until}</RetainUntilDate>");
                put(
                    "retention",
                    format!("<Retention><Mode>GOVERNANCE</Mode>{until}</Retention>"),
                )
                .await
            }
        };
        match result {
            Ok(_) => {
                self.oracle.client_changed(side, key, change, &value);
                self.covered.insert(format!("{change:?} {side:?}"));
            }
            // The object is locked, missing or deleted.
            Err(error) => ensure!(
                matches!(error.status(), Some(403..=405))
                    && !matches!(change, Change::Put | Change::Delete),
                "a client's change failed: {error}"
            ),
        }
        Ok(())
    }

    async fn read(&self, key: Key) -> Checked {
        match self.stores[0].send(Method::GET, key, &[], "").await {
            Err(error) if error.status() != Some(404) => Err(format!("a read failed: {error}")),
            body => self.oracle.check_read(key, body.ok().as_ref()),
        }
    }

    async fn set_rule(&mut self, side: Side, exists: bool) {
        let (store, id) = (&self.stores[side as usize], self.value());
        let document = format!(
            "<LifecycleConfiguration><Rule><ID>{id}</ID><Status>Enabled</Status><Filter/>\
             <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>"
        );
        match exists {
            true => store.configure(RULE, &document).await,
            false => drop(
                store
                    .send(Method::DELETE, "", &[(RULE, "")], "")
                    .await
                    .unwrap(),
            ),
        }
        self.oracle.rule_changed(side);
    }

    async fn roll_back(&mut self, side: Side) {
        let Some(history) = self.backups[side as usize].clone() else {
            return;
        };
        let store = &mut self.stores[side as usize];
        store.copy_database("backup", "live").await;
        self.oracle.rolled_back(side, store.contents().await);
        if side == Here {
            self.oracle.history = history;
        }
        self.covered.insert(format!("RollBack {side:?}"));
    }

    async fn send(&mut self) {
        run_routes(&self.stores[0].engine).await;
        self.oracle.engine_ran();
    }

    async fn is_up_to_date(&self) -> bool {
        let statuses = self.metadata().route_statuses(None).await.unwrap();
        statuses.iter().all(|it| {
            it.pending == 0
                && it.differences == 0
                && !it.route.is_comparing
                && it.route.error.is_none()
        })
    }

    async fn verify(&mut self, quick: bool) -> Checked {
        let phase = self.order(ImportStep::Verify { quick }).await;
        self.covered.extend(phase.map(|it| format!("{it:?}")));
        if phase == Some(ImportPhase::Verified) {
            self.observe().await?;
            self.oracle.check_verified(quick)?;
        }
        Ok(())
    }

    /// Runs an operator's command. Returns the phase in which the import stops, or `None` if the
    /// command is refused.
    async fn order(&mut self, step: ImportStep) -> Option<ImportPhase> {
        let planned = self.stores[0]
            .engine
            .plan_import_step(self.import().await?, step)
            .await
            .ok()??;
        self.metadata().begin_import_phase(&planned).await.unwrap();
        self.run_import().await
    }

    async fn run_import(&mut self) -> Option<ImportPhase> {
        self.oracle.engine_ran();
        loop {
            let import = self.import().await?;
            let phase = import.job.phase;
            if !phase.is_running() {
                return Some(phase);
            }
            let pass = self.stores[0].engine.clone().run_import(import);
            tokio::time::timeout(Duration::from_secs(120), pass)
                .await
                .expect("the pass hangs")
                .ok()?;
        }
    }

    async fn open_differences(&self) -> Vec<(Pair, Difference)> {
        let mut open = Vec::new();
        for pair in self
            .route()
            .await
            .map(|it| it.pair())
            .into_iter()
            .chain([Pair::import(self.stores[0].bucket)])
        {
            let records = self.metadata().differences(pair, None, 100).await.unwrap();
            open.extend(
                records
                    .into_iter()
                    .filter(|it| it.choice != Some(Choice::Both))
                    .map(|it| (pair, it.difference)),
            );
        }
        open
    }

    async fn resolve(&mut self, choice: Choice) {
        for (pair, difference) in self.open_differences().await {
            let (Subject::Key(subject) | Subject::Setting(subject)) = &difference.subject;
            let key = KEYS
                .into_iter()
                .chain([RULE])
                .find(|it| it == subject)
                .unwrap();
            if self
                .metadata()
                .choose(pair, vec![difference], choice)
                .await
                .unwrap()
                > 0
            {
                self.oracle.chose(key, choice);
                self.covered.insert(format!("Resolve {choice:?}"));
            }
        }
    }
}

const fn may_cause_difference(step: &Step) -> bool {
    matches!(
        step,
        Step::Client(There, ..)
            | Step::Client(_, _, Change::DeleteVersion)
            | Step::Rule(There, _)
            | Step::RollBack(_)
    )
}
