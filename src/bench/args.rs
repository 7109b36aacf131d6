//! The arguments of `holdfast bench`, and their validation.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_admin_cli::text::units::{self, object_size};

/// Benchmark an S3 endpoint and verify every byte that it returns.
///
/// Objects are named PREFIX/SIZE/NUMBER, and their content is derived from their name, so a later
/// run can read and check the objects of an earlier one. Signs with HOLDFAST_ACCESS_KEY and
/// HOLDFAST_SECRET_KEY, else AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, else the root key in
/// DATA. Fails if any operation failed.
#[derive(Debug, Clone, Args)]
pub(crate) struct BenchArgs {
    /// The operation to repeat.
    #[arg(value_enum, value_name = "WORKLOAD")]
    pub(crate) workload: Workload,
    /// The S3 endpoint.
    #[arg(
        long,
        value_name = "URL",
        env = "HOLDFAST_ENDPOINT",
        default_value = "http://127.0.0.1:9000"
    )]
    pub(crate) endpoint: String,
    /// The bucket; --prepare creates it.
    #[arg(long, value_name = "NAME", default_value = "holdfast-bench")]
    pub(crate) bucket: String,
    /// Use virtual-hosted requests: BUCKET.HOST.
    #[arg(long)]
    pub(crate) virtual_host: bool,
    /// The region that requests are signed for.
    #[arg(
        long,
        value_name = "REGION",
        env = "HOLDFAST_REGION",
        default_value = holdfast_admin_api::DEFAULT_REGION
    )]
    pub(crate) region: String,
    /// The access key, instead of the environment's.
    #[arg(long, value_name = "KEY", requires = "secret_key_file")]
    pub(crate) access_key: Option<String>,
    /// A file whose first line is the secret of --access-key; `-` is standard input.
    #[arg(long, value_name = "FILE", requires = "access_key")]
    pub(crate) secret_key_file: Option<PathBuf>,
    /// The data folder whose root key is used when neither flags nor environment have a key.
    #[arg(
        long,
        value_name = "DIR",
        env = "HOLDFAST_DATA",
        default_value = crate::config::DEFAULT_DATA,
        value_parser = crate::cli::folder()
    )]
    pub(crate) data: PathBuf,
    /// Sign the hash of each body instead of sending it unsigned.
    #[arg(long)]
    pub(crate) signed: bool,
    /// Send objects in chunks with a CRC32 in the trailer, as AWS's SDKs do over HTTPS.
    #[arg(long, conflicts_with = "signed")]
    pub(crate) trailer: bool,
    /// Start this many operations a second. Latency then counts from each operation's scheduled
    /// start.
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<std::num::NonZeroU32>,
    /// Limit each connection to this rate: 256kbit, 1Mbit, 10KiB.
    #[arg(long, value_name = "RATE", value_parser = stream_rate)]
    pub(crate) stream_rate: Option<NonZeroU64>,
    /// Stop reading each download for this time after its first bytes, like a paused player.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) pause: Option<Duration>,

    /// Size of the objects, or several sizes, used in rotation [default: 1MiB; 64MiB for range and
    /// multipart].
    #[arg(long, value_name = "SIZE", value_delimiter = ',', value_parser = object_size)]
    pub(crate) size: Vec<u64>,
    /// The number of objects to get, list, head or delete; --prepare creates them.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) objects: u64,
    /// The prefix of the object keys: letters, digits and `-._/`.
    #[arg(long, value_name = "PREFIX", default_value = "bench", value_parser = prefix)]
    pub(crate) prefix: String,
    /// The size of each ranged read.
    #[arg(long, value_name = "SIZE", default_value = "1MiB", value_parser = object_size)]
    pub(crate) range_size: u64,
    /// Size of the parts of a multipart upload; the last may be smaller.
    #[arg(long, value_name = "SIZE", default_value = "8MiB", value_parser = object_size)]
    pub(crate) part_size: u64,
    /// The number of keys in each listing.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(crate) page: u64,
    /// Shares of a mixed workload.
    #[arg(long, value_name = "MIX", default_value = "get=45,head=30,put=15,delete=10", value_parser = mix)]
    pub(crate) mix: Mix,

    /// The number of concurrent operations, each on its own connection.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub(crate) concurrency: u16,
    /// Stop after this time: 30s, 5m, 500ms [default: 10s, unless --count is given].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) duration: Option<Duration>,
    /// Stop after this many operations. For multipart, one operation is a whole object.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// First create the bucket and the objects that the workload reads or deletes.
    #[arg(long)]
    pub(crate) prepare: bool,
    /// Afterwards delete the objects that the run wrote or prepared, and the bucket if the run
    /// created it.
    #[arg(long)]
    pub(crate) cleanup: bool,

    /// A process of the server, on this machine: report its CPU time, memory and writes. May be
    /// given several times.
    #[arg(long, value_name = "PID")]
    pub(crate) server_pid: Vec<u32>,
    /// Print the figures as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The operation to repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Put new objects.
    Put,
    /// Get whole objects, in turn, and check every byte.
    Get,
    /// Get ranges at random places of the objects, and check every byte.
    Range,
    /// List pages that start at random objects, and check the first key of each.
    List,
    /// Send HeadObject for the objects in turn, and check their lengths.
    Head,
    /// Delete each of the objects once.
    Delete,
    /// Put new objects in parts, one part after the other.
    Multipart,
    /// A mix of get, head, put and delete.
    Mixed,
}

