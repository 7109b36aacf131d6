//! `holdfast pin`: creates, lists and releases pins. A *pin* keeps copies of a prefix's objects in
//! a region's cache until it expires.
//!
//! The command is an S3 client. Like the AWS tools, it reads the address and the key from the
//! environment.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::units::{bytes, duration};
use holdfast_model::regions::{PinState, PinStatus};
use holdfast_net::Allowance;
use holdfast_s3_client::{Client, Credentials, Endpoint, Error, HttpTransport, Key, Request, xml};
use holdfast_types::Region;
use http::Method;

use crate::out;
use crate::text::progress::{Position, Progress};
use crate::text::show::{headed, number};
use crate::text::{dates, units};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a wait tolerates gateway errors, such as those during a database failover.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(120);

/// The arguments of `holdfast pin`.
#[derive(Debug, Args)]
pub struct PinArgs {
    #[command(subcommand)]
    command: PinCommand,
    #[command(flatten)]
    client: ClientArgs,
}

/// The options of the commands that are S3 clients.
#[derive(Debug, Args)]
pub(crate) struct ClientArgs {
    /// The S3 address [default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or http://127.0.0.1:9000].
    #[arg(
        long,
        global = true,
        visible_alias = "endpoint-url",
        value_name = "URL"
    )]
    pub(crate) endpoint: Option<String>,
    /// Print JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
enum PinCommand {
    /// Copy a prefix's objects into a region's cache, and keep them there. Repeating it renews the pin, and adds newer objects.
    Create {
        #[command(flatten)]
        pin: Target,
        /// Release the pin after this long, such as 12h [default: 7d].
        #[arg(long = "for", value_name = "DURATION", value_parser = units::seconds)]
        seconds: Option<u64>,
        /// Show progress, and exit 0 only when the region has all objects.
        #[arg(long)]
        wait: bool,
        /// Stop waiting after this long, such as 30m. The pin stays.
        #[arg(long, value_name = "DURATION", value_parser = units::duration, requires = "wait")]
        timeout: Option<Duration>,
    },
    /// List the pins within a prefix.
    List {
        /// The bucket and a prefix, such as s3://data/.
        #[arg(value_name = "S3-URL", value_parser = parse_location)]
        place: Location,
    },
    /// Release a pin. The region drops the copies that nothing else keeps there.
    Release(Target),
}

#[derive(Debug, Args)]
struct Target {
    /// The bucket and the prefix, such as s3://data/set-7/.
    #[arg(value_name = "S3-URL", value_parser = parse_location)]
    place: Location,
    /// The region that keeps the objects [default: the endpoint's].
    #[arg(long)]
    region: Option<String>,
    /// Tells this pin apart from other jobs' pins on the same prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Location {
    pub(crate) bucket: String,
    pub(crate) prefix: String,
}

pub(crate) fn parse_location(text: &str) -> Result<Location, &'static str> {
    let path = text.strip_prefix("s3://").unwrap_or(text);
    match path.split_once('/').unwrap_or((path, "")) {
        (bucket, _) if bucket.is_empty() || bucket.contains(':') => {
            Err("write it like s3://data/set-7/")
        }
        (bucket, prefix) => Ok(Location {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        }),
    }
}

impl PinArgs {
    /// Runs the command.
    ///
    /// # Errors
    /// If a request fails, or an awaited pin can't become ready.
    pub async fn run(self) -> anyhow::Result<()> {
        let (client, is_json) = (connect(self.client.endpoint)?, self.client.json);
        let print = |json: serde_json::Result<String>, text: String| {
            out(&if is_json { json? + "\n" } else { text })
        };
        match self.command {
            PinCommand::Create {
                pin,
                seconds,
                wait,
                timeout,
            } => {
                let request = pin.request(&client, "x-holdfast-pin");
                let request = request.optional_query(
                    "expires-seconds",
                    seconds.map(|it| it.to_string()).as_deref(),
                );
                let created = fetch(request, &pin.place.bucket, "Pin")
                    .await
                    .with_context(|| format!("can't pin {}", pin.place))?;
                let mut status = created
                    .into_iter()
                    .next()
                    .context("the response has no pin")?;
                if wait {
                    status = wait_until_settled(&client, status, timeout, is_json).await?;
                    if status.objects == 0 {
                        let _expires_anyway =
                            pin.request(&client, "x-holdfast-pin-delete").send().await;
                        bail!("there is no object in {}: check the prefix", pin.place);
                    }
                }
                print(
                    serde_json::to_string(&status),
                    describe(&status, &pin.place),
                )?;
                ensure_not_stuck(&status)
            }
            PinCommand::List { place } => {
                let pins = list(&client, &place)
                    .await
                    .with_context(|| format!("can't list the pins in {place}"))?;
                let text = if pins.is_empty() {
                    "no pins".to_owned()
                } else {
                    table(&pins, dates::now_ms())
                };
                print(serde_json::to_string(&pins), text + "\n")
            }
            PinCommand::Release(pin) => {
                let released = pin.request(&client, "x-holdfast-pin-delete").send().await;
                released.with_context(|| format!("can't release {}", pin.place))?;
                print(Ok("{}".to_owned()), format!("released {}\n", pin.place))
            }
        }
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.prefix.escape_debug())
    }
}

