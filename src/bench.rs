//! `holdfast bench`: a load generator for any S3 endpoint that checks every byte it reads.
//!
//! A run optionally prepares objects, runs the workload, optionally cleans up, and prints the
//! results. Only the workload is measured. An object's content is derived from its name
//! (`content`), so checking it needs no stored state. If any operation fails, the run fails and its
//! figures are not valid.

mod args;
mod connection;
mod content;
mod histogram;
mod load;
mod objects;
mod operation;
mod progress;
mod report;
mod server_process;
mod stats;
mod throttle;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::ValueEnum;
use holdfast_admin_cli::{first_line, out};
use holdfast_s3_client::Key;
use http::{Method, StatusCode};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::timeout;

pub(crate) use self::args::BenchArgs;
use self::args::{Mix, Workload};
use self::connection::{Addressing, Call, Connection, Endpoint, Failure, PayloadSigning};
use self::content::Pattern;
use self::load::{Counters, Load, Outcome, StopCondition};
use self::objects::{Chooser, Objects};
use self::report::{Report, Run};
use self::server_process::UsageMeter;
use crate::admin::key_from_data;
use crate::admin::local::{AWS_KEY_VARIABLES, pair, text_variables};
use crate::block_on;
use crate::start::{ACCESS_KEY, SECRET_KEY, process};

/// Runs one benchmark. Fails if any operation failed.
pub(crate) fn run(args: BenchArgs) -> anyhow::Result<()> {
    if let Err(reason) = args.check() {
        bail!(reason);
    }
    process::raise_file_limit();
    let runtime = tokio::runtime::Runtime::new().context("can't start the runtime")?;
    block_on(&runtime, bench(args))
}

async fn bench(args: BenchArgs) -> anyhow::Result<()> {
    let addressing = if args.virtual_host {
        Addressing::VirtualHost
    } else {
        Addressing::Path
    };
    let payload = if args.signed {
        PayloadSigning::Hashed
    } else if args.trailer {
        PayloadSigning::Trailer
    } else {
        PayloadSigning::Unsigned
    };
    let endpoint = Endpoint::new(
        &args.endpoint,
        &args.bucket,
        addressing,
        &args.region,
        credentials(&args)?,
        payload,
    )?;
    let bench = Bench {
        endpoint: Arc::new(endpoint),
        pattern: Pattern::new(),
        args,
    };
    bench.run_all_phases().await
}

struct Bench {
    endpoint: Arc<Endpoint>,
    pattern: Pattern,
    args: BenchArgs,
}

impl Bench {
    async fn run_all_phases(&self) -> anyhow::Result<()> {
        let mut created_bucket = false;
        if self.args.prepare {
            created_bucket = self.ensure_bucket().await?;
            self.prepare_objects().await?;
        }
        let meter = UsageMeter::begin(&self.args.server_pid)?;
        let cpu_before = own_cpu_seconds();
        let outcome = self.workload().await?;
        let client_cpu_seconds = own_cpu_seconds() - cpu_before;
        let server = meter.map(|meter| meter.end()).transpose()?;
        if self.args.cleanup {
            self.clean_up(outcome.used_numbers, created_bucket).await?;
        }
        let report = Report::new(self.parameters(), &outcome, client_cpu_seconds, server);
        out(&if self.args.json {
            report.json()?
        } else {
            report.table()
        })?;
        match (report.failed(), outcome.stats.operations()) {
            (0, 0) => bail!("no operation was completed"),
            (0, _) => Ok(()),
            (failed, _) => bail!("{failed} operations failed"),
        }
    }

    async fn workload(&self) -> anyhow::Result<Outcome> {
        let args = &self.args;
        let count = match args.workload {
            // Each object can be deleted only once.
            Workload::Delete => Some(args.count.unwrap_or(args.objects).min(args.objects)),
            _ => args.count,
        };
        let until = StopCondition {
            count,
            duration: args.duration(),
        };
        let name = match args.workload {
            Workload::Put => "put",
            Workload::Get => "get",
            Workload::Range => "range",
            Workload::List => "list",
            Workload::Head => "head",
            Workload::Delete => "delete",
            Workload::Multipart => "multipart",
            Workload::Mixed => "mixed",
        };
        let chooser = Chooser::new(args.workload, args.mix, args.objects);
        let load = Load {
            rate: args.rate,
            stream_rate: args.stream_rate,
            pause: args.pause,
            ..self.load(chooser, until)
        };
        load.run(name, self.args.json).await
    }

