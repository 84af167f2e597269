//! Cryptography of TLS connections.

use std::sync::Arc;

use rustls::crypto::{
    CryptoProvider, SupportedKxGroup,
    aws_lc_rs::{
        default_provider,
        kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768},
    },
};

/// Key exchange groups, best first. Rustls's own order has the slow P-384 before X25519.
pub(crate) static KX_GROUPS: [&dyn SupportedKxGroup; 4] =
    [X25519MLKEM768, X25519, SECP256R1, SECP384R1];

/// Returns the AWS-LC provider with these key exchange groups.
pub fn tls_provider(kx_groups: &[&'static dyn SupportedKxGroup]) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups: kx_groups.to_vec(), ..default_provider() })
}
