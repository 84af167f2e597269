//! Trusted CAs for outbound connections, from a file or the system trust store.

use std::{fs, path::Path, sync::Arc};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::certificate::without_byte_order_marks;

/// Loads the CAs from a file, or else from the system trust store.
///
/// # Errors
/// Fails if no CA can be loaded from the file.
pub fn trusted_roots(ca_file: Option<&Path>) -> Result<Arc<RootCertStore>, String> {
    let Some(path) = ca_file else {
        let mut roots = RootCertStore::empty();
        // Certificates that cannot be parsed are left out.
        let loaded = rustls_native_certs::load_native_certs();
        roots.add_parsable_certificates(loaded.certs);
        if roots.is_empty() {
            // Mail can still be sent, except to hosts that require certificate verification.
            tracing::warn!(errors = ?loaded.errors, "the system trust store is empty: install ca-certificates, or set outgoing.ca_file");
        }
        return Ok(Arc::new(roots));
    };
    match read_ca_file(path) {
        Ok(roots) => Ok(Arc::new(roots)),
        Err(error) => {
            Err(format!("cannot read the CA certificates in {}: {error}", path.display()))
        }
    }
}

/// Reads the CAs of a PEM file.
///
/// # Errors
/// Fails if the file cannot be read or contains no usable certificate.
pub fn read_ca_file(path: &Path) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let pem = fs::read(path).map_err(|error| error.to_string())?;
    for certificate in CertificateDer::pem_slice_iter(&without_byte_order_marks(&pem)) {
        let certificate = certificate.map_err(|error| error.to_string())?;
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    match roots.is_empty() {
        true => Err("the file contains no certificate".to_owned()),
        false => Ok(roots),
    }
}