    /// Uploads the objects that the workload reads or deletes.
    async fn prepare_objects(&self) -> anyhow::Result<()> {
        if matches!(self.args.workload, Workload::Put | Workload::Multipart) {
            return Ok(());
        }
        let outcome = self
            .run_on_each(Workload::Put, self.args.objects, "prepare")
            .await?;
        ensure_no_failures(&outcome).context("can't prepare the objects")
    }

    async fn clean_up(&self, used_numbers: u64, created_bucket: bool) -> anyhow::Result<()> {
        let outcome = self
            .run_on_each(Workload::Delete, used_numbers, "clean up")
            .await?;
        ensure_no_failures(&outcome).context("can't clean up")?;
        if created_bucket {
            let deleted =
                self.bucket_request(Call::new(Method::DELETE, None), StatusCode::NO_CONTENT);
            deleted.await.context("can't delete the bucket")?;
        }
        Ok(())
    }

    /// Runs one operation on each of the first `count` objects.
    async fn run_on_each(
        &self,
        workload: Workload,
        count: u64,
        name: &'static str,
    ) -> anyhow::Result<Outcome> {
        let until = StopCondition {
            count: Some(count),
            duration: None,
        };
        let chooser = Chooser::new(workload, Mix::default(), count);
        self.load(chooser, until).run(name, self.args.json).await
    }

    fn load(&self, chooser: Chooser, until: StopCondition) -> Load {
        let args = &self.args;
        Load {
            endpoint: Arc::clone(&self.endpoint),
            pattern: self.pattern.clone(),
            objects: Objects::new(args.prefix.clone(), args.sizes(), args.objects),
            chooser,
            range_len: args.range_size,
            part_len: args.part_size,
            page: args.page,
            concurrency: args.concurrency,
            rate: None,
            stream_rate: None,
            pause: None,
            until,
            counters: Counters::default(),
        }
    }

    /// Sends one request for the bucket itself.
    async fn bucket_request(&self, call: Call<'_>, expected: StatusCode) -> Result<(), Failure> {
        let mut connection = Connection::new(Arc::clone(&self.endpoint), None);
        match timeout(BUCKET_DEADLINE, connection.send(call, expected)).await {
            Ok(response) => response.map(drop),
            Err(_) => Err(Failure::NoResponse(
                "no response before the deadline".to_owned(),
            )),
        }
    }

    /// Creates the bucket unless it exists. Returns whether it was created.
    async fn ensure_bucket(&self) -> anyhow::Result<bool> {
        match self
            .bucket_request(Call::new(Method::HEAD, None), StatusCode::OK)
            .await
        {
            Ok(()) => return Ok(false),
            Err(Failure::Refused { status: 404, .. }) => {}
            Err(failure) => return Err(failure).context("can't check whether the bucket exists"),
        }
        let mut call = Call::new(Method::PUT, None);
        // S3 requires a location constraint in every region except us-east-1.
        if self.args.region != "us-east-1" {
            call = call.text(format!(
                "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                 <LocationConstraint>{}</LocationConstraint></CreateBucketConfiguration>",
                self.args.region
            ));
        }
        let created = self.bucket_request(call, StatusCode::OK).await;
        created.context("can't create the bucket")?;
        Ok(true)
    }

    fn parameters(&self) -> Run {
        let args = &self.args;
        let workload = args.workload.to_possible_value();
        Run {
            workload: workload.map_or_else(String::new, |value| value.get_name().to_owned()),
            endpoint: args.endpoint.clone(),
            bucket: args.bucket.clone(),
            object_bytes: args.sizes(),
            concurrency: args.concurrency,
            signed_payload: args.signed,
        }
    }
}

fn ensure_no_failures(outcome: &Outcome) -> anyhow::Result<()> {
    match outcome.stats.failures.values().next() {
        None => Ok(()),
        Some(first) => bail!(
            "{} operations failed, for example: {}",
            outcome.stats.failed(),
            first.example
        ),
    }
}

/// Returns the key from the flags, or else the environment, or else the data folder.
fn credentials(args: &BenchArgs) -> anyhow::Result<Key> {
    if let (Some(access_key), Some(file)) = (&args.access_key, &args.secret_key_file) {
        return Ok(Key {
            access_key: access_key.clone(),
            secret_key: first_line(file)?,
        });
    }
    let variables = text_variables();
    for names in [[ACCESS_KEY, SECRET_KEY], AWS_KEY_VARIABLES] {
        if let Some(key) = pair(&variables, names)? {
            return Ok(key);
        }
    }
    key_from_data(&args.data)
}

fn own_cpu_seconds() -> f64 {
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9
}

/// Timeout for one bucket request.
const BUCKET_DEADLINE: Duration = Duration::from_secs(60);
