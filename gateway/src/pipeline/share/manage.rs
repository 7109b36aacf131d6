//! The signed requests to `/_share`, with which a member of any account creates, lists and revokes
//! their own links.
//!
//! They need no permission of their own. Like a presigned URL, a link can do only what its maker can.

use holdfast_identity::Principal;
use holdfast_metadata::identity::Caller;
use holdfast_metadata::identity::console::shares::MAX_SHARES_PER_OWNER;
use holdfast_model::share::{MAX_SHARE_DAYS, SHARE_SEGMENT, Share, ShareKind, ShareLink};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::head::Headers;
use holdfast_s3::name::BucketName;
use holdfast_s3::query::Query;
use holdfast_s3::response;
use holdfast_s3::route::Route;
use http::header::IF_NONE_MATCH;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};

use super::{Reply, id_of, number, operation_head};
use crate::access::{self, Facts};
use crate::audit::Trail;
use crate::ops::metadata_failure;
use crate::pipeline::Pipeline;
use crate::usage::RequestUsage;

impl Pipeline {
    pub(super) async fn manage_shares(&self, head: &Parts, request_id: &str) -> Reply {
        let mut usage = RequestUsage::default();
        let sender = self.sender(head, &self.addressing, None, &mut usage);
        let sender = sender.await?;
        // Version 2 would leave the parameters unsigned.
        let (Some(caller), Some(_)) = (&sender.context.caller, &sender.payload.signing) else {
            return Err(S3Error::invalid_request(
                "Sign requests for share links with Signature Version 4.",
            ));
        };
        Trail::of(head).identity(&caller.identity);
        self.admit(&sender.principal, None, false)?;
        let query = Query::parse(head.uri.query().unwrap_or_default())?;
        let result = match head.method.as_str() {
            "POST" => self.create_share(head, request_id, caller, &query).await,
            "DELETE" => self.revoke_share(head, caller, &query).await,
            "GET" => {
                let (metadata, after) = (self.share_metadata()?, query.get("after")?);
                let page = metadata.share_links(&caller.identity, after).await;
                page.map(|it| response::json(&it)).map_err(metadata_failure)
            }
            _ => Err(S3Error::new(ErrorCode::MethodNotAllowed)),
        };
        usage.count_result(&result);
        result
    }

    async fn create_share(
        &self,
        head: &Parts,
        request_id: &str,
        caller: &Caller,
        query: &Query,
    ) -> Reply {
        let (metadata, trail) = (self.share_metadata()?, Trail::of(head));
        let token = hex::encode(rand::random::<[u8; 20]>());
        let mut link = new_link(&token, caller, query, metadata.now_ms())?;
        trail.target(Some(&link.share.bucket), Some(&link.share.key), None);
        self.authorize_share(head, request_id, caller, &mut link)
            .await?;
        if !metadata.is_upgraded().await.map_err(metadata_failure)? {
            return Err(S3Error::invalid_request(
                "A process of the previous release may still run, and would log the link's token. Finish the upgrade first.",
            ));
        }
        let owner = metadata.share_owner(&caller.identity).await;
        let owner = owner.map_err(metadata_failure)?;
        let is_added = metadata.add_share_link(&owner, &link).await;
        if !is_added.map_err(metadata_failure)? {
            return Err(S3Error::invalid_request(format!(
                "You have {MAX_SHARES_PER_OWNER} share links. Revoke some first."
            )));
        }
        // Disabling a key deletes its links. If that happened since the signature was checked, this
        // link was missed, and would return with the key.
        let maker = self.load(link.share.access_key.as_deref(), None).await?;
        if maker.caller.is_none() {
            let revoked = metadata.revoke_share_link(&owner, &link.id).await;
            revoked.map_err(metadata_failure)?;
            return Err(S3Error::new(ErrorCode::InvalidAccessKeyId));
        }
        trail.detail(format!("share link {}", link.id));
        let origin = self.public_url.as_deref().unwrap_or_default();
        link.url = Some(format!("{origin}/{SHARE_SEGMENT}/{token}/"));
        Ok(response::json(&link))
    }

