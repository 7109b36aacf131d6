//! The routes that show and replace the HTTPS certificate.

use std::sync::Arc;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::settings::https::{HttpsServerView, HttpsView, NewCertificate};
use holdfast_metadata::cluster::{HttpsReport, ProcessHeartbeat, ProcessRole};
use holdfast_net::server::{Replacement, Tls, TlsPair};

use super::Expiry;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::peer::HEARTBEAT_TIMEOUT_MS;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: show, set);

async fn show(catalog: &Catalog, _: &Call<api::GetHttps>) -> Reply<HttpsView> {
    let servers = servers(catalog, catalog.metadata.processes().await?);
    Ok(HttpsView { servers })
}

fn servers(catalog: &Catalog, mut rows: Vec<ProcessHeartbeat>) -> Vec<HttpsServerView> {
    let view = |address: String, report: Option<HttpsReport>| HttpsServerView {
        address,
        fingerprint: report.as_ref().map(|it| it.fingerprint.clone()),
        expires_ms: report.as_ref().map(|it| it.ends_ms),
        failure: report.as_ref().and_then(|it| it.failure.clone()),
        names: report.unwrap_or_default().names,
    };
    if catalog.facts.https.peers.is_none() {
        return vec![view("this server".to_owned(), catalog.facts.https.report())];
    }
    rows.retain(|it| {
        let is_https = it.process.admin_address.starts_with("https:");
        it.seen_ms_ago <= HEARTBEAT_TIMEOUT_MS
            && (is_https || it.process.role == ProcessRole::Gateway)
    });
    // A process's name ends with its host. The host tells apart processes on different machines
    // that listen on the same loopback address.
    let listener = |it: &ProcessHeartbeat| {
        let host = it.process.name.rsplit(' ').next().map(str::to_owned);
        (it.process.admin_address.clone(), host)
    };
    rows.sort_by_key(|it| (listener(it), it.seen_ms_ago));
    rows.dedup_by_key(|it| listener(it));
    rows.into_iter()
        .map(|it| view(it.process.admin_address, it.process.https))
        .collect()
}

async fn set(catalog: &Catalog, call: &Call<api::SetHttpsCertificate>) -> Reply<DoneView> {
    let (new, https): (NewCertificate, _) = (call.body()?, &catalog.facts.https);
    if https.tls.is_none() {
        return Err(AdminError::invalid(
            "this server has no HTTPS: turn it on with [tls], or with `holdfast cluster init --https`",
        ));
    }
    if https.peers.is_some() && https.peer_wire().is_none() {
        return Err(AdminError::invalid(
            "processes can copy the key only with [peers] certs: replace the files in [tls] on each of them",
        ));
    }
    let pair = TlsPair::parse(&new.secret_pem, "the request");
    let pair = Arc::new(pair.map_err(|error| AdminError::invalid(error.to_string()))?);
    let now_ms = catalog.clock.now_ms();
    if let Some(expiry) =
        Expiry::of(pair.begins_ms, pair.ends_ms, now_ms).filter(|it| it.is_invalid)
    {
        return Err(AdminError::invalid(format!(
            "the certificate {}: use a valid one",
            expiry.text
        )));
    }
    let rows = catalog.metadata.processes().await?;
    // Make the timestamp later than that of every earlier replacement, regardless of the clocks.
    let earlier = rows
        .iter()
        .filter_map(|it| it.process.https.as_ref()?.replacement.clone());
    let set_ms = earlier
        .chain(https.version())
        .map(|(ms, _)| ms)
        .chain(https.tls().and_then(|it| it.served()?.set_ms))
        .map(|ms| ms + 1)
        .fold(now_ms, u64::max);
    // A certificate that the cluster issued itself lists every machine's address, and an operator's
    // certificate rarely does. So a self-issued certificate may be replaced by one with fewer
    // names, even without `--drop-names`.
    let served = https.tls.as_ref().and_then(Tls::served);
    let may_drop_names = new.drop_names || served.is_some_and(|it| it.renews_itself());
    for server in servers(catalog, rows) {
        let address = &server.address;
        if let Some(name) = server
            .names
            .iter()
            .find(|it| !may_drop_names && !pair.covers(it))
        {
            return Err(AdminError::invalid(format!(
                "the certificate is not for {name}, which {address} serves now. If no client uses that name, add --drop-names"
            )));
        }
    }
    let done = format!("saved the certificate {}", pair.fingerprint);
    https
        .save_and_serve(Replacement { pair, set_ms })
        .await
        .map_err(AdminError::internal)?;
    crate::http::route::done(done)
}
