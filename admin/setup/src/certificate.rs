//! Certificate for a new server: certbot's, if it has one for the host name, otherwise a
//! self-signed one.

use std::{
    fs, io,
    net::IpAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use mailrook_config::Config;
use mailrook_net::privileges::{UnixIdentity, make_open_folder, write_secret};
use mailrook_net::{CertificateFiles, Certificates, SELF_MADE_ISSUER};
use mailrook_types::Domain;
use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
};
use sha2::{Digest, Sha256};
use webpki::{EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};

use super::files::{put_aside, write_program};
use crate::{CertificateSubject, SelfSignedCertificateFiles};

/// Lifetime of a self-signed certificate. Apple systems reject lifetimes over 825 days, even if the
/// user trusts the certificate: support.apple.com/103769.
const LIFETIME: Duration = Duration::from_secs(820 * 86_400);

/// Remaining lifetime at which a self-signed certificate is replaced.
const RENEWED_BEFORE: Duration = Duration::from_secs(30 * 86_400);

/// Name prefix of the CAs that issue self-signed certificates.
const AUTHORITY: &str = SELF_MADE_ISSUER;

/// Marker that identifies certbot hooks written by setup, which it may replace.
const HOOK_MARK: &str = "# Written by `mailrook setup`";

/// File names of certbot's chain and key.
const CERTBOT_FILES: [&str; 2] = ["fullchain.pem", "privkey.pem"];

/// Origin of the server's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateSource {
    /// Certbot has a certificate in this directory; the server gets a copy.
    Certbot(PathBuf),
    /// An unexpired self-signed certificate exists.
    Own,
    /// A self-signed certificate must be created.
    Missing,
    /// The configuration names another certificate, which the administrator maintains.
    Configured,
}

impl CertificateSource {
    /// Finds the certificate for a new configuration.
    pub fn find(config: &Path, letsencrypt: &Path, host: &Domain) -> CertificateSource {
        match certbot_lineage(letsencrypt, host) {
            Some(lineage) => CertificateSource::Certbot(lineage),
            None if own_is_good(&folder(config), host) => CertificateSource::Own,
            None if has_others(&folder(config)) => CertificateSource::Configured,
            None => CertificateSource::Missing,
        }
    }

    /// Finds the certificate of an existing configuration.
    pub fn of(path: &Path, config: &Config) -> CertificateSource {
        let folder = folder(path);
        let own = SelfSignedCertificateFiles::at(&folder);
        let mut certificates = config.tls.certificate.iter();
        match certificates.any(|certificate| certificate.key == own.key) {
            true if own_is_good(&folder, &config.hostname) => CertificateSource::Own,
            true if !own.key.exists() || is_made_up(&folder) => CertificateSource::Missing,
            _ => CertificateSource::Configured,
        }
    }

    /// Returns the paths of the certificate chain and key to put in the configuration.
    pub fn files(&self, config: &Path) -> (PathBuf, PathBuf) {
        let folder = folder(config);
        match self {
            CertificateSource::Certbot(_) => certbot_copies(&folder),
            _ => {
                let own = SelfSignedCertificateFiles::at(&folder);
                (own.chain, own.key)
            }
        }
    }
}

/// Directory for the certificate files, readable by the server.
pub fn folder(config: &Path) -> PathBuf {
    config.parent().unwrap_or(Path::new("/")).join("tls")
}

/// Paths of the server's copies of certbot's certificate chain and key.
fn certbot_copies(folder: &Path) -> (PathBuf, PathBuf) {
    let [chain, key] = CERTBOT_FILES.map(|name| folder.join(name));
    (chain, key)
}

/// Finds certbot's directory for a host, such as `/etc/letsencrypt/live/mail.example.org`.
fn certbot_lineage(letsencrypt: &Path, host: &Domain) -> Option<PathBuf> {
    let entries = fs::read_dir(letsencrypt.join("live")).ok()?;
    let mut folders: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    folders.sort();
    folders.into_iter().find(|folder| {
        let (chain, key) = certbot_copies(folder);
        is_good_for(chain, key, host, Duration::ZERO)
    })
}

/// True if a self-signed certificate exists and is not close to expiry.
fn own_is_good(folder: &Path, host: &Domain) -> bool {
    let own = SelfSignedCertificateFiles::at(folder);
    is_made_up(folder) && is_good_for(own.chain, own.key, host, RENEWED_BEFORE)
}