/// The relative weights of the operations in a mixed workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Mix {
    pub(crate) get: u32,
    pub(crate) head: u32,
    pub(crate) put: u32,
    pub(crate) delete: u32,
}

impl BenchArgs {
    /// Returns the object sizes, or the workload's default.
    pub(crate) fn sizes(&self) -> Vec<u64> {
        match (self.size.as_slice(), self.workload) {
            ([], Workload::Range | Workload::Multipart) => vec![64 << 20],
            ([], _) => vec![1 << 20],
            (sizes, _) => sizes.to_vec(),
        }
    }

    /// Returns the time limit. The default applies only if no count is given.
    pub(crate) fn duration(&self) -> Option<Duration> {
        match (self.duration, self.count) {
            (None, None) => Some(DEFAULT_DURATION),
            (given, _) => given,
        }
    }

    /// Validates the combinations of arguments that clap can't check.
    pub(crate) fn check(&self) -> Result<(), String> {
        let sizes = self.sizes();
        match self.workload {
            Workload::Range if sizes.iter().any(|&size| size < self.range_size) => {
                Err("--range-size is larger than the objects".to_owned())
            }
            Workload::Range if self.range_size == 0 => {
                Err("--range-size must be greater than 0".to_owned())
            }
            Workload::Multipart if self.part_size < MIN_PART_LEN => {
                Err("--part-size is below 5MiB, the minimum in S3".to_owned())
            }
            Workload::Multipart
                if sizes
                    .iter()
                    .any(|&size| size == 0 || size.div_ceil(self.part_size) > MAX_PARTS) =>
            {
                Err("--size must be 1 to 10,000 parts of --part-size".to_owned())
            }
            Workload::List if sizes.len() > 1 => {
                Err("the list workload takes only one --size".to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// Parses a rate such as `256kbit`, `1.5Mbit/s` or `10KiB/s` into bytes per second.
fn stream_rate(text: &str) -> Result<NonZeroU64, String> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    let bytes = match text.strip_suffix("bit") {
        None => units::size(text).ok(),
        Some(bits) => {
            let factor = match bits.chars().last() {
                Some('k' | 'K') => 1e3,
                Some('M') => 1e6,
                Some('G') => 1e9,
                _ => 1.0,
            };
            let number = bits.trim_end_matches(['k', 'K', 'M', 'G']).parse::<f64>();
            number.ok().map(|number| (number * factor / 8.0) as u64)
        }
    };
    let rate = bytes.and_then(NonZeroU64::new);
    rate.ok_or_else(|| {
        "not a rate like 256kbit, 1.5Mbit or 10KiB, of at least one byte a second".to_owned()
    })
}

/// Parses a duration between a millisecond and 30 days.
fn duration(text: &str) -> Result<Duration, String> {
    match units::duration(text)? {
        duration if duration.as_millis() == 0 => Err("must be at least 1ms".to_owned()),
        duration if duration > MAX_DURATION => Err("more than 30 days".to_owned()),
        duration => Ok(duration),
    }
}

/// Parses a key prefix. Accepts only characters that need no escaping in a path, a query or XML.
fn prefix(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._/".contains(c);
    let text = text.trim_end_matches('/');
    if text.is_empty() || text.starts_with('/') || !text.chars().all(is_plain) {
        return Err("a prefix must be one or more letters, digits and -._/".to_owned());
    }
    if text.len() > MAX_PREFIX_LEN {
        return Err(format!("a prefix has at most {MAX_PREFIX_LEN} characters"));
    }
    Ok(text.to_owned())
}

/// Parses a mix such as `get=45,put=15`. Operations that are not named have weight 0.
fn mix(text: &str) -> Result<Mix, String> {
    let mut mix = Mix::default();
    let mut named = BTreeSet::new();
    for share in text.split(',') {
        let (name, value) = share
            .split_once('=')
            .ok_or_else(|| format!("`{share}` is not a share such as get=45"))?;
        let value: u32 = value
            .parse()
            .ok()
            .filter(|&value| value <= 1_000_000)
            .ok_or_else(|| format!("`{value}` is not a valid share"))?;
        let slot = match name {
            "get" => &mut mix.get,
            "head" => &mut mix.head,
            "put" => &mut mix.put,
            "delete" => &mut mix.delete,
            _ => return Err(format!("a mix has get, head, put and delete, not `{name}`")),
        };
        if !named.insert(name) {
            return Err(format!("`{name}` is given twice"));
        }
        *slot = value;
    }
    if mix == Mix::default() {
        return Err("at least one share must be greater than 0".to_owned());
    }
    Ok(mix)
}

const DEFAULT_DURATION: Duration = Duration::from_secs(10);
const MAX_DURATION: Duration = Duration::from_secs(30 * 24 * 3600);
const MIN_PART_LEN: u64 = 5 << 20;
const MAX_PARTS: u64 = 10_000;
/// Leaves space for the size and the number within the 1024 bytes of a key.
const MAX_PREFIX_LEN: usize = 512;

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        bench: BenchArgs,
    }

    fn parse(line: &str) -> Result<BenchArgs, String> {
        Line::try_parse_from(["bench"].into_iter().chain(line.split_whitespace()))
            .map(|line| line.bench)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn only_the_workload_is_required() {
        let args = parse("get").unwrap();
        assert_eq!(args.workload, Workload::Get);
        assert_eq!(args.sizes(), [1 << 20]);
        assert_eq!(args.duration(), Some(Duration::from_secs(10)));
        assert!(!args.prepare && !args.cleanup && !args.signed && args.count.is_none());
        assert_eq!(parse("range").unwrap().sizes(), [64 << 20]);
        assert_eq!(parse("put --count 5").unwrap().duration(), None);
        assert!(parse("").is_err() && parse("copy").is_err());
    }

    #[test]
    fn sizes_and_times_have_units() {
        let sizes = parse("put --size 0,4096,4KiB,64M,10MB,5TiB")
            .unwrap()
            .sizes();
        let expected = [0, 4096, 4096, 64 << 20, 10_000_000, 5 << 40];
        assert_eq!(sizes, expected);
        for bad in [
            "",
            "x",
            "-1",
            "1.5",
            "4KiBs",
            "6TiB",
            "99999999999999999999",
        ] {
            assert!(object_size(bad).is_err(), "{bad}");
        }
        for (text, millis) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("7", 7_000),
            ("2h", 7_200_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)));
        }
        for bad in ["", "s", "0s", "31d", "9999999999h", "1.5"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_stream_rate_is_in_bits_or_bytes() {
        for (text, bytes) in [
            ("256kbit", 32_000),
            ("1.5Mbit/s", 187_500),
            ("10KiB/s", 10_240),
            ("800", 800),
        ] {
            assert_eq!(stream_rate(text).map(NonZeroU64::get), Ok(bytes), "{text}");
        }
        for bad in ["", "bit", "0", "1bit", "-1Mbit", "1Xbit", "fast"] {
            assert!(stream_rate(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn mixes_are_parsed_and_validated() {
        let all = Mix {
            get: 45,
            head: 30,
            put: 15,
            delete: 10,
        };
        assert_eq!(parse("mixed").unwrap().mix, all);
        let two = Mix {
            get: 1,
            put: 2,
            ..Mix::default()
        };
        assert_eq!(mix("get=1,put=2"), Ok(two));
        for bad in [
            "",
            "get",
            "get=x",
            "get=0",
            "get=1,get=2",
            "list=1",
            "get=-1",
        ] {
            assert!(mix(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for line in [
            "range --size 4KiB",
            "range --range-size 0",
            "multipart --part-size 1MiB",
            "multipart --size 0",
            "multipart --size 5TiB --part-size 5MiB",
            "list --size 1,2",
        ] {
            assert!(parse(line).unwrap().check().is_err(), "{line}");
        }
        for line in [
            "put --concurrency 0",
            "get --objects 0",
            "list --page 1001",
            "put --prefix /",
            "put --prefix a%b",
            "put --access-key K",
            "put --count 0",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
        parse("multipart --size 256MiB --part-size 16MiB")
            .unwrap()
            .check()
            .unwrap();
    }
}
