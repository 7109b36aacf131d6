//! Steps that put, read and delete bucket configurations, and that query the configurations with a
//! constant response.

use crate::plan::Feature;

use crate::outcome::Refusal;
use crate::run::Run;
use crate::support::client::Call;
use crate::support::xml::Element;

/// A kind of bucket configuration that the store saves.
struct Kind {
    /// The sub-resource that selects it.
    word: &'static str,
    /// Valid documents, in the form in which they are read back.
    documents: &'static [&'static str],
    put_status: u16,
    /// The document of a new bucket, if any.
    at_first: Option<&'static str>,
    /// The error when the configuration is absent, if it can be deleted.
    absent: Option<Refusal>,
}

const ENFORCED: &str = "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced\
    </ObjectOwnership></Rule></OwnershipControls>";

const NO_NOTIFICATIONS: &str = "<NotificationConfiguration></NotificationConfiguration>";

const ALL_BLOCKED: &str = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
    <IgnorePublicAcls>true</IgnorePublicAcls><BlockPublicPolicy>true</BlockPublicPolicy>\
    <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";

const KINDS: [Kind; 7] = [
    Kind {
        word: "website",
        documents: &[
            "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
             <ErrorDocument><Key>error.html</Key></ErrorDocument></WebsiteConfiguration>",
            "<WebsiteConfiguration><RedirectAllRequestsTo><HostName>example.com</HostName>\
             </RedirectAllRequestsTo></WebsiteConfiguration>",
        ],
        put_status: 200,
        at_first: None,
        absent: Some((404, "NoSuchWebsiteConfiguration")),
    },
    Kind {
        word: "tagging",
        documents: &[
            "<Tagging><TagSet><Tag><Key>team</Key><Value>a b</Value></Tag></TagSet></Tagging>",
            "<Tagging><TagSet><Tag><Key>a</Key><Value></Value></Tag><Tag><Key>b</Key>\
             <Value>1+1</Value></Tag></TagSet></Tagging>",
        ],
        put_status: 204,
        at_first: None,
        absent: Some((404, "NoSuchTagSet")),
    },
    Kind {
        word: "cors",
        documents: &[
            "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod>\
             <AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>",
            "<CORSConfiguration><CORSRule><ID>one</ID>\
             <AllowedMethod>PUT</AllowedMethod>\
             <AllowedOrigin>https://*.example.com</AllowedOrigin></CORSRule></CORSConfiguration>",
        ],
        put_status: 200,
        at_first: None,
        absent: Some((404, "NoSuchCORSConfiguration")),
    },
    Kind {
        word: "encryption",
        documents: &[
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
             <SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>main</KMSMasterKeyID></ApplyServerSideEncryptionByDefault>\
             <BucketKeyEnabled>false</BucketKeyEnabled></Rule></ServerSideEncryptionConfiguration>",
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
             <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>\
             <BucketKeyEnabled>true</BucketKeyEnabled></Rule></ServerSideEncryptionConfiguration>",
            "<ServerSideEncryptionConfiguration><Rule><BucketKeyEnabled>false</BucketKeyEnabled>\
             <BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType>\
             </BlockedEncryptionTypes></Rule></ServerSideEncryptionConfiguration>",
        ],
        put_status: 200,
        at_first: None,
        absent: Some((404, "ServerSideEncryptionConfigurationNotFoundError")),
    },
    Kind {
        word: "ownershipControls",
        documents: &[ENFORCED],
        put_status: 200,
        at_first: Some(ENFORCED),
        absent: Some((404, "OwnershipControlsNotFoundError")),
    },
    Kind {
        word: "publicAccessBlock",
        documents: &[ALL_BLOCKED],
        put_status: 200,
        at_first: Some(ALL_BLOCKED),
        absent: Some((404, "NoSuchPublicAccessBlockConfiguration")),
    },
    Kind {
        word: "notification",
        documents: &[
            "<NotificationConfiguration><QueueConfiguration><Id>few</Id>\
             <Queue>arn:holdfast:sqs::hook:webhook</Queue><Event>s3:ObjectCreated:Put</Event>\
             <Filter><S3Key><FilterRule><Name>prefix</Name><Value>b/</Value></FilterRule></S3Key>\
             </Filter></QueueConfiguration></NotificationConfiguration>",
            NO_NOTIFICATIONS,
        ],
        put_status: 200,
        at_first: Some(NO_NOTIFICATIONS),
        absent: None,
    },
];

