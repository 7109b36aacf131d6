//! The settings of the S3 listener that decide how it is addressed and what it accepts.

use std::path::PathBuf;

use anyhow::{anyhow, bail};
use holdfast_identity::ObjectOwnership;
use holdfast_net::HttpUrl;
use holdfast_s3::sigv4::Version2;

use crate::cli::S3Args;
use crate::config::{GatewayConfig, check_distinct, check_domain, path_if_set, public_url};

/// The resolved S3 settings. Flags and environment override the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct S3Settings {
    /// Domains for which `BUCKET.DOMAIN` addresses a bucket through the S3 API, in lower case.
    pub(crate) domains: Vec<String>,
    /// Domains for which `BUCKET.DOMAIN` is a bucket's website, in lower case.
    pub(crate) website_domains: Vec<String>,
    /// The URL at which users reach the S3 API.
    pub(crate) public_url: Option<HttpUrl>,
    /// The URL of this region's load balancer, which the gateway probes.
    pub(crate) probe_url: Option<HttpUrl>,
    pub(crate) minio_compat: bool,
    pub(crate) signature_v2: Version2,
    pub(crate) any_region: bool,
    pub(crate) drop_leading_slashes: bool,
    /// With `minio_compat`, the only origins that buckets without CORS rules allow.
    pub(crate) cors_origins: Vec<String>,
    /// Whether uploads that request no encryption get SSE-S3.
    pub(crate) encrypts_all: bool,
    /// The folder with the secret files of OpenID Connect providers.
    pub(crate) oidc_secrets: Option<PathBuf>,
    /// With `ObjectWriter`, new buckets also have no public access block.
    pub(crate) new_bucket_ownership: ObjectOwnership,
    /// An alternative set of these settings, with `minio_compat` on. It applies while the
    /// cluster-wide `minio_compat`, which `holdfast admin apply` stores, is on. `None` if this
    /// process sets `minio_compat` itself.
    pub(crate) with_shared_compat: Option<Box<S3Settings>>,
}

impl S3Settings {
    pub(crate) fn new(args: S3Args, file: &GatewayConfig) -> anyhow::Result<Self> {
        let local_minio_compat = args.minio_compat.or(file.minio_compat.then_some(true));
        let mut settings = Self::resolve(&args, file, local_minio_compat.unwrap_or(false))?;
        if local_minio_compat.is_none() {
            settings.with_shared_compat = Some(Box::new(Self::resolve(&args, file, true)?));
        }
        Ok(settings)
    }

    fn resolve(args: &S3Args, file: &GatewayConfig, minio_compat: bool) -> anyhow::Result<Self> {
        let url = args
            .public_url
            .as_ref()
            .filter(|it| !it.is_empty())
            .unwrap_or(&file.public_url);
        let settings = Self {
            minio_compat,
            with_shared_compat: None,
            public_url: public_url(url).map_err(|reason| anyhow!("the public URL {reason}"))?,
            probe_url: public_url(&file.probe_url)
                .map_err(|reason| anyhow!("gateway.probe_url {reason}"))?,
            domains: domains(&args.domain, &file.domains)?,
            website_domains: domains(&args.website_domain, &file.website_domains)?,
            signature_v2: match args.signature_v2.or(file.signature_v2) {
                Some(false) => Version2::Refused,
                None if !minio_compat => Version2::DownloadsAndForms,
                Some(true) | None => Version2::Accepted,
            },
            any_region: args.any_region.or(file.any_region).unwrap_or(minio_compat),
            drop_leading_slashes: args
                .drop_leading_slashes
                .or(file.drop_leading_slashes)
                .unwrap_or(minio_compat),
            cors_origins: Vec::new(),
            encrypts_all: false,
            oidc_secrets: path_if_set(&file.oidc_secrets),
            new_bucket_ownership: if args.new_bucket_acls.unwrap_or(file.new_bucket_acls) {
                ObjectOwnership::ObjectWriter
            } else {
                ObjectOwnership::BucketOwnerEnforced
            },
        };
        if let Err(reason) = check_distinct(&settings.domains, &settings.website_domains) {
            bail!(reason);
        }
        Ok(settings)
    }

