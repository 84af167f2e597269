//! CAs that are trusted for outgoing connections: those of a file, or of the system.

use std::{fs, path::Path, sync::Arc};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::certificate::without_byte_order_marks;

/// Reads the CAs of a file, or those that the system trusts.
///
/// # Errors
/// There are none.
pub fn trusted_roots(ca_file: Option<&Path>) -> Result<Arc<RootCertStore>, String> {
    let Some(path) = ca_file else {
        let mut roots = RootCertStore::empty();
        // Certificates that cannot be parsed are left out.
        let loaded = rustls_native_certs::load_native_certs();
        roots.add_parsable_certificates(loaded.certs);
        if roots.is_empty() {
            // Mail is sent all the same, except to hosts whose certificates must be valid.
            tracing::warn!(errors = ?loaded.errors, "the system trusts no CA: install ca-certificates, or set outgoing.ca_file");
        }
        return Ok(Arc::new(roots));
    };
    match read_ca_file(path) {
        Ok(roots) => Ok(Arc::new(roots)),
        Err(error) => Err(format!(
            "cannot read the CAs in {}: {error}",
            path.display()
        )),
    }
}

/// Reads the CAs of a PEM file.
///
/// # Errors
/// The file cannot be read, or holds no certificate that can be trusted.
pub fn read_ca_file(path: &Path) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let pem = fs::read(path).map_err(|error| error.to_string())?;
    for certificate in CertificateDer::pem_slice_iter(&without_byte_order_marks(&pem)) {
        let certificate = certificate.map_err(|error| error.to_string())?;
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    match roots.is_empty() {
        true => Err("it holds no certificate".to_owned()),
        false => Ok(roots),
    }
}
