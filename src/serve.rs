//! `holdfast serve`: every role in one process.
//!
//! Binds the addresses, creates or opens the store, starts the roles and serves on the two
//! listeners. Shutdown happens in the reverse order, so that no acknowledged write is lost and no
//! request in flight is aborted unnecessarily.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use holdfast_admin::settings::https::Https;
use holdfast_gateway::listeners;
use holdfast_net::server::{Limits, Listener, Transport};
use tokio::net::TcpListener;

use crate::cli::ServeArgs;
use crate::minio_server::MinioServer;
use crate::minio_server::variables::Variables;
use crate::roles::Roles;
use crate::roles::console::Addresses;
use crate::start::{
    Banner, Settings, buckets, check_plan, has_store, prepare, process, root_key, stop,
};
use crate::{block_on, minio_server};

/// Serves until it is told to stop.
pub(crate) fn run(args: ServeArgs) -> anyhow::Result<()> {
    crate::logging::start()?;
    Variables::of_process().warn_of_others(
        &Variables::default(),
        "only `holdfast server` reads MinIO's variables",
    );
    let settings = Settings::new(args)?;
    minio_server::check_data_folder(&settings.data, &settings.asked.folders)?;
    run_with(settings, None)
}

/// Like [`run`], with settings that are already resolved.
pub(crate) fn run_with(settings: Settings, server: Option<MinioServer>) -> anyhow::Result<()> {
    process::prepare()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("holdfast")
        .build()
        .context("can't start the runtime")?;
    let served = block_on(&runtime, serve(settings, server));
    // Blocked I/O on a hung drive must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_secs(5));
    served
}

async fn serve(mut settings: Settings, mut server: Option<MinioServer>) -> anyhow::Result<()> {
    let stop = stop::on_signals()?;
    settings.server_folders = server
        .iter()
        .flat_map(MinioServer::folders)
        .cloned()
        .collect();
    // Reject an invalid plan before any folder is created.
    check_plan(&settings.data, &settings.asked)?;
    let quiet = (!has_store(&settings.data)).then(crate::logging::Quiet::begin);
    let environment_key = root_key::from_environment()?.or_else(|| settings.minio_key.clone());
    if environment_key.is_none() {
        root_key::check_place(&settings)?;
    }
    let https = Https::load(settings.tls.clone(), &settings.data).context("can't serve HTTPS")?;
    let more_certs = server.iter().flat_map(|it| it.more_certs.clone());
    let https = https.with_more(more_certs.collect());
    let tls = https.tls();
    // Bind first, so that a port conflict does not leave a partly created store behind.
    let s3_listener = listen(settings.listen, "S3").await?;
    let admin_listener = listen(settings.admin_listen, "the admin API").await?;
    let addresses = Addresses {
        s3: s3_listener.local_addr()?,
        admin: admin_listener.local_addr()?,
    };

    let more = server.as_ref().map(|it| it.more_addresses.clone());
    let [more_s3, more_admin] = more.unwrap_or_default();
    let s3_listener = with_more(s3_listener, more_s3, addresses.s3.port()).await;
    let admin_listener = with_more(admin_listener, more_admin, addresses.admin.port()).await;

    let mut prepared = prepare(&settings, environment_key).await?;
    let sole = prepared.sole.take();
    if let Some(sole) = &sole {
        let (lost, stop) = (sole.lost().clone(), stop.clone());
        tokio::spawn(async move {
            lost.cancelled().await;
            stop.cancel();
        });
    }
    if let Some(server) = &mut server {
        let applied =
            Box::pin(server.apply_stored_settings(&prepared.metadata, &mut settings)).await;
        if applied.is_err() {
            prepared.metadata.close().await;
            return applied;
        }
    }
    let mut banner = Banner::new(&prepared, &settings, addresses).await;
    banner.is_in_place_of_minio = server.is_some();
    let (metadata, root) = (prepared.metadata.clone(), prepared.root.pair.clone());
    let root_key_finding = root_key::finding(&prepared, &settings);
    let roles = Roles::start(prepared, &settings, https).await?;
    roles
        .admin
        .findings
        .of_start
        .lock()
        .extend(root_key_finding);
    roles.stop_when_refused(&stop);
    if let Some(server) = &mut server {
        match Box::pin(server.start(&roles.admin, &root)).await {
            Ok(lines) => banner.minio_volume = lines,
            Err(error) => {
                drop(metadata);
                roles.stop().await?;
                return Err(error);
            }
        }
    }
    roles.admin.await_census().await;
    banner.promise = roles.admin.default_promise().await;
    banner.print(&buckets::create_missing(&metadata, &settings).await);
    let folder_watch = server.map(|it| it.watch_folders(metadata.clone(), settings.clone()));
    drop((quiet, metadata));

    let renewing = tls.clone().map(|tls| tokio::spawn(tls.watch()));
    let transport = |proxies| Transport {
        tls: tls.clone(),
        proxies,
    };
    let limits = Limits {
        pressure: roles.pressure(),
        idle_timeout: settings.idle_timeout,
        stop_deadline: settings.stop_timeout,
        ..process::limits()
    };
    let (s3_service, admin_service) = roles.services(&settings, addresses, &stop);
    let s3 = listeners::serve_s3(
        s3_listener,
        transport(settings.proxies.clone()),
        s3_service,
        limits.clone(),
        stop.clone(),
    );
    let admin = holdfast_admin::serve_admin(
        admin_listener,
        transport(settings.proxies.without_proxy_protocol()),
        admin_service,
        limits,
        stop,
    );
    let (s3, _) = tokio::join!(s3, admin);
    drop(folder_watch);
    if let Some(renewing) = renewing {
        renewing.abort();
    }
    roles.stop().await?;
    if sole.is_some_and(|sole| sole.lost().is_cancelled()) {
        anyhow::bail!("stopped because another server has taken over the metadata database");
    }
    if s3.cut_connections > 0 {
        tracing::warn!(
            cut_connections = s3.cut_connections,
            "stopped before all requests had finished"
        );
    } else {
        tracing::info!("stopped");
    }
    Ok(())
}

/// Also listens on those of the addresses that this machine has.
async fn with_more(first: TcpListener, addresses: Vec<IpAddr>, port: u16) -> Listener {
    let mut sockets = vec![first];
    for address in addresses {
        match TcpListener::bind((address, port)).await {
            Ok(socket) => sockets.push(socket),
            Err(error) => tracing::warn!("not listening on {address}, port {port}: {error}"),
        }
    }
    Listener(sockets)
}

pub(crate) async fn listen(address: SocketAddr, what: &str) -> anyhow::Result<TcpListener> {
    holdfast_net::server::bind(address)
        .await
        .with_context(|| format!("can't serve {what} on {address}"))
}
