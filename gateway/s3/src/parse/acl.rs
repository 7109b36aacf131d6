//! Parses ACLs and object ownership in request headers, and the operations on ACLs.

use holdfast_identity::{CannedAcl, ObjectOwnership, Permission};
use http::HeaderName;

use super::{BodyUse, FromRequest, Request};
use crate::error::{ErrorCode, S3Error};
use crate::head::Headers;
use crate::header;
use crate::op::{
    AclRequest, AclUpdate, MAX_GRANTS, ObjectAclInput, OperationKind, PutBucketAclInput,
    PutObjectAclInput, RequestedGrant, RequestedGrantee,
};
use crate::xml::acl::access_control_policy;

impl FromRequest for ObjectAclInput {
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            key: request.key()?,
            version_id: request.version_id()?,
        })
    }
}

impl FromRequest for PutBucketAclInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            update: update(request.headers, request.document)?,
        })
    }
}

impl FromRequest for PutObjectAclInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            object: ObjectAclInput::from_request(request)?,
            update: update(request.headers, request.document)?,
        })
    }
}

/// Parses the new ACL, which must be either in the headers or in the document.
fn update(headers: &Headers, document: &[u8]) -> Result<AclUpdate, S3Error> {
    match (from_headers(headers)?, document.trim_ascii().is_empty()) {
        (Some(acl), true) => Ok(AclUpdate {
            acl,
            owner_id: None,
        }),
        (None, false) => access_control_policy(document),
        (Some(_), false) => Err(S3Error::message(
            ErrorCode::UnexpectedContent,
            "The request has an ACL both in its headers and in its body. Send only one.",
        )),
        (None, true) => Err(S3Error::new(ErrorCode::MissingSecurityHeader)
            .with("MissingHeaderName", header::ACL.as_str())),
    }
}

/// Parses the ACL in `x-amz-acl` or `x-amz-grant-*`. Empty headers count as absent.
pub(super) fn from_headers(headers: &Headers) -> Result<Option<AclRequest>, S3Error> {
    let canned = value(headers, &header::ACL, CannedAcl::parse)?;
    let grants = grants(headers)?;
    match (canned, grants.is_empty()) {
        (canned, true) => Ok(canned.map(AclRequest::Canned)),
        (None, false) => Ok(Some(AclRequest::Grants(grants))),
        (Some(_), false) => Err(S3Error::invalid_request(
            "Specifying both Canned ACLs and Header Grants is not allowed",
        )),
    }
}

/// Parses `x-amz-object-ownership`.
pub(super) fn ownership(headers: &Headers) -> Result<Option<ObjectOwnership>, S3Error> {
    value(headers, &header::OBJECT_OWNERSHIP, ObjectOwnership::parse)
}

/// Rejects an ACL or ownership header that the operation would silently ignore. Values without any
/// effect are accepted, because some clients send them with every request.
pub(super) fn refuse_unused_headers(kind: OperationKind, headers: &Headers) -> Result<(), S3Error> {
    if kind != OperationKind::CreateBucket
        && let Some(ownership) = ownership(headers)?
        && ownership != ObjectOwnership::BucketOwnerEnforced
    {
        let name = header::OBJECT_OWNERSHIP;
        return Err(S3Error::header_not_implemented(
            name.as_str(),
            ownership.as_str(),
        ));
    }
    let takes_an_acl = matches!(
        kind,
        OperationKind::CreateBucket
            | OperationKind::PutObject
            | OperationKind::CopyObject
            | OperationKind::CreateMultipartUpload
            | OperationKind::PutBucketAcl
            | OperationKind::PutObjectAcl
    );
    if takes_an_acl {
        return Ok(());
    }
    let has_grants = headers.has_prefix(GRANT_PREFIX);
    let canned = value(headers, &header::ACL, CannedAcl::parse)?;
    if has_grants || canned.is_some_and(|acl| AclRequest::Canned(acl).grants_to_others()) {
        return Err(S3Error::message(
            ErrorCode::AccessControlListNotSupported,
            format!(
                "{} does not take an ACL. Remove the x-amz-acl and x-amz-grant-* headers.",
                kind.name()
            ),
        ));
    }
    Ok(())
}

