//! Grants an account a webhook, or one remote bucket of a link, and withdraws such grants. Both
//! need all rights, because a grant decides where an account's keys and objects can go.

use holdfast_admin_api::grants::{GrantChange, GrantView, GrantsView};
use holdfast_metadata::grants::{Grant, GrantKind};
use holdfast_model::bucket_name::is_remote_name;

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::Reply;
use crate::iam::account_limits;

/// Withdraws and adds grants of the webhook or link with this name.
pub(crate) async fn change(
    catalog: &Catalog,
    kind: GrantKind,
    name: &str,
    change: GrantChange,
) -> Reply<GrantsView> {
    let withdrawn = resolve(catalog, kind, &change.withdraw).await?;
    let added = resolve(catalog, kind, &change.add).await?;
    let metadata = &catalog.metadata;
    metadata
        .change_account_grants(kind, name, withdrawn, added)
        .await?;
    tracing::info!(?kind, subject = name, ?change, "changed grants");
    let grants = views(catalog, kind, name).await?;
    Ok(GrantsView { grants })
}

async fn resolve(catalog: &Catalog, kind: GrantKind, given: &[GrantView]) -> Reply<Vec<Grant>> {
    let mut grants = Vec::new();
    for view in given {
        let remote_bucket = match (kind, &view.remote_bucket) {
            (GrantKind::Webhook, None) => String::new(),
            (GrantKind::Link, Some(bucket)) if is_remote_name(bucket) => bucket.clone(),
            (GrantKind::Webhook, Some(_)) => {
                return Err(AdminError::invalid(
                    "the grant of a webhook has no remote bucket: leave it out",
                ));
            }
            (GrantKind::Link, _) => {
                return Err(AdminError::invalid(
                    "the grant of a link needs the name of one remote bucket: 1 to 255 letters, digits, `-`, `.` and `_`",
                ));
            }
        };
        let account = account_limits::find(catalog, &view.account).await?;
        grants.push(Grant {
            account: account.id,
            account_name: account.name,
            remote_bucket,
        });
    }
    Ok(grants)
}

/// Returns the grants of the webhook or link with this name.
pub(crate) async fn views(catalog: &Catalog, kind: GrantKind, name: &str) -> Reply<Vec<GrantView>> {
    let grants = catalog.metadata.account_grants(kind, name).await?;
    let view = |grant: Grant| GrantView {
        account: grant.account_name,
        remote_bucket: Some(grant.remote_bucket).filter(|it| !it.is_empty()),
    };
    Ok(grants.into_iter().map(view).collect())
}
