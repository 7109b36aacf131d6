//! The HTTPS certificate of a process, and its replacement on all processes by one request.
//!
//! The process that gets the request saves the certificate and key in its data folder, and
//! announces them in its heartbeats. Every other process fetches the latest pair from a process
//! that has it (`sharing`). The private key is therefore never in the database or its backups, and
//! a restored database does not bring an old certificate back.
//!
//! A [`Replacement`] is a pair that was set through the admin API. The one that was set last wins.

pub(crate) mod routes;
mod sharing;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_admin_api::findings::Severity;
use holdfast_admin_api::units::duration;
use holdfast_metadata::cluster::HttpsReport;
use holdfast_net::Wire;
use holdfast_net::peers::PeerIdentity;
use holdfast_net::server::{Replacement, Tls, TlsError, TlsFiles, TlsPair};
use holdfast_runtime::durable;
use parking_lot::Mutex;
use zeroize::Zeroizing;

/// The HTTPS state of a process. The default is plain HTTP. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Https {
    tls: Option<Tls>,
    file: PathBuf,
    /// The certificate with which this process authenticates to the cluster's other processes.
    /// `None` in `holdfast serve`.
    peers: Option<PeerIdentity>,
    save_lock: Arc<Mutex<()>>,
    failure: Arc<Mutex<Option<String>>>,
}

impl Https {
    /// Loads the configured certificate and key, and any replacement saved in the folder `data`.
    ///
    /// # Errors
    /// If the configured pair is unusable.
    pub fn load(files: Option<TlsFiles>, data: &Path) -> Result<Self, TlsError> {
        let (tls, file) = (files.map(Tls::load).transpose()?, Self::file_in(data));
        if let Some(tls) = tls.as_ref().filter(|_| file.exists()) {
            let text = std::fs::read_to_string(&file).map_err(|error| error.to_string());
            match text.and_then(|text| decode(&Zeroizing::new(text))) {
                Ok(replacement) => tls.replace(replacement),
                Err(error) => tracing::warn!(
                    "ignoring the HTTPS certificate in {}: {error}",
                    file.display()
                ),
            }
        }
        Ok(Self {
            tls,
            file,
            ..Self::default()
        })
    }

    /// Returns the path of the saved replacement in a data folder.
    pub fn file_in(data: &Path) -> PathBuf {
        data.join("https.pem")
    }

    /// Adds further pairs of certificate and key, which are served for the host names that the
    /// configured pair lacks.
    #[must_use]
    pub fn with_more(mut self, pairs: Vec<TlsFiles>) -> Self {
        self.tls = self.tls.map(|it| it.with_more(pairs));
        self
    }

    /// Adds the peer identity of a process in a cluster.
    #[must_use]
    pub fn with_peers(mut self, peers: PeerIdentity) -> Self {
        self.peers = Some(peers);
        self
    }

    /// Returns the TLS configuration for the S3 listener.
    pub fn tls(&self) -> Option<Tls> {
        self.tls.clone()
    }

    /// Returns the TLS configuration for the admin listener, which other processes connect to.
    pub fn admin_tls(&self) -> Option<Tls> {
        match self.tls() {
            Some(tls) => Some(self.peers.iter().fold(tls, Tls::with_peers)),
            None => Tls::beside_plain(self.peers.as_ref()?),
        }
    }

    /// Returns the transport to other processes' admin listeners, or `None` without a peer
    /// certificate.
    pub(crate) fn peer_wire(&self) -> Option<Wire> {
        self.peers.as_ref()?.admin_wire()
    }

    /// Describes the served certificate. Returns `None` with plain HTTP.
    pub fn report(&self) -> Option<HttpsReport> {
        let pair = self.tls.as_ref()?.served()?;
        Some(HttpsReport {
            fingerprint: pair.fingerprint.clone(),
            names: pair.hosts(),
            begins_ms: pair.begins_ms,
            ends_ms: pair.ends_ms,
            replacement: self.version(),
            failure: self.failure.lock().clone(),
        })
    }

    fn version(&self) -> Option<(u64, String)> {
        Some(version(&self.tls.as_ref()?.replacement()?))
    }

    /// Saves and then serves `new`, unless this process has a later replacement.
    async fn save_and_serve(&self, new: Replacement) -> Result<(), String> {
        let https = self.clone();
        let save = move || -> io::Result<()> {
            let _saving = https.save_lock.lock();
            if let Some(tls) = &https.tls
                && Some(version(&new)) > https.version()
            {
                durable::replace(&https.file, Zeroizing::new(encode(&new)).as_bytes(), 0o600)?;
                tracing::info!(fingerprint = %new.pair.fingerprint, "replaced the HTTPS certificate");
                tls.replace(new);
            }
            Ok(())
        };
        let saved = tokio::task::spawn_blocking(save).await;
        let saved = saved.unwrap_or_else(|error| Err(io::Error::other(error)));
        saved.map_err(|error| format!("can't write {}: {error}", self.file.display()))
    }
}

fn version(replacement: &Replacement) -> (u64, String) {
    (replacement.set_ms, replacement.pair.fingerprint.clone())
}

fn encode(replacement: &Replacement) -> String {
    format!("set-ms {}\n{}", replacement.set_ms, replacement.pair.pem())
}

fn decode(text: &str) -> Result<Replacement, String> {
    let pair = TlsPair::parse(text, "it").map_err(|error| error.to_string())?;
    Ok(Replacement {
        set_ms: pair.set_ms.ok_or("its first line is damaged")?,
        pair: Arc::new(pair),
    })
}

/// A problem with a certificate's dates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The severity of the problem.
    pub severity: Severity,
    /// Whether clients refuse the certificate now.
    pub is_invalid: bool,
    /// The problem, worded to complete "the certificate ...".
    pub text: String,
}

impl Expiry {
    /// Returns the problem with a certificate's dates, if any. ACME clients renew when a third of
    /// the lifetime is left, so the warning begins at a fifth.
    pub fn of(begins_ms: u64, ends_ms: u64, now_ms: u64) -> Option<Self> {
        let (life_ms, left_ms) = (
            ends_ms.saturating_sub(begins_ms),
            ends_ms.saturating_sub(now_ms),
        );
        let distance = |ms: u64| duration(ms.abs_diff(now_ms) / 1000);
        let (is_invalid, text) = if begins_ms > now_ms + CLOCK_SKEW_MS {
            (
                true,
                format!("is not valid for another {}", distance(begins_ms)),
            )
        } else if left_ms == 0 {
            (true, format!("expired {} ago", distance(ends_ms)))
        } else if left_ms < (life_ms / 5).min(30 * DAY_MS) {
            (false, format!("expires in {}", distance(ends_ms)))
        } else {
            return None;
        };
        let severity = match is_invalid || left_ms < (life_ms / 20).min(3 * DAY_MS) {
            true => Severity::Critical,
            false => Severity::Warning,
        };
        Some(Self {
            severity,
            is_invalid,
            text,
        })
    }
}

const DAY_MS: u64 = 86_400_000;
/// Tolerated clock difference between this machine and the issuer of a new certificate.
const CLOCK_SKEW_MS: u64 = 10_000;
