//! Self-issued HTTPS certificates, for a cluster that has none from another authority.
//!
//! They have their own root authority, separate from the one for certificates between the cluster's
//! processes. That other root can then be replaced without changing any client. The HTTPS root
//! delegates to an *issuer*, an intermediate authority whose key is on the machines so that they
//! can renew their certificates. Browsers trust a root for every site, so the issuer is limited to
//! the cluster's own DNS names.

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyPair, KeyUsagePurpose, NameConstraints, SanType,
};
use time::Duration;
use zeroize::Zeroizing;

use super::{
    ALGORITHM, Authority, AuthorityError, Issued, ROOT, authority_params, lifetime_or, params,
};

impl Authority {
    /// Creates a root for HTTPS: its certificate and its key, for [`Self::open`].
    ///
    /// # Errors
    /// If `cluster` is not valid in a certificate.
    pub fn create_for_https(cluster: &str) -> Result<Zeroizing<String>, AuthorityError> {
        Self::self_signed(&authority_params(cluster, ROOT, ROOT_LIFETIME)?)
    }

    /// Creates an issuer for `domains`, their subdomains and any IP address. Its certificate lists `domains` as its names.
    ///
    /// # Errors
    /// If this root has expired, or a domain is invalid.
    pub fn create_https_issuer(
        &self,
        domains: &[String],
    ) -> Result<Zeroizing<String>, AuthorityError> {
        assert!(!domains.is_empty(), "no constraint would permit all names");
        let key = KeyPair::generate_for(ALGORITHM)?;
        let mut params = authority_params(&self.certificate.cluster, "issuer", ROOT_LIFETIME)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.subject_alt_names.extend(alternative_names(domains)?);
        let permitted = domains.iter().cloned().map(GeneralSubtree::DnsName);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: permitted.collect(),
            excluded_subtrees: Vec::new(),
        });
        let key_pem = Zeroizing::new(key.serialize_pem());
        Ok(Zeroizing::new(self.sign(params, &key)? + &key_pem))
    }

    /// Issues a server's certificate for these DNS names and IP addresses.
    ///
    /// # Errors
    /// If this issuer has expired, or a host is invalid.
    pub fn issue_for_https(&self, hosts: &[String]) -> Result<Issued, AuthorityError> {
        let key = KeyPair::generate_for(ALGORITHM)?;
        let lifetime = lifetime_or("HOLDFAST_TEST_HTTPS_SECONDS", SERVER_LIFETIME);
        let mut params = params(&self.certificate.cluster, None, lifetime)?;
        params.subject_alt_names = alternative_names(hosts)?;
        params.distinguished_name = DistinguishedName::new();
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, "Holdfast server");
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        Ok(Issued {
            certificate: self.sign(params, &key)?,
            key: Zeroizing::new(key.serialize_pem()),
        })
    }
}

fn alternative_names(hosts: &[String]) -> Result<Vec<SanType>, rcgen::Error> {
    Ok(CertificateParams::new(hosts)?.subject_alt_names)
}

/// Replacing the root means installing it on every client, so it is made to outlive the machines.
const ROOT_LIFETIME: Duration = Duration::days(30 * 365);
const SERVER_LIFETIME: Duration = Duration::days(90);