    /// Ties a link to its bucket, and refuses it if it could not work today. Each use is authorized
    /// again.
    async fn authorize_share(
        &self,
        outer: &Parts,
        request_id: &str,
        caller: &Caller,
        link: &mut ShareLink,
    ) -> Reply<()> {
        let bucket = BucketName::parse(&link.share.bucket)?;
        let context = self.load(None, Some(&bucket)).await?;
        link.share.bucket_id = context.bucket.as_ref().map(|it| it.bucket.id);
        let link = &*link;
        let share = &link.share;
        let any_key = format!("{}*", share.key);
        let listing = [
            ("list-type", "2"),
            ("delimiter", "/"),
            ("prefix", share.key.as_str()),
        ];
        let head_of = |method: Method, key: &str, query: &[(&str, &str)]| {
            operation_head(outer, link, share.created_ms, (method, key, query))
        };
        let heads = if share.kind == ShareKind::Upload {
            let mut put = head_of(Method::PUT, &any_key, &[])?;
            put.headers
                .insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
            vec![put]
        } else {
            vec![
                head_of(Method::GET, "", &listing)?,
                head_of(Method::GET, &any_key, &[])?,
            ]
        };
        for head in &heads {
            let route = Route::of(head, &self.addressing)?;
            let headers = Headers::of_unchecked(head, &route.query)?;
            let facts = Facts::of(route.kind, head, headers, route.query.clone());
            let principal = Principal::Signed(caller.identity.clone());
            let request = self.request(head, request_id, principal, &context, facts);
            access::authorize(&request, &route.target)?;
        }
        Ok(())
    }

    async fn revoke_share(&self, head: &Parts, caller: &Caller, query: &Query) -> Reply {
        let (metadata, id) = (self.share_metadata()?, query.get("id")?.unwrap_or_default());
        let owner = metadata.share_owner(&caller.identity).await;
        let owner = owner.map_err(metadata_failure)?;
        let is_revoked = metadata.revoke_share_link(&owner, id).await;
        if !is_revoked.map_err(metadata_failure)? {
            return Err(S3Error::message(
                ErrorCode::NoSuchKey,
                "You have no link with this id. `holdfast share list` shows yours.",
            ));
        }
        Trail::of(head).detail(format!("share link {id}"));
        Ok(response::bare(StatusCode::NO_CONTENT))
    }
}

/// Builds the link that the parameters describe. It expires no later than its maker's key.
fn new_link(token: &str, caller: &Caller, query: &Query, now_ms: u64) -> Reply<ShareLink> {
    let folder = query.get("folder")?.unwrap_or_default();
    if !folder.is_empty() && !folder.ends_with('/') {
        return Err(S3Error::invalid_argument(
            "A link covers a folder. End its name with a slash.",
            "folder",
            folder,
        ));
    }
    let seconds = number(query, "seconds")?;
    if !(1..=MAX_SHARE_DAYS * 86_400).contains(&seconds) {
        return Err(S3Error::invalid_request(format!(
            "A link lasts from a second to {MAX_SHARE_DAYS} days."
        )));
    }
    let (kind, max_bytes) = match query.has("upload-bytes") {
        true => (ShareKind::Upload, number(query, "upload-bytes")?),
        false => (ShareKind::Folder, 0),
    };
    if kind == ShareKind::Upload && max_bytes == 0 {
        return Err(S3Error::invalid_request(
            "An upload link needs a size limit above 0.",
        ));
    }
    Ok(ShareLink {
        id: id_of(token),
        share: Share {
            kind,
            bucket: query.get("bucket")?.unwrap_or_default().to_owned(),
            key: folder.to_owned(),
            created_ms: now_ms,
            access_key: Some(caller.identity.access_key_id.clone()),
            max_bytes,
            ..Share::default()
        },
        expires_ms: (now_ms + seconds * 1000).min(caller.expires_ms.unwrap_or(u64::MAX)),
        url: None,
    })
}
