//! Tests the Query API with requests like those that SDKs send.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4;
use bytes::Bytes;
use holdfast_iam::{Iam, ROOT_KEY_DESCRIPTION};
use holdfast_metadata::model::{AccessKey, NamedRateLimit, RateLimit, RateLimited};
use holdfast_metadata::{Metadata, MetadataConfig};
use holdfast_net::server::BodyError;
use holdfast_types::{Clock, ManualClock, Region};
use http::Request;
use http::request::Parts;
use http_body_util::{BodyExt, Full};
use tempfile::TempDir;
use tokio::time::Instant;

use super::{IamApi, MAX_BODY_BYTES, is_iam_request};
use crate::credentials::MetadataCredentials;
use crate::rate::RateLimits;

/// 2026-01-01T00:00:00Z.
const NOW_MS: u64 = 1_767_225_600_000;
const ROOT: (&str, &str) = ("ROOTKEY", "root-secret-key");

struct Store {
    iam: Iam,
    metadata: Metadata,
    _folder: TempDir,
}

impl Store {
    async fn open() -> Self {
        let folder = TempDir::new().unwrap();
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::new(NOW_MS));
        let config =
            MetadataConfig::new(format!("sqlite:{}", folder.path().join("m.db").display()));
        let region = Region::parse("us-east-1").unwrap();
        let metadata = Metadata::open(&config, region, Arc::clone(&clock))
            .await
            .unwrap();
        let root = AccessKey::root(
            ROOT.0.to_owned(),
            ROOT.1.to_owned(),
            ROOT_KEY_DESCRIPTION.to_owned(),
            5,
        );
        metadata.create_key(root).await.unwrap();
        Self {
            iam: Iam::new(metadata.clone(), clock),
            metadata,
            _folder: folder,
        }
    }
}

fn api(store: &Store, limits: RateLimits) -> IamApi {
    IamApi::new(
        store.iam.clone(),
        Arc::new(MetadataCredentials::new(store.metadata.clone())),
        limits,
    )
}

fn signed(key: (&str, &str), service: &str, body: &str) -> Parts {
    let identity = Credentials::new(key.0, key.1, None, None, "test").into();
    let parameters = v4::SigningParams::builder()
        .identity(&identity)
        .region("aws-global")
        .name(service)
        .time(UNIX_EPOCH + Duration::from_millis(NOW_MS))
        .settings(SigningSettings::default())
        .build()
        .unwrap()
        .into();
    let headers = [("host", "localhost")].into_iter();
    let signable = SignableRequest::new(
        "POST",
        "http://localhost/",
        headers,
        SignableBody::Bytes(body.as_bytes()),
    );
    let (instructions, _) = sign(signable.unwrap(), &parameters).unwrap().into_parts();
    let mut request = Request::post("/").header("host", "localhost");
    for (name, value) in instructions.headers() {
        request = request.header(name, value);
    }
    request.body(()).unwrap().into_parts().0
}

async fn send(api: &IamApi, head: Parts, body: &str) -> (u16, String) {
    let body =
        Full::new(Bytes::from(body.to_owned())).map_err(|never| -> BodyError { match never {} });
    let response = api.serve(&head, body, "ID").await;
    let status = response.status().as_u16();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(bytes.to_vec()).unwrap())
}

async fn call(api: &IamApi, key: (&str, &str), body: &str) -> (u16, String) {
    send(api, signed(key, "iam", body), body).await
}

fn text_of<'a>(xml: &'a str, element: &str) -> &'a str {
    let (_, rest) = xml.split_once(&format!("<{element}>")).expect(xml);
    rest.split_once('<').unwrap().0
}