    /// The checks that `minio_compat` relaxes, for the banner and the log. Empty if it is off.
    pub(crate) fn relaxed_for_minio(&self) -> Vec<String> {
        let lines = [
            (
                self.signature_v2 == Version2::Accepted,
                "Signature Version 2 is accepted.",
            ),
            (self.any_region, "Requests may name any region."),
            (self.drop_leading_slashes, "The key /a is read as a."),
            (
                self.cors_origins.is_empty(),
                "Buckets without CORS rules allow every origin.",
            ),
            (true, "New buckets have no public access block."),
            (true, "Where ACLs are off, an upload's ACL is ignored."),
            (true, "Uploads need no digest, even with object lock."),
            (true, "AssumeRole needs no role."),
            (
                true,
                "Tags of uploads and the list of one's buckets need no Allow.",
            ),
            (self.encrypts_all, "All uploads are encrypted."),
        ];
        let applied = lines
            .into_iter()
            .filter(|(is_on, _)| *is_on && self.minio_compat);
        applied.map(|(_, line)| line.to_owned()).collect()
    }
}

fn domains(flags: &[String], file: &[String]) -> anyhow::Result<Vec<String>> {
    let domains = if flags.is_empty() { file } else { flags };
    for domain in domains {
        check_domain(domain).map_err(anyhow::Error::msg)?;
    }
    Ok(domains
        .iter()
        .map(|domain| domain.to_ascii_lowercase())
        .collect())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::config::Config;

    fn settings(flags: &str, file: &str) -> anyhow::Result<S3Settings> {
        let line = format!("holdfast serve {flags}");
        let Command::Serve(args) = Cli::try_parse_from(line.split_whitespace())?.command else {
            panic!("not serve");
        };
        S3Settings::new(args.s3, &Config::parse(file)?.0.gateway)
    }

    const FILE: &str = "[gateway]\nwebsite_domains = [\"WEB.example\"]\nsignature_v2 = true\nany_region = true\nnew_bucket_acls = true";

    #[test]
    fn the_defaults_are_the_safe_ones() {
        let settings = settings("", "").unwrap();
        assert!(settings.website_domains.is_empty() && !settings.any_region);
        assert_eq!(settings.signature_v2, Version2::DownloadsAndForms);
        assert_eq!(
            settings.new_bucket_ownership,
            ObjectOwnership::BucketOwnerEnforced
        );
    }

    #[test]
    fn flags_win_over_the_file_in_both_directions() {
        let by_file = settings("", FILE).unwrap();
        assert_eq!(by_file.website_domains, ["web.example"]);
        assert!(by_file.any_region);
        assert_eq!(by_file.signature_v2, Version2::Accepted);
        assert_eq!(by_file.new_bucket_ownership, ObjectOwnership::ObjectWriter);
        let flags = "--signature-v2 --any-region --new-bucket-acls --website-domain web.example";
        assert_eq!(settings(flags, "").unwrap(), by_file);

        let off = settings("--signature-v2=false --new-bucket-acls=false", FILE).unwrap();
        assert_eq!(off.signature_v2, Version2::Refused);
        assert_eq!(
            off.new_bucket_ownership,
            ObjectOwnership::BucketOwnerEnforced
        );
    }

    #[test]
    fn single_settings_override_minio_compat() {
        let found = settings(
            "--minio-compat --any-region=false",
            "gateway.signature_v2 = false",
        )
        .unwrap();
        assert!(found.drop_leading_slashes && !found.any_region);
        assert_eq!(found.signature_v2, Version2::Refused);
    }

    #[test]
    fn a_domain_serves_either_s3_or_websites() {
        let error = settings("--domain web.example", FILE).unwrap_err();
        assert!(error.to_string().contains("both an S3 domain"), "{error}");
        assert!(Config::parse(&format!("{FILE}\ndomains = [\"web.example\"]")).is_err());
    }
}
