//! Certificates of the server: loaded from files, or self-signed until ACME has provided one.

use mailrook_acme::ExternalAccount;
use mailrook_config::{AcmeConfig, Config};
use mailrook_net::{
    CertificateExpiry, CertificatePem, Certificates, SELF_MADE_ISSUER, TlsAcceptor,
    TlsCertificateError, TlsHandshakeLimits,
};
use mailrook_types::Domain;
use rcgen::{CertificateParams, DnType, KeyPair};

/// Name of the certificate that is served until ACME has provided one.
const TEMPORARY: &str = "self-signed";

/// Omits the temporary certificate, whose expiry date is meaningless.
pub fn without_temporary(mut expiries: Vec<CertificateExpiry>) -> Vec<CertificateExpiry> {
    expiries.retain(|expiry| expiry.name != TEMPORARY);
    expiries
}

/// Loads and validates the configured certificates. A server that relies on ACME gets a self-signed
/// certificate until its first order succeeds.
pub fn load(config: &Config) -> Result<Certificates, TlsCertificateError> {
    if config.tls.certificate.is_empty()
        && config.acme.is_some()
        && let Ok(certificate) = self_signed(&config.hostname)
    {
        return Certificates::from_named_pem(TEMPORARY, &certificate);
    }
    Certificates::from_files(&config.certificate_files())
}

/// Reads the credentials for external account binding, if `[acme]` has any.
pub fn external_account(acme: &AcmeConfig) -> Result<Option<ExternalAccount>, String> {
    let (Some(key_id), Some(path)) = (&acme.eab_key_id, &acme.eab_key_file) else {
        return Ok(None);
    };
    let file = path.display();
    // Unlike other secrets, this one may be surrounded by blank lines.
    let key = mailrook_net::load_secret(path)
        .or_else(|_| std::fs::read_to_string(path))
        .map_err(|error| format!("cannot read {file}: {error}"))?;
    let account = ExternalAccount::new(key_id, &key);
    account
        .map(|account| Some(account.with_key_file(path.clone())))
        .ok_or_else(|| format!("{file}: expected the CA's HMAC key in Base64, and nothing else"))
}

fn self_signed(host: &Domain) -> Result<CertificatePem, rcgen::Error> {
    let mut parameters = CertificateParams::new([host.to_string()])?;
    let issuer = format!("{SELF_MADE_ISSUER}{host}");
    (parameters.distinguished_name).push(DnType::CommonName, issuer);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(CertificatePem {
        chain: parameters.self_signed(&key)?.pem().into_bytes(),
        key: key.serialize_pem().into_bytes(),
    })
}

/// Creates the TLS acceptor; `None` without certificates.
pub fn acceptor(config: &Config) -> Result<Option<TlsAcceptor>, TlsCertificateError> {
    if config.tls.certificate.is_empty() && config.acme.is_none() {
        return Ok(None);
    }
    TlsAcceptor::new(load(config)?, TlsHandshakeLimits::default()).map(Some)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_server_that_orders_certificates_begins_with_its_own() {
        let config = |text: &str| Config::parse(text, Path::new("/etc/x.toml")).unwrap();
        let certificates =
            load(&config("hostname = \"m.test\"\n[acme]\naccept_terms = true")).unwrap();
        assert_eq!(certificates.expiries()[0].name, "self-signed");
        assert!(without_temporary(certificates.expiries()).is_empty());
        // Any ordered one is better.
        assert!(!certificates.covers("m.test"));
    }
}
