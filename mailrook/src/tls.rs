//! Certificates: loaded from files, or self-signed, for `mailrook dev` and until a server has one
//! that others trust.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use mailrook_acme::ExternalAccount;
use mailrook_config::{AcmeConfig, Config};
use mailrook_net::{
    CertificatePem, Certificates, SELF_MADE_ISSUER, TlsAcceptor, TlsCertificateError,
    TlsHandshakeLimits,
};
use mailrook_types::Domain;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};

use crate::privileges::UnixIdentity;

/// Loads and checks the configured certificates. A server that only orders some gets a self-signed one, for as long as
/// it has no other.
pub fn load(config: &Config) -> Result<Certificates, TlsCertificateError> {
    if config.tls.certificate.is_empty()
        && config.acme.is_some()
        && let Ok(certificate) = self_signed(&config.hostname)
    {
        return Certificates::from_named_pem("self-signed", &certificate);
    }
    Certificates::from_files(&config.certificate_files())
}

/// Reads the credentials for external account binding, if `[acme]` has any.
pub fn external_account(acme: &AcmeConfig) -> Result<Option<ExternalAccount>, String> {
    let (Some(key_id), Some(path)) = (&acme.eab_key_id, &acme.eab_key_file) else {
        return Ok(None);
    };
    let file = path.display();
    let key = fs::read_to_string(path).map_err(|error| format!("cannot read {file}: {error}"))?;
    let account = ExternalAccount::new(key_id, &key);
    account
        .map(Some)
        .ok_or_else(|| format!("{file}: expected the CA's HMAC key in Base64, and nothing else"))
}

fn self_signed(host: &Domain) -> Result<CertificatePem, rcgen::Error> {
    let mut parameters = CertificateParams::new([host.to_string()])?;
    let issuer = format!("{SELF_MADE_ISSUER}{host}");
    (parameters.distinguished_name).push(DnType::CommonName, issuer);
    let key = KeyPair::generate()?;
    Ok(CertificatePem {
        chain: parameters.self_signed(&key)?.pem().into_bytes(),
        key: key.serialize_pem().into_bytes(),
    })
}

/// Makes the TLS acceptor; `None` without certificates.
pub fn acceptor(config: &Config) -> Result<Option<TlsAcceptor>, TlsCertificateError> {
    if config.tls.certificate.is_empty() && config.acme.is_none() {
        return Ok(None);
    }
    TlsAcceptor::new(load(config)?, TlsHandshakeLimits::default()).map(Some)
}

/// Files of a self-signed certificate and its authority.
#[derive(Clone, Debug)]
pub struct SelfSignedCertificateFiles {
    /// Certificate of the authority, which clients must trust.
    pub ca: PathBuf,
    /// Certificate chain of the server.
    pub chain: PathBuf,
    /// Private key of the server.
    pub key: PathBuf,
}

/// Subject and lifetime of a self-signed certificate.
#[derive(Clone, Copy, Debug)]
pub struct CertificateSubject<'a> {
    /// Name of the authority.
    pub authority: &'a str,
    /// Names of the server, the main one first.
    pub names: &'a [&'a str],
    /// Addresses of the server, beside those of loopback.
    pub addresses: &'a [IpAddr],
    /// Lifetime; without one, the certificate practically never expires.
    pub lifetime: Option<Duration>,
    /// User who may read the key; by default this process's.
    pub owner: Option<&'a UnixIdentity>,
}

impl<'a> CertificateSubject<'a> {
    /// Subject of a throwaway server's certificate.
    pub fn throwaway(names: &'a [&'a str]) -> CertificateSubject<'a> {
        CertificateSubject {
            authority: "Mailrook throwaway authority",
            names,
            addresses: &[],
            lifetime: None,
            owner: None,
        }
    }
}

/// Start of validity before the time of making, for clients whose clocks are slow.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(86_400);

impl SelfSignedCertificateFiles {
    /// Paths of the files in `folder`, which may not exist yet.
    pub fn at(folder: &Path) -> SelfSignedCertificateFiles {
        SelfSignedCertificateFiles {
            ca: folder.join("ca.pem"),
            chain: folder.join("server.pem"),
            key: folder.join("server.key"),
        }
    }

