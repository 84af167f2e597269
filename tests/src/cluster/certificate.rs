//! Certificate of all nodes: for mail clients it names `localhost`, for other systems the nodes.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, DnType, IsCa, KeyPair};

const NAMES: [&str; 3] = ["localhost", "*.example.test", "127.0.0.1"];

/// Files of a certificate, in PEM.
#[derive(Debug, Clone)]
pub struct ServerCertificate {
    /// Certificate chain, which clients must trust.
    pub chain: PathBuf,
    /// Private key.
    pub key: PathBuf,
}

impl ServerCertificate {
    /// Makes a certificate in this folder.
    pub fn make(folder: &Path) -> io::Result<Self> {
        let made = Self { chain: folder.join("server.pem"), key: folder.join("server.key") };
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
        let mut params =
            CertificateParams::new(NAMES.map(String::from)).map_err(io::Error::other)?;
        params.distinguished_name.push(DnType::CommonName, NAMES[0]);
        // Clients that trust this certificate trust no other.
        params.is_ca = IsCa::ExplicitNoCa;
        let certificate = params.self_signed(&key).map_err(io::Error::other)?;
        fs::write(&made.chain, certificate.pem())?;
        fs::write(&made.key, key.serialize_pem())?;
        // The nodes give up root, and may load the key again.
        fs::set_permissions(&made.key, fs::Permissions::from_mode(0o644))?;
        Ok(made)
    }
}
