//! `holdfast admin fork`: writable buckets that start as a past state of another bucket.
//!
//! That other bucket is the fork's *base*. A *point* is a snapshot's name, or a time within the
//! history window. *Detaching* turns a fork into an ordinary bucket, which no longer needs its
//! base. The *Denies* are the base's policy statements that deny reads.

use anyhow::{Context, bail};
use clap::Subcommand;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::snapshots::forks::{ForkDenies, ForkView, ForksView, NewFork};
use holdfast_admin_api::units::count;
use holdfast_model::history::snapshot::ForkState;

use super::POLL_EVERY;
use super::text::{fields, versions};
use crate::text::progress::{Position, Progress};
use crate::text::show::headed;
use crate::{Admin, done};

#[derive(Debug, Subcommand)]
pub enum ForkCommand {
    /// Create a private bucket that starts as another bucket was at a point. No bytes are copied.
    Create {
        /// The bucket to start from.
        base: String,
        /// A snapshot of it, its safe point in a region such as @west, or a time in its history window such as
        /// 2026-12-26T09:15:00Z.
        point: String,
        /// The name of the new bucket.
        name: String,
        /// Don't apply the base's Denies on reading to the fork.
        #[arg(long)]
        drop_denies: bool,
    },
    /// Choose whether the base's Denies on reading hold in a fork.
    Denies {
        /// The fork. Once it is detached, dropping them can't be undone.
        name: String,
        /// Whether to keep or drop them.
        #[arg(value_parser = ["keep", "drop"])]
        choice: String,
    },
    /// List the forks.
    List,
    /// Show a fork.
    Show {
        /// The fork.
        name: String,
    },
    /// Make a fork an ordinary bucket, which no longer depends on its base.
    Detach {
        /// The fork.
        name: String,
        /// Return once the work has started.
        #[arg(long)]
        no_wait: bool,
    },
    /// Delete a fork with all its objects. Its base is not changed.
    Delete {
        /// The fork.
        name: String,
        /// Delete it. This can't be undone.
        #[arg(long)]
        yes: bool,
        /// Return once the work has started.
        #[arg(long)]
        no_wait: bool,
    },
}

/// Background work on a fork. It is done when the bucket is no longer a fork.
struct Job {
    start: ApiRequest<DoneView>,
    step: &'static str,
    /// Number of objects to process, or 0 if unknown.
    total: u64,
    result: String,
}

impl Admin {
    pub(crate) async fn fork(&self, command: ForkCommand) -> anyhow::Result<()> {
        match command {
            ForkCommand::Create {
                base,
                point,
                name,
                drop_denies,
            } => {
                let request = api::CreateFork.with(&NewFork {
                    name,
                    base,
                    point,
                    drop_denies,
                });
                self.show(request, |fork| {
                    format!(
                        "created bucket {} as a fork of {}\n",
                        fork.name,
                        origin(fork)
                    )
                })
                .await
            }
            ForkCommand::Denies { name, choice } => {
                let drop_denies = choice == "drop";
                self.show(
                    api::SetForkDenies::new(name).with(&ForkDenies { drop_denies }),
                    done,
                )
                .await
            }
            ForkCommand::List => self.list_forks().await,
            ForkCommand::Show { name } => self.show(api::GetFork::new(name), describe).await,
            ForkCommand::Detach { name, no_wait } => {
                let job = Job {
                    start: api::DetachFork::new(&name).request(),
                    step: "detaching",
                    total: 0,
                    result: format!("detached fork {name}: it is now an ordinary bucket"),
                };
                self.run_fork_job(&name, job, no_wait).await
            }
            ForkCommand::Delete { name, yes, no_wait } => {
                self.fetch(api::GetFork::new(&name)).await?;
                let list = api::ListBuckets::new().prefix(Some(&name)).limit(Some(1));
                let bucket = self.fetch(list.request()).await?.buckets.pop();
                let own_objects = bucket
                    .filter(|it| it.name == name)
                    .context("the fork no longer exists")?
                    .objects;
                if !yes {
                    bail!(
                        "nothing was changed: add --yes to delete fork {name} permanently. It has {} of its own",
                        versions(own_objects)
                    );
                }
                let job = Job {
                    start: api::DeleteFork::new(&name).request(),
                    step: "deleting",
                    total: own_objects.count,
                    result: format!("deleted fork {name}"),
                };
                self.run_fork_job(&name, job, no_wait).await
            }
        }
    }

    async fn list_forks(&self) -> anyhow::Result<()> {
        let list = |after| api::ListForks::new().after(after).request();
        let forks = self.all_pages(list, |it| (it.forks, it.next)).await?;
        self.print_value(&ForksView { forks, next: None }, |all| table(&all.forks))
    }

    async fn run_fork_job(&self, name: &str, job: Job, no_wait: bool) -> anyhow::Result<()> {
        if no_wait {
            return self.show(job.start, done).await;
        }
        self.client.call(job.start).await?;
        let progress = Progress::start(self.json, job.step);
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let response = self.poll(|| api::GetFork::new(name).request()).await?;
            if response.is_not_found() {
                break;
            }
            let fork = response.error_for_status()?.json()?;
            progress.set(Position::new(job.step, fork.objects_done, job.total));
        }
        progress.stop();
        self.print_done(job.result)
    }
}

/// Formats a fork's origin, such as `films at v1`.
fn origin(fork: &ForkView) -> String {
    match &fork.base {
        Some(base) => format!("{base} at {}", fork.point),
        None => fork.point.clone(),
    }
}

fn state(fork: &ForkView) -> String {
    let objects = count(fork.objects_done, "object");
    match fork.state {
        ForkState::Attached => "attached".to_owned(),
        ForkState::Detaching => format!("detaching, {objects} done"),
        ForkState::Detached => "detached".to_owned(),
        ForkState::Deleting => format!("deleting, {objects} done"),
    }
}

fn describe(fork: &ForkView) -> String {
    let denies = if fork.keeps_denies {
        "those of the base hold"
    } else {
        "only its own"
    };
    fields(&[
        ("fork", fork.name.clone()),
        ("started as", origin(fork)),
        ("state", state(fork)),
        ("denies", denies.to_owned()),
    ])
}

fn table(forks: &[ForkView]) -> String {
    if forks.is_empty() {
        return "there are no forks\n".to_owned();
    }
    let mut table = headed(&["FORK", "BASE", "POINT", "STATE"]);
    for fork in forks {
        let base = fork.base.as_deref().unwrap_or("-");
        table.add_row([&fork.name, base, &fork.point, &state(fork)]);
    }
    format!("{}\n", table.trim_fmt())
}
