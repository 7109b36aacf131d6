//! `holdfast admin bucket publish` and `unpublish`. To *publish* a prefix is to let anonymous
//! clients read its objects.

use std::fmt::Write as _;

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::bucket_access::{BucketAccessRequest, BucketAccessView};
use holdfast_admin_api::prefix_warning;

use crate::Admin;

#[derive(Debug, Args)]
pub struct PublishArgs {
    /// The bucket.
    #[arg(value_name = "NAME")]
    name: String,
    /// Only the objects whose keys begin with this text, such as `public/`. It has no wildcards. May be repeated.
    #[arg(long, value_name = "PREFIX", value_parser = prefix)]
    prefix: Vec<String>,
}

impl Admin {
    pub(crate) async fn publish(&self, args: PublishArgs) -> anyhow::Result<()> {
        let mut publish = args.prefix;
        for warning in publish.iter().filter_map(|it| prefix_warning(it)) {
            eprintln!("warning: {warning}");
        }
        if publish.is_empty() {
            publish.push(String::new());
        }
        let change = BucketAccessRequest {
            publish,
            ..BucketAccessRequest::default()
        };
        self.change_access(&args.name, &change).await
    }

    pub(crate) async fn unpublish(&self, args: PublishArgs) -> anyhow::Result<()> {
        let change = BucketAccessRequest {
            unpublish_all: args.prefix.is_empty(),
            unpublish: args.prefix,
            ..BucketAccessRequest::default()
        };
        self.change_access(&args.name, &change).await
    }

    async fn change_access(
        &self,
        bucket: &str,
        change: &BucketAccessRequest,
    ) -> anyhow::Result<()> {
        let request = api::ChangeBucketAccess::new(bucket).with(change);
        self.show(request, |view| describe_access(bucket, view))
            .await
    }
}

/// Refuses an empty prefix, so that an unset shell variable can't publish the whole bucket.
fn prefix(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("the prefix is empty; for the whole bucket, leave --prefix out"),
        _ => Ok(text.to_owned()),
    }
}

fn describe_access(bucket: &str, view: &BucketAccessView) -> String {
    let mut text = String::new();
    for prefix in view.published.iter().filter(|_| !view.blocked) {
        let which = match prefix.as_str() {
            "" => String::new(),
            _ => format!(" whose key begins with {prefix:?}"),
        };
        let _ = writeln!(
            text,
            "Anyone can read every object in bucket {bucket}{which}, also future ones."
        );
    }
    if text.is_empty() {
        let _ = writeln!(text, "Nothing in bucket {bucket} is published.");
    } else {
        text.push_str(
            "Publishing does not let anyone list the bucket, read old versions or write.\n",
        );
    }
    for (applies, warning) in [
        (
            view.blocked,
            "The policy still has published prefixes, but the public access block disables them.",
        ),
        (
            view.may_be_denied,
            "A Deny in its policy can still refuse some or all of these reads. Check with `holdfast admin iam \
             explain --as anonymous`.",
        ),
        (
            view.otherwise_public,
            "Another statement of its policy, or its ACL, also grants access to everyone.",
        ),
        (
            view.public_object_acls,
            "Single objects can also be public by their own ACLs.",
        ),
    ] {
        if applies {
            let _ = writeln!(text, "! {warning}");
        }
    }
    text
}