/// Bucket sub-resources with a constant response: the status, and the error code or root element.
const FIXED: [(&str, u16, &str); 7] = [
    ("acl", 200, "AccessControlPolicy"),
    ("policy", 404, "NoSuchBucketPolicy"),
    ("policyStatus", 404, "NoSuchBucketPolicy"),
    ("replication", 404, "ReplicationConfigurationNotFoundError"),
    ("logging", 200, "BucketLoggingStatus"),
    ("requestPayment", 200, "RequestPaymentConfiguration"),
    ("accelerate", 200, "AccelerateConfiguration"),
];

impl Run {
    /// Creates a webhook whose target rejects all notifications.
    pub(crate) fn create_webhook(&mut self) {
        let url = format!("http://{}/no-such-bucket", self.server.s3);
        self.admin(
            "POST",
            "webhooks",
            serde_json::json!({"name": "hook", "url": url, "allow_loopback": true}),
        );
    }

    pub(crate) fn configurations(&mut self) {
        let bucket = self.some_bucket();
        match self.random.below(10) {
            0..7 => self.configure(&bucket),
            7 => self.ask_for_access_lists(),
            _ => self.ask_what_is_fixed(&bucket),
        }
    }

    fn configure(&mut self, bucket: &str) {
        let kind = self.random.pick(&KINDS);
        let call = |method| Call::new(method, &format!("/{bucket}")).flag(kind.word);
        let said = match self.random.percent(50) {
            true => {
                let document = *self.random.pick(kind.documents);
                let feature = if document.contains("aws:kms") {
                    Feature::Kms
                } else {
                    Feature::Encryption
                };
                // During an import, the default would apply only to the objects that have not arrived yet.
                if kind.word == "encryption"
                    && (!self.plan.has(feature) || self.buckets[bucket].is_importing())
                {
                    return;
                }
                let call = call("PUT").body(document.as_bytes());
                let call = call.header("x-amz-skip-destination-validation", "true");
                let answer = self.call(&call);
                assert_eq!(answer.status, kind.put_status, "{}", answer.shown());
                Some(document)
            }
            false if kind.absent.is_none() => return,
            false => {
                let answer = self.call(&call("DELETE"));
                assert_eq!(answer.status, 204, "{}", answer.shown());
                None
            }
        };
        let held = &mut self.bucket_mut(bucket).configurations;
        held.insert(kind.word, said);
        self.compare_configurations(bucket);
    }

    /// Compares all configurations of a bucket.
    pub(crate) fn compare_configurations(&mut self, bucket: &str) {
        for kind in &KINDS {
            let call = Call::new("GET", &format!("/{bucket}")).flag(kind.word);
            let answer = self.call(&call);
            let said = self.buckets[bucket].configurations.get(kind.word);
            match (said.copied().unwrap_or(kind.at_first), kind.absent) {
                (Some(document), _) => {
                    assert_eq!(answer.status, 200, "{}", answer.shown());
                    let expected = Element::parse(document.as_bytes());
                    assert_eq!(Element::parse(&answer.body), expected);
                }
                (None, Some(absent)) => self.refused(&answer, absent),
                (None, None) => panic!("{} can't be deleted", kind.word),
            }
        }
    }

    fn ask_what_is_fixed(&mut self, bucket: &str) {
        for (word, status, said) in FIXED {
            if word == "replication" && self.buckets[bucket].link.is_some() {
                continue;
            }
            let call = Call::new("GET", &format!("/{bucket}")).flag(word);
            let answer = self.call(&call);
            assert_eq!(answer.status, status, "{}", answer.shown());
            let root = Element::parse(&answer.body);
            let found = match status {
                200 => root.name.as_str(),
                _ => answer.code(),
            };
            assert_eq!(found, said, "{}", answer.shown());
        }
    }

    /// An ACL can be set only while the bucket has no ownership controls. It stays private here,
    /// and `shared_objects` tests the grants.
    fn ask_for_access_lists(&mut self) {
        let Some((bucket, key, id, _)) = self.some_object() else {
            return;
        };
        let has_acls = self.buckets[&bucket]
            .configurations
            .get("ownershipControls")
            == Some(&None);
        for (method, status) in [("GET", 200), ("PUT", if has_acls { 200 } else { 400 })] {
            let mut call = Call::object(method, &bucket, &key).flag("acl");
            if let Some(id) = &id {
                call = call.query("versionId", id);
            }
            if method == "PUT" {
                call = call.header("x-amz-acl", "private");
            }
            let answer = self.call(&call);
            assert_eq!(answer.status, status, "{}", answer.shown());
        }
    }
}
