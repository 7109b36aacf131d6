//! Applies the settings of roles and OpenID Connect providers from admin requests.

use holdfast_admin_api::iam::roles::RoleSettings;
use holdfast_iam::{IamError, RoleUpdate, Session};
use holdfast_metadata::identity::OidcSettings;

use crate::http::route::Reply;

pub(super) fn role_update(settings: &RoleSettings) -> RoleUpdate<'_> {
    RoleUpdate {
        trust: settings.trust.as_deref(),
        description: settings.description.as_deref(),
        max_session_seconds: settings.max_session_seconds,
    }
}

/// Creates the provider of an issuer, or replaces its settings. Returns a warning if the provider
/// then fails its test.
pub(super) async fn put_provider(iam: &Session, settings: &OidcSettings) -> Reply<Option<String>> {
    match iam.create_provider(settings, |_| Ok(())).await {
        Err(IamError::EntityAlreadyExists(_)) => {}
        created => return Ok(iam.test_provider(&created?).await),
    }
    let replaced = iam.update_provider(
        "iam:UpdateOpenIDConnectProvider",
        &settings.issuer,
        |provider| {
            provider.settings.clone_from(settings);
            Ok(())
        },
    );
    Ok(iam.test_provider(&replaced.await?).await)
}