impl Target {
    fn request(&self, client: &Client, subresource: &str) -> Request {
        let request = client
            .request(Method::POST, &self.place.bucket, "")
            .query(subresource, &self.name);
        request
            .query("prefix", &self.place.prefix)
            .optional_query("region", self.region.as_deref())
    }
}

/// Returns the first of these environment variables that has a value.
fn variable(names: &[&str]) -> Option<String> {
    names
        .iter()
        .find_map(|it| std::env::var(it).ok().filter(|value| !value.is_empty()))
}

pub(crate) fn endpoint_url(endpoint: Option<String>) -> String {
    endpoint
        .or_else(|| variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]))
        .unwrap_or_else(|| "http://127.0.0.1:9000".to_owned())
}

pub(crate) fn connect(endpoint: Option<String>) -> anyhow::Result<Client> {
    let (Some(access_key), Some(secret_key)) = (
        variable(&["AWS_ACCESS_KEY_ID"]),
        variable(&["AWS_SECRET_ACCESS_KEY"]),
    ) else {
        bail!(
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. `aws configure export-credentials --format env` prints \
             those of a profile"
        );
    };
    let read = |file: String| {
        holdfast_runtime::read_pem(&file)
            .with_context(|| format!("can't read AWS_CA_BUNDLE, {file}"))
    };
    let ca_pem = variable(&["AWS_CA_BUNDLE"]).map(read).transpose()?;
    let url = endpoint_url(endpoint);
    let region = variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
    let transport = HttpTransport::new(&Endpoint {
        url: &url,
        allowance: Allowance {
            private: true,
            loopback: true,
            link_local: false,
        },
        ca_pem: ca_pem.as_deref(),
        region: region.as_deref().unwrap_or("us-east-1"),
        is_virtual_hosted: false,
        credentials: Credentials {
            key: Key {
                access_key,
                secret_key,
            },
            session_token: variable(&["AWS_SESSION_TOKEN"]),
        },
    })?;
    Ok(Client::new(transport))
}

async fn list(client: &Client, place: &Location) -> Result<Vec<PinStatus>, Error> {
    let request = client
        .request(Method::GET, &place.bucket, "")
        .query("x-holdfast-pin", "");
    fetch(
        request.query("prefix", &place.prefix),
        &place.bucket,
        "ListPinsResult",
    )
    .await
}

async fn fetch(request: Request, bucket: &str, root: &str) -> Result<Vec<PinStatus>, Error> {
    let document = request.send().await?.text().await?;
    let names = [
        "Region",
        "Prefix",
        "Name",
        "Expires",
        "State",
        "Objects",
        "Bytes",
        "ReadyBytes",
        "NeededBytes",
    ];
    let columns = names.iter().map(|name| xml::texts(&document, root, name));
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    let read = |row: usize| {
        let text = |column: usize| columns[column].get(row).cloned();
        let expires = humantime::parse_rfc3339(&text(3)?).ok()?;
        Some(PinStatus {
            bucket: bucket.to_owned(),
            region: Region::parse(&text(0)?).ok()?,
            prefix: text(1)?,
            name: text(2)?,
            expires_ms: expires
                .duration_since(std::time::UNIX_EPOCH)
                .ok()?
                .as_millis() as u64,
            state: serde_json::from_value(text(4)?.into()).ok()?,
            objects: text(5)?.parse().ok()?,
            bytes: text(6)?.parse().ok()?,
            ready_bytes: text(7)?.parse().ok()?,
            needed_bytes: text(8)?.parse().ok()?,
        })
    };
    let pins: Option<_> = (0..columns[0].len()).map(read).collect();
    pins.ok_or_else(|| {
        Error::Invalid("the response has a pin that this release can't read".to_owned())
    })
}