fn value<T>(
    headers: &Headers,
    name: &HeaderName,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, S3Error> {
    let text = headers.get(name)?.filter(|text| !text.is_empty());
    text.map(|text| {
        parse(text).ok_or_else(|| S3Error::invalid_argument("Invalid value", name.as_str(), text))
    })
    .transpose()
}

fn grants(headers: &Headers) -> Result<Vec<RequestedGrant>, S3Error> {
    let mut grants = Vec::new();
    for (suffix, text) in headers.with_prefix(GRANT_PREFIX)? {
        let invalid = |message: &'static str| {
            S3Error::invalid_argument(message, &format!("{GRANT_PREFIX}{suffix}"), &text)
        };
        let permission = match suffix.as_str() {
            "read" => Permission::Read,
            "write" => Permission::Write,
            "read-acp" => Permission::ReadAcp,
            "write-acp" => Permission::WriteAcp,
            "full-control" => Permission::FullControl,
            _ => return Err(invalid("The header names no permission of an ACL.")),
        };
        let grantees = grantees(&text).ok_or_else(|| {
            invalid("Argument format not recognized. Expected a list of id=\"...\" or uri=\"...\".")
        })?;
        grants.extend(grantees.into_iter().map(|grantee| RequestedGrant {
            grantee,
            permission,
        }));
        if grants.len() > MAX_GRANTS {
            return Err(invalid("An ACL can have at most 100 grants."));
        }
    }
    Ok(grants)
}

/// Parses the value of a grant header, such as `id="1f2e", uri=http://...`. Returns `None` if it is
/// malformed.
pub fn grantees(text: &str) -> Option<Vec<RequestedGrantee>> {
    let items = text.split(',').filter(|item| !item.trim().is_empty());
    items.map(grantee).collect()
}

fn grantee(item: &str) -> Option<RequestedGrantee> {
    let (kind, name) = item.split_once('=')?;
    let name = name.trim();
    let unquoted = name.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let name = unquoted.unwrap_or(name).to_owned();
    if name.is_empty() || name.contains('"') {
        return None;
    }
    match kind.trim().to_ascii_lowercase().as_str() {
        "id" => Some(RequestedGrantee::Id(name)),
        "uri" => Some(RequestedGrantee::Uri(name)),
        "emailaddress" => Some(RequestedGrantee::EmailAddress(name)),
        _ => None,
    }
}

const GRANT_PREFIX: &str = "x-amz-grant-";

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> Headers {
        let mut map = http::HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, value.parse().unwrap());
        }
        Headers::unchecked(map)
    }

    #[test]
    fn grantees_are_read_with_and_without_quotes() {
        assert_eq!(
            grantees(r#"id="a", URI=http://g/x?y=z ,emailAddress = "b@c","#).unwrap(),
            [
                RequestedGrantee::Id("a".into()),
                RequestedGrantee::Uri("http://g/x?y=z".into()),
                RequestedGrantee::EmailAddress("b@c".into()),
            ]
        );
        for malformed in [
            "a", "id=", "id=\"\"", "id=\"", "id=\"a", "name=a", "id=a, b",
        ] {
            assert_eq!(grantees(malformed), None, "{malformed}");
        }
    }

    #[test]
    fn a_repeated_grant_header_adds_grants() {
        let pairs = [
            ("x-amz-grant-read-acp", "id=a"),
            ("x-amz-grant-read-acp", "id=b"),
        ];
        let grants = ["a", "b"].map(|id| RequestedGrant {
            grantee: RequestedGrantee::Id(id.into()),
            permission: Permission::ReadAcp,
        });
        assert_eq!(
            from_headers(&headers(&pairs)).unwrap(),
            Some(AclRequest::Grants(grants.into()))
        );
    }

    #[test]
    fn an_acl_is_stated_in_exactly_one_way() {
        let code = |pairs: &[(&'static str, &str)], document: &str| {
            let error = update(&headers(pairs), document.as_bytes()).unwrap_err();
            error.code()
        };
        let (canned, grant) = (("x-amz-acl", "private"), ("x-amz-grant-read", "id=a"));
        assert_eq!(code(&[], ""), ErrorCode::MissingSecurityHeader);
        assert_eq!(code(&[canned, grant], ""), ErrorCode::InvalidRequest);
        assert_eq!(code(&[canned], "<a/>"), ErrorCode::UnexpectedContent);
        let too_many = "id=a,".repeat(MAX_GRANTS + 1);
        for invalid in [
            ("x-amz-acl", "secret"),
            ("x-amz-grant-everything", "id=a"),
            ("x-amz-grant-read", too_many.as_str()),
        ] {
            assert_eq!(code(&[invalid], ""), ErrorCode::InvalidArgument);
        }
    }

    #[test]
    fn other_operations_accept_only_acls_without_effect() {
        let check = |name, value| {
            refuse_unused_headers(OperationKind::UploadPart, &headers(&[(name, value)]))
        };
        assert!(check("x-amz-acl", "private").is_ok());
        assert!(check("x-amz-acl", "bucket-owner-full-control").is_ok());
        assert!(check("x-amz-object-ownership", "BucketOwnerEnforced").is_ok());
        assert!(check("x-amz-acl", "public-read").is_err());
        assert!(check("x-amz-grant-read", "id=a").is_err());
        assert!(check("x-amz-object-ownership", "ObjectWriter").is_err());
    }
}