    /// Returns the files in `folder`, made if they do not exist. The authority's key is not stored:
    /// a client that trusts the authority trusts this one server only.
    pub fn obtain(
        folder: &Path,
        subject: &CertificateSubject<'_>,
    ) -> io::Result<SelfSignedCertificateFiles> {
        let files = SelfSignedCertificateFiles::at(folder);
        // The key is written last, so that an interrupted start is repeated.
        if !files.key.exists() {
            make(&files, subject).map_err(|error| io::Error::other(error.to_string()))?;
        }
        Ok(files)
    }
}

fn make(
    files: &SelfSignedCertificateFiles,
    subject: &CertificateSubject<'_>,
) -> Result<(), Box<dyn std::error::Error>> {
    let name = |common: &str| {
        let mut name = DistinguishedName::new();
        name.push(DnType::CommonName, common);
        name
    };
    let (not_before, not_after) = match subject.lifetime {
        None => (
            rcgen::date_time_ymd(2020, 1, 1),
            rcgen::date_time_ymd(2049, 12, 31),
        ),
        Some(lifetime) => {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
            let now = rcgen::date_time_ymd(1970, 1, 1) + now;
            (now - CLOCK_TOLERANCE, now + lifetime)
        }
    };
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.distinguished_name = name(subject.authority);
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    (authority.not_before, authority.not_after) = (not_before, not_after);
    let authority_key = KeyPair::generate()?;
    let authority_certificate = authority.self_signed(&authority_key)?;

    let names: Vec<String> = subject
        .names
        .iter()
        .map(|name| (*name).to_owned())
        .collect();
    let mut server = CertificateParams::new(names)?;
    let loopback = [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
    ];
    let addresses = loopback.iter().chain(subject.addresses).copied();
    server
        .subject_alt_names
        .extend(addresses.map(SanType::IpAddress));
    server.distinguished_name = name(subject.names.first().copied().unwrap_or("localhost"));
    server.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    server.use_authority_key_identifier_extension = true;
    (server.not_before, server.not_after) = (not_before, not_after);
    let server_key = KeyPair::generate()?;
    let issuer = Issuer::new(authority, authority_key);
    let server_certificate = server.signed_by(&server_key, &issuer)?;

    for (path, pem) in [
        (&files.ca, authority_certificate.pem()),
        (&files.chain, server_certificate.pem()),
    ] {
        let mut file = fs::File::create(path)?;
        io::Write::write_all(&mut file, pem.as_bytes())?;
        // The key implies the other files, also after a power failure.
        file.sync_all()?;
    }
    let key = server_key.serialize_pem();
    write_secret(&files.key, key.as_bytes(), subject.owner)?;
    Ok(())
}

/// Writes a file, whole or not at all, that only its owner can read: by default this process's
/// user.
pub fn write_secret(path: &Path, content: &[u8], owner: Option<&UnixIdentity>) -> io::Result<()> {
    let new = path.with_extension("new");
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)?;
    io::Write::write_all(&mut file, content)?;
    if let Some(owner) = owner {
        owner.give(&new)?;
    }
    file.sync_all()?;
    fs::rename(&new, path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_server_that_orders_certificates_begins_with_its_own() {
        let config = |text: &str| Config::parse(text, Path::new("/etc/x.toml")).unwrap();
        let certificates = load(&config(
            "hostname = \"m.test\"\n[acme]\naccept_terms = true",
        ))
        .unwrap();
        assert_eq!(certificates.expiries()[0].name, "self-signed");
        // Any ordered one is better.
        assert!(!certificates.covers("m.test"));
    }

    #[test]
    fn made_up_certificates_can_be_used_and_stay() {
        let folder = tempfile::tempdir().unwrap();
        let names = ["localhost", "mail.example.test"];
        let subject = CertificateSubject::throwaway(&names);
        let made = SelfSignedCertificateFiles::obtain(folder.path(), &subject).unwrap();
        let files = mailrook_net::CertificateFiles {
            chain: made.chain.clone(),
            key: made.key.clone(),
        };
        assert!(Certificates::from_files(&[files]).is_ok());
        assert_eq!(
            fs::metadata(&made.key).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let before = fs::read(&made.chain).unwrap();
        SelfSignedCertificateFiles::obtain(folder.path(), &subject).unwrap();
        assert_eq!(fs::read(&made.chain).unwrap(), before);
    }
}