/// Polls until the pin is ready or can no longer become ready.
async fn wait_until_settled(
    client: &Client,
    mut pin: PinStatus,
    timeout: Option<Duration>,
    json: bool,
) -> anyhow::Result<PinStatus> {
    let place = Location {
        bucket: pin.bucket.clone(),
        prefix: pin.prefix.clone(),
    };
    let (progress, started, mut last_success) = (
        Progress::start(json, "listing objects"),
        Instant::now(),
        Instant::now(),
    );
    while matches!(pin.state, PinState::Listing | PinState::Copying) {
        if timeout.is_some_and(|it| started.elapsed() >= it) {
            bail!(
                "timed out: {} has {} of {} that were found in {place}. The copying continues",
                pin.region,
                bytes(pin.ready_bytes),
                bytes(pin.bytes)
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let pins = match list(client, &place).await {
            Ok(pins) => pins,
            Err(error) if is_transient(&error) && last_success.elapsed() < FAILURE_TIMEOUT => {
                continue;
            }
            Err(error) => {
                return Err(
                    anyhow!(error).context(format!("can't read the state of the pin on {place}"))
                );
            }
        };
        last_success = Instant::now();
        let found = pins
            .into_iter()
            .find(|it| (&it.prefix, &it.region, &it.name) == (&pin.prefix, &pin.region, &pin.name));
        pin = found.with_context(|| format!("the pin on {place} has expired or was released"))?;
        progress.set(match pin.state {
            PinState::Listing => Position::new("listing objects", pin.objects, 0),
            _ => Position::bytes(
                format!("copying to {}", pin.region),
                pin.ready_bytes,
                pin.bytes,
            ),
        });
    }
    progress.stop();
    Ok(pin)
}

fn is_transient(error: &Error) -> bool {
    match error {
        Error::Status { status, .. } => status.is_server_error(),
        Error::Connection(_) | Error::Stalled(_) | Error::Throttled { .. } => true,
        Error::Expired | Error::Invalid(_) => false,
    }
}

fn ensure_not_stuck(pin: &PinStatus) -> anyhow::Result<()> {
    let region = &pin.region;
    match pin.state {
        PinState::OverBudget => bail!(
            "the pin needs {} of the budget for copies on demand in {region}, and that much is not free. Release other \
             pins, or have an operator raise it: `holdfast admin policy update POLICY --copy-on-demand \
             region={region},reads=never,budget=SIZE`, or for a cache of another store `holdfast admin cache update {} \
             --budget SIZE`. The pin then continues",
            bytes(pin.needed_bytes),
            pin.bucket
        ),
        PinState::Lost => bail!(
            "some of the objects can't be read in any region. `holdfast admin replication lost` lists those that were lost \
             with a region, and `holdfast admin status` reports damaged ones. For a cache of another store, \
             `holdfast admin cache status` names the cause"
        ),
        PinState::Changing => bail!(
            "some objects keep being replaced before they arrive in {region}, which has the others: pin a prefix that is \
             no longer written"
        ),
        PinState::Listing | PinState::Copying | PinState::Ready => Ok(()),
    }
}

fn describe(pin: &PinStatus, place: &Location) -> String {
    let (region, until) = (&pin.region, dates::minute(pin.expires_ms));
    match pin.state {
        PinState::Ready => format!(
            "{region} has all {} objects of {place}, {}, until {until}\n",
            pin.objects,
            bytes(pin.bytes)
        ),
        PinState::Listing | PinState::Copying => format!(
            "pinned {place} to {region} until {until}: `holdfast pin list` shows the progress\n"
        ),
        PinState::OverBudget | PinState::Lost | PinState::Changing => String::new(),
    }
}

pub(crate) fn table(pins: &[PinStatus], now_ms: u64) -> String {
    let mut table = headed(&[
        "PREFIX",
        "REGION",
        "NAME",
        "STATE",
        "OBJECTS",
        "THERE",
        "OF",
        "EXPIRES IN",
    ]);
    for pin in pins {
        table.add_row([
            Cell::new(format!("s3://{}/{}", pin.bucket, pin.prefix.escape_debug())),
            Cell::new(&pin.region),
            Cell::new(if pin.name.is_empty() { "-" } else { &pin.name }),
            Cell::new(pin.state.as_str()),
            number(pin.objects.to_string()),
            number(bytes(pin.ready_bytes)),
            number(bytes(pin.bytes)),
            Cell::new(duration(pin.expires_ms.saturating_sub(now_ms) / 1000)),
        ]);
    }
    table.to_string()
}