#[tokio::test]
async fn calls_respond_as_aws_does() {
    let store = Store::open().await;
    let api = api(&store, RateLimits::default());
    // {"Statement": {"Effect":"Allow","Action":"s3:*","Resource":"*"}}
    let document = "%7B%22Statement%22%3A%20%7B%22Effect%22%3A%22Allow%22%2C%22Action%22%3A%22s3%3A%2A%22%2C\
                    %22Resource%22%3A%22%2A%22%7D%7D";
    let arn = "arn:aws:iam::100000000001:policy/p";
    let steps: &[(&str, u16, &str)] = &[
        (
            "CreateUser&UserName=ann&Path=/a/&Tags.member.1.Key=k&Tags.member.1.Value=v",
            200,
            ":user/a/ann</Arn>",
        ),
        (
            "CreateUser&UserName=bob",
            200,
            "<CreateUserResponse xmlns=\"https://iam.amazonaws.com/doc/2010-05-08/\">",
        ),
        (
            "CreateUser&UserName=bob",
            409,
            "<Code>EntityAlreadyExists</Code>",
        ),
        (
            "CreateUser&UserName=c&PermissionsBoundary=x",
            400,
            "boundaries are not supported",
        ),
        (
            "GetUser&UserName=ann",
            200,
            "<Tags><member><Key>k</Key><Value>v</Value></member></Tags>",
        ),
        ("GetUser", 200, "<Arn>arn:aws:iam::100000000001:root</Arn>"),
        (
            "ListUsers&MaxItems=1",
            200,
            "<IsTruncated>true</IsTruncated><Marker>ann</Marker>",
        ),
        (
            "ListUsers&MaxItems=1&Marker=ann",
            200,
            "<UserName>bob</UserName>",
        ),
        (
            "ListUsers&PathPrefix=/b/",
            200,
            "<Users></Users><IsTruncated>false</IsTruncated>",
        ),
        ("ListUsers&MaxItems=0", 400, "<Code>ValidationError</Code>"),
        (
            &format!("PutUserPolicy&UserName=ann&PolicyName=i&PolicyDocument={document}"),
            200,
            "\"><ResponseMetadata>",
        ),
        ("GetUserPolicy&UserName=ann&PolicyName=i", 200, document),
        (
            "ListUserPolicies&UserName=ann",
            200,
            "<PolicyNames><member>i</member></PolicyNames>",
        ),
        (
            &format!("CreatePolicy&PolicyName=p&PolicyDocument={document}"),
            200,
            arn,
        ),
        (
            &format!("GetPolicyVersion&PolicyArn={arn}&VersionId=v1"),
            200,
            document,
        ),
        ("CreateGroup&GroupName=g", 200, ":group/g</Arn>"),
        (
            &format!("AttachGroupPolicy&GroupName=g&PolicyArn={arn}"),
            200,
            "<RequestId>ID</RequestId>",
        ),
        (
            &format!("AttachUserPolicy&UserName=bob&PolicyArn={arn}"),
            200,
            "<RequestId>ID</RequestId>",
        ),
        (
            &format!("GetPolicy&PolicyArn={arn}"),
            200,
            "<AttachmentCount>2</AttachmentCount>",
        ),
        (
            &format!("ListEntitiesForPolicy&PolicyArn={arn}&MaxItems=1"),
            200,
            "<Marker>group:g</Marker>",
        ),
        (
            &format!("ListEntitiesForPolicy&PolicyArn={arn}&Marker=group:g"),
            200,
            "<PolicyGroups></PolicyGroups><PolicyUsers><member><UserName>bob",
        ),
        (
            "ListAttachedUserPolicies&UserName=bob",
            200,
            "<PolicyName>p</PolicyName>",
        ),
        (
            "ListMFADevices&UserName=ann",
            200,
            "<MFADevices></MFADevices>",
        ),
        (
            "ListSSHPublicKeys&UserName=nobody",
            404,
            "<Code>NoSuchEntity</Code>",
        ),
        (
            "DeleteLoginProfile&UserName=ann",
            404,
            "<Code>NoSuchEntity</Code>",
        ),
        (
            "CreateSAMLProvider&Name=r",
            400,
            "lists the supported calls",
        ),
        ("%3Cb%3E", 400, "<Code>InvalidAction</Code>"),
    ];
    for (request, status, part) in steps {
        let response = call(&api, ROOT, &format!("Version=2010-05-08&Action={request}")).await;
        assert!(
            response.0 == *status && response.1.contains(part),
            "{request}: {response:?}"
        );
    }

    let (_, created) = call(
        &api,
        ROOT,
        "Action=CreateAccessKey&UserName=ann&DurationSeconds=60",
    )
    .await;
    assert_eq!(text_of(&created, "Expiration"), "2026-01-01T00:01:00.000Z");
    let ann = (
        text_of(&created, "AccessKeyId"),
        text_of(&created, "SecretAccessKey"),
    );
    let (_, listed) = call(&api, ROOT, "Action=ListAccessKeys&UserName=ann").await;
    assert!(listed.contains(ann.0) && !listed.contains(ann.1));
    let who = "Action=GetCallerIdentity&Version=2011-06-15";
    let (_, identity) = send(&api, signed(ann, "sts", who), who).await;
    assert_eq!(
        text_of(&identity, "Arn"),
        "arn:aws:iam::100000000001:user/a/ann"
    );
    assert_eq!(
        text_of(&call(&api, ann, "Action=ListUsers").await.1, "Code"),
        "AccessDenied"
    );
    let deactivate = format!(
        "Action=UpdateAccessKey&UserName=ann&AccessKeyId={}&Status=Inactive",
        ann.0
    );
    assert_eq!(call(&api, ROOT, &deactivate).await.0, 200);
    assert_eq!(
        text_of(&call(&api, ann, "Action=ListUsers").await.1, "Code"),
        "InvalidClientTokenId"
    );
}

#[tokio::test]
async fn changed_oversized_and_excess_requests_are_refused() {
    let store = Store::open().await;
    let limits = RateLimits::default();
    let api = api(&store, limits.clone());
    let list = "Action=ListUsers";
    assert!(
        is_iam_request(&signed(ROOT, "sts", list)) && !is_iam_request(&signed(ROOT, "s3", list))
    );
    let (_, changed) = send(&api, signed(ROOT, "iam", list), "Action=ListGroups").await;
    assert_eq!(text_of(&changed, "Code"), "SignatureDoesNotMatch");
    assert_eq!(
        call(&api, ROOT, &"a".repeat(MAX_BODY_BYTES + 1)).await.0,
        413
    );

    let limit = RateLimit {
        requests_per_second: None,
        bytes_per_second: Some(1),
    };
    limits.set_all(
        vec![NamedRateLimit {
            of: RateLimited::Key,
            name: ROOT.0.to_owned(),
            limit,
        }],
        Instant::now(),
    );
    assert_eq!(call(&api, ROOT, list).await.0, 200);
    assert_eq!(
        text_of(&call(&api, ROOT, list).await.1, "Code"),
        "Throttling"
    );
}