/// True if the administrator has replaced the self-signed certificate, for example with one issued
/// by a CA. It may be for another host name if several nodes share it.
fn has_others(folder: &Path) -> bool {
    let SelfSignedCertificateFiles { chain, key, .. } = SelfSignedCertificateFiles::at(folder);
    !is_made_up(folder) && Certificates::from_files(&[CertificateFiles { chain, key }]).is_ok()
}

/// True if the certificate in the directory is self-signed: it was signed by the Mailrook-generated
/// CA stored next to it.
pub fn is_made_up(folder: &Path) -> bool {
    let own = SelfSignedCertificateFiles::at(folder);
    let files = [&own.ca, &own.chain].map(CertificateDer::from_pem_file);
    let [Ok(authority), Ok(leaf)] = &files else {
        return false;
    };
    let (Ok(anchor), Ok(leaf)) =
        (anchor_from_trusted_cert(authority), EndEntityCert::try_from(leaf))
    else {
        return false;
    };
    let mut parts = anchor.subject.windows(AUTHORITY.len());
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    let verify = |at| {
        let (anchors, usage) = ([anchor.clone()], KeyUsage::server_auth());
        leaf.verify_for_usage(algorithms.all, &anchors, &[], at, usage, None, None).map(drop)
    };
    let is_signed = match verify(UnixTime::now()) {
        // An expired certificate is still self-signed.
        Err(
            Error::CertExpired { not_after: at, .. }
            | Error::CertNotValidYet { not_before: at, .. },
        ) => verify(at).is_ok(),
        verified => verified.is_ok(),
    };
    parts.any(|part| part == AUTHORITY.as_bytes()) && is_signed
}

fn is_good_for(chain: PathBuf, key: PathBuf, host: &Domain, for_at_least: Duration) -> bool {
    let Ok(certificates) = Certificates::from_files(&[CertificateFiles { chain, key }]) else {
        return false;
    };
    let until = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let until = until.unwrap_or_default() + for_at_least;
    let mut expiries = certificates.expiries().into_iter();
    let Some(leaf) = certificates.chain(None).first() else {
        return false;
    };
    let leaf = EndEntityCert::try_from(leaf);
    let name = ServerName::try_from(host.as_str());
    let (Ok(leaf), Ok(name)) = (leaf, name) else {
        return false;
    };
    expiries.all(|certificate| certificate.expires > until)
        && leaf.verify_is_valid_for_subject_name(&name).is_ok()
}

/// Creates a self-signed certificate for a host and its addresses. Any existing certificate is
/// renamed and kept.
pub fn make_own(
    folder: &Path,
    host: &Domain,
    addresses: &[IpAddr],
    owner: Option<&UnixIdentity>,
) -> io::Result<()> {
    make_open_folder(folder)?;
    let own = SelfSignedCertificateFiles::at(folder);
    // A self-signed certificate without its key is left over from an interrupted setup.
    let is_of_use = own.key.exists() || !is_made_up(folder);
    if is_of_use && !own_is_good(folder, host) {
        // Move the key first: if it is missing, the next setup recreates all files.
        for file in [&own.key, &own.chain, &own.ca] {
            put_aside(file)?;
        }
    }
    let subject = CertificateSubject {
        authority: &format!("{AUTHORITY}{host}"),
        names: &[host.as_str(), "localhost"],
        addresses,
        lifetime: Some(LIFETIME),
        owner,
    };
    let made = SelfSignedCertificateFiles::obtain(folder, &subject)?;
    for public in [&made.ca, &made.chain] {
        fs::set_permissions(public, fs::Permissions::from_mode(0o644))?;
    }
    give_key(folder, owner)
}

/// Makes the private key in the certificate directory readable by the server's user.
pub fn give_key(folder: &Path, owner: Option<&UnixIdentity>) -> io::Result<()> {
    owner.map_or(Ok(()), |owner| owner.give(&SelfSignedCertificateFiles::at(folder).key))
}

