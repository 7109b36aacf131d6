//! Puts the web console in front of a process's admin API.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_admin::AdminService;
use holdfast_console::{Console, ConsoleParts};
use holdfast_gateway::pipeline::{HealthProbe, Pipeline};
use holdfast_net::server::Scheme;
use http::{Request, Uri};
use tokio_util::sync::CancellationToken;

use super::gateway::Gateway;
use crate::start::Settings;

/// The addresses that the listeners are bound to.
#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) s3: SocketAddr,
    pub(crate) admin: SocketAddr,
}

impl Gateway {
    /// Builds the services of the S3 listener and of the admin listener.
    pub(crate) fn services(
        &self,
        admin: Arc<dyn AdminService>,
        settings: &Settings,
        addresses: Addresses,
        stop: &CancellationToken,
    ) -> (Arc<Pipeline>, Arc<dyn AdminService>) {
        let scheme = if settings.tls.is_some() {
            Scheme::Https
        } else {
            Scheme::Http
        };
        let console_address = settings.has_console.then_some((scheme, addresses.admin));
        let public_url = settings.s3.public_url.as_ref();
        let mut s3 = self
            .pipeline(&settings.s3)
            .with_console(console_address)
            .with_public_url(public_url);
        if settings.s3.minio_compat {
            s3 = s3.with_minio_compat(health_probe(Arc::clone(&admin)), &settings.s3.cors_origins);
        }
        if let Some(minio_settings) = &settings.s3.with_shared_compat {
            let minio_pipeline = self
                .pipeline(minio_settings)
                .with_console(console_address)
                .with_public_url(public_url)
                .with_minio_compat(health_probe(Arc::clone(&admin)), &settings.s3.cors_origins);
            s3 = s3.with_alternative(Arc::clone(&self.has_shared_compat), minio_pipeline);
        }
        let s3 = Arc::new(s3);
        if !settings.has_console {
            return (s3, admin);
        }
        let console = Console::new(ConsoleParts {
            metadata: self.cluster.metadata.clone(),
            s3: Arc::clone(&s3),
            admin,
            iam: self.iam.clone(),
            audit: self.audit.clone(),
            region: self.cluster.first_region.to_string(),
            cluster: self.cluster.id.to_string(),
            s3_listener: (scheme, addresses.s3),
            public_url: settings.s3.public_url.clone(),
            stop: stop.clone(),
        });
        (s3, Arc::new(console))
    }
}

fn health_probe(admin: Arc<dyn AdminService>) -> HealthProbe {
    Arc::new(move |path| {
        let (admin, mut request) = (Arc::clone(&admin), Request::default());
        *request.uri_mut() = Uri::from_static(path);
        Box::pin(async move { admin.respond(request).await.status() })
    })
}
