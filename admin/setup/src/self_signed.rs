//! Self-signed certificate files, for `mailrook dev` and for servers that do not have a trusted
//! certificate yet.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use mailrook_net::privileges::{UnixIdentity, write_secret};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};

/// Files of a self-signed certificate and its CA.
#[derive(Clone, Debug)]
pub struct SelfSignedCertificateFiles {
    /// CA certificate, which clients must trust.
    pub ca: PathBuf,
    /// Certificate chain of the server.
    pub chain: PathBuf,
    /// Private key of the server.
    pub key: PathBuf,
}

/// Subject and lifetime of a self-signed certificate.
#[derive(Clone, Copy, Debug)]
pub struct CertificateSubject<'a> {
    /// Name of the CA.
    pub authority: &'a str,
    /// Names of the server, the main one first.
    pub names: &'a [&'a str],
    /// Addresses of the server, in addition to loopback.
    pub addresses: &'a [IpAddr],
    /// Validity period; with `None`, the certificate practically never expires.
    pub lifetime: Option<Duration>,
    /// User who may read the key; by default the user of this process.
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

/// Time by which the start of validity is backdated, for clients whose clocks are slow.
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

    /// Returns the files in `folder`, creating them if necessary. The CA's key is not stored, so a
    /// client that trusts the CA trusts only this server.
    pub fn obtain(
        folder: &Path,
        subject: &CertificateSubject<'_>,
    ) -> io::Result<SelfSignedCertificateFiles> {
        let files = SelfSignedCertificateFiles::at(folder);
        // The key is written last, so that an interrupted run starts over.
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
        None => (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(2049, 12, 31)),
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
    let authority_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let authority_certificate = authority.self_signed(&authority_key)?;

    let names: Vec<String> = subject.names.iter().map(|name| (*name).to_owned()).collect();
    let mut server = CertificateParams::new(names)?;
    let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    let addresses = loopback.iter().chain(subject.addresses).copied();
    server.subject_alt_names.extend(addresses.map(SanType::IpAddress));
    server.distinguished_name = name(subject.names.first().copied().unwrap_or("localhost"));
    server.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    server.use_authority_key_identifier_extension = true;
    (server.not_before, server.not_after) = (not_before, not_after);
    let server_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let issuer = Issuer::new(authority, authority_key);
    let server_certificate = server.signed_by(&server_key, &issuer)?;

    for (path, pem) in
        [(&files.ca, authority_certificate.pem()), (&files.chain, server_certificate.pem())]
    {
        let mut file = fs::File::create(path)?;
        io::Write::write_all(&mut file, pem.as_bytes())?;
        // If the key exists, the other files must too, even after a power failure.
        file.sync_all()?;
    }
    let key = server_key.serialize_pem();
    write_secret(&files.key, key.as_bytes(), subject.owner)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use mailrook_net::Certificates;

    use super::*;

    #[test]
    fn made_up_certificates_can_be_used_and_stay() {
        let folder = tempfile::tempdir().unwrap();
        let names = ["localhost", "mail.example.test"];
        let subject = CertificateSubject::throwaway(&names);
        let made = SelfSignedCertificateFiles::obtain(folder.path(), &subject).unwrap();
        let files =
            mailrook_net::CertificateFiles { chain: made.chain.clone(), key: made.key.clone() };
        assert!(Certificates::from_files(&[files]).is_ok());
        assert_eq!(fs::metadata(&made.key).unwrap().permissions().mode() & 0o777, 0o600);
        let before = fs::read(&made.chain).unwrap();
        SelfSignedCertificateFiles::obtain(folder.path(), &subject).unwrap();
        assert_eq!(fs::read(&made.chain).unwrap(), before);
    }
}