/// Copies certbot's certificate for the server's user, and installs a hook that repeats this at
/// each renewal.
pub fn take_certbots(
    lineage: &Path,
    config: &Path,
    program: &Path,
    owner: Option<&UnixIdentity>,
) -> io::Result<()> {
    let folder = folder(config);
    make_open_folder(&folder)?;
    for name in CERTBOT_FILES {
        write_secret(&folder.join(name), &fs::read(lineage.join(name))?, owner)?;
    }
    // `…/letsencrypt/live/NAME`
    let Some(letsencrypt) = lineage.parent().and_then(Path::parent) else {
        return Ok(());
    };
    let hooks = letsencrypt.join("renewal-hooks/deploy");
    fs::create_dir_all(&hooks)?;
    let owner = owner.map_or(String::new(), |owner| format!("-o {} ", owner.name()));
    let hook = format!(
        "#!/bin/sh -e\n{HOOK_MARK}: copies the renewed certificate to where the mail server can \
         read it, and reloads.\n[ \"$RENEWED_LINEAGE\" = {lineage} ] || exit 0\ninstall {owner}-m \
         0400 \"$RENEWED_LINEAGE/fullchain.pem\" \"$RENEWED_LINEAGE/privkey.pem\" \
         {folder}/\n{program} --config {config} reload\n",
        lineage = for_shell(lineage),
        folder = for_shell(&folder),
        program = for_shell(program),
        config = for_shell(config),
    );
    let path = hooks.join("mailrook");
    match fs::read(&path) {
        // The administrator's own hook, as described in the manual.
        Ok(present) if !may_replace_hook(&present) => Ok(()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => write_program(&path, &hook),
    }
}

/// True if the hook is empty or was written by setup, possibly for another certificate.
fn may_replace_hook(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    text.trim().is_empty() || text.contains(HOOK_MARK)
}

/// Quotes a path for a shell.
pub fn for_shell(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@".contains(c);
    match text.chars().all(is_plain) && !text.is_empty() {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// SHA-256 fingerprint of a certificate, formatted as mail clients show it.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    let digest = Sha256::digest(certificate);
    let bytes: Vec<String> = digest.iter().map(|byte| format!("{byte:02X}")).collect();
    bytes.join(":")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str) -> Domain {
        Domain::parse(name).unwrap()
    }

    #[test]
    fn a_made_up_certificate_stays_while_it_is_good() {
        let folder = tempfile::tempdir().unwrap();
        let tls = folder.path().join("tls");
        let mail = host("mail.example.org");
        assert!(!own_is_good(&tls, &mail));
        make_own(&tls, &mail, &[IpAddr::from([192, 0, 2, 1])], None).unwrap();
        assert!(own_is_good(&tls, &mail));
        assert!(own_is_good(&tls, &host("localhost")));
        let chain = SelfSignedCertificateFiles::at(&tls).chain;
        let first = fs::read(&chain).unwrap();
        make_own(&tls, &mail, &[], None).unwrap();
        assert_eq!(fs::read(&chain).unwrap(), first);
        // A certificate for another name does not help.
        make_own(&tls, &host("mx.example.org"), &[], None).unwrap();
        assert_ne!(fs::read(&chain).unwrap(), first);
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(SelfSignedCertificateFiles::at(&tls).key), 0o600);
        assert_eq!(fs::read(tls.join("server.pem.old")).unwrap(), first);
        assert!(tls.join("server.key.old").exists());
    }

    #[test]
    fn an_administrators_certificate_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("mailrook.toml");
        let text = "hostname = \"node1.example.org\"\n[[tls.certificate]]\nchain = \"tls/server.pem\"\nkey = \"tls/server.key\"\n";
        let parsed = Config::parse(text, &config).unwrap();
        let tls = super::folder(&config);
        let node = host("node1.example.org");
        let sources = || {
            let new = CertificateSource::find(&config, Path::new("/nowhere"), &node);
            (CertificateSource::of(&config, &parsed), new)
        };
        assert_eq!(sources(), (CertificateSource::Missing, CertificateSource::Missing));
        make_own(&tls, &node, &[], None).unwrap();
        assert_eq!(sources(), (CertificateSource::Own, CertificateSource::Own));
        let authority = fs::read(tls.join("ca.pem")).unwrap();

        // A certificate of another authority, for a name that all nodes share, with and without the
        // remains of the self-signed one.
        let names = ["mail.example.org"];
        let other = SelfSignedCertificateFiles::obtain(
            &{
                let other = folder.path().join("other");
                fs::create_dir(&other).unwrap();
                other
            },
            &CertificateSubject::throwaway(&names),
        )
        .unwrap();
        for (from, to) in [(&other.chain, "server.pem"), (&other.key, "server.key")] {
            fs::copy(from, tls.join(to)).unwrap();
        }
        for ca in [Some(&authority), None, Some(&fs::read(&other.ca).unwrap())] {
            let path = tls.join("ca.pem");
            match ca {
                Some(pem) => fs::write(path, pem).unwrap(),
                None => fs::remove_file(path).unwrap(),
            }
            assert!(!is_made_up(&tls));
            assert_eq!(sources(), (CertificateSource::Configured, CertificateSource::Configured));
        }

        // A certificate that a new configuration could not use is renamed, and kept.
        fs::write(tls.join("server.pem"), "half a certificate").unwrap();
        assert_eq!(sources(), (CertificateSource::Configured, CertificateSource::Missing));
        make_own(&tls, &node, &[], None).unwrap();
        assert_eq!(sources(), (CertificateSource::Own, CertificateSource::Own));
        assert_eq!(fs::read(tls.join("server.key.old")).unwrap(), fs::read(&other.key).unwrap());

        // State after a setup that was killed before it wrote the key.
        fs::remove_file(tls.join("server.key")).unwrap();
        assert_eq!(sources(), (CertificateSource::Missing, CertificateSource::Missing));
        make_own(&tls, &node, &[], None).unwrap();
        assert_eq!(sources(), (CertificateSource::Own, CertificateSource::Own));
        assert!(!tls.join("server.pem.old2").exists());
    }

    #[test]
    fn certbots_certificate_is_handed_over() {
        let folder = tempfile::tempdir().unwrap();
        let letsencrypt = folder.path().join("letsencrypt");
        let lineage = letsencrypt.join("live/example.org-0001");
        let mail = host("mail.example.org");
        make_own(&lineage, &mail, &[], None).unwrap();
        let own = SelfSignedCertificateFiles::at(&lineage);
        let (chain, key) = certbot_copies(&lineage);
        fs::rename(own.chain, chain).unwrap();
        fs::rename(own.key, key).unwrap();
        fs::write(letsencrypt.join("live/README"), "not a certificate").unwrap();

        assert_eq!(certbot_lineage(&letsencrypt, &host("mx.example.org")), None);
        assert_eq!(certbot_lineage(&letsencrypt, &mail), Some(lineage.clone()));
        let config = folder.path().join("mailrook/mailrook.toml");
        let program = Path::new("/usr/bin/mailrook");
        take_certbots(&lineage, &config, program, None).unwrap();
        take_certbots(&lineage, &config, program, None).unwrap();
        let (chain, key) = certbot_copies(&folder.path().join("mailrook/tls"));
        assert!(is_good_for(chain, key, &mail, Duration::ZERO));
        let hook = letsencrypt.join("renewal-hooks/deploy/mailrook");
        assert_eq!(fs::metadata(&hook).unwrap().permissions().mode() & 0o111, 0o111);
        assert!(fs::read_to_string(&hook).unwrap().contains("live/example.org-0001 ]"));

        // The setup's hook is updated, and an incomplete one is written again.
        let written = fs::read(&hook).unwrap();
        let of_another = String::from_utf8_lossy(&written).replace("example.org-0001", "a.test");
        for present in [of_another.as_str(), ""] {
            fs::write(&hook, present).unwrap();
            take_certbots(&lineage, &config, program, None).unwrap();
            assert_eq!(fs::read(&hook).unwrap(), written);
        }
        let own = "#!/bin/sh\nsystemctl reload mailrook\n";
        fs::write(&hook, own).unwrap();
        take_certbots(&lineage, &config, program, None).unwrap();
        assert_eq!(fs::read_to_string(&hook).unwrap(), own);
        assert_eq!(fs::read_dir(hook.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn a_shell_reads_the_paths() {
        assert_eq!(for_shell(Path::new("/etc/mailrook/tls")), "/etc/mailrook/tls");
        assert_eq!(for_shell(Path::new("/a b/it's")), r"'/a b/it'\''s'");
    }
}
