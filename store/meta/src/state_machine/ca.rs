//! Commands that manage the cluster's CA. Certificates and keys are opaque to this crate.

use mailrook_types::Feature;

use super::{CommandHandler, HandlerError, HandlerResult, invalid, limit};
use crate::{
    CaKeyPair, ClusterCaRecord, MetaRefusal, MetaReply, key,
    tables::{delete, put},
};

/// Maximum number of trusted CAs. A rotation needs two, and another one may begin before it ends.
pub const CA_TRUSTED_MAX: usize = 8;
/// Maximum length of a certificate or key; one with the largest RSA key in use has some 3 KiB.
pub const PEM_BYTES_MAX: usize = 16 << 10;

impl CommandHandler<'_, '_> {
    pub(super) fn put_cluster_ca(
        &mut self,
        epoch_before: u64,
        trusted: Vec<String>,
        signer: CaKeyPair,
    ) -> HandlerResult {
        let present = self.tables().cluster_ca()?;
        if self.tables().ca_successor()?.is_some() {
            return Err(begin_rotation_of());
        }
        let epoch = present.as_ref().map_or(0, |ca| ca.epoch);
        let repeated = |ca: ClusterCaRecord| {
            ca.epoch.checked_sub(1) == Some(epoch_before)
                && ca.trusted == trusted
                && ca.signer == signer
        };
        if present.is_some_and(repeated) {
            return Ok(MetaReply::Epoch(epoch));
        }
        if epoch != epoch_before {
            return Err(MetaRefusal::EpochChanged { before: epoch_before, now: epoch }.into());
        }
        check_certificates(&trusted, &signer)?;
        let ca = ClusterCaRecord { epoch: epoch + 1, trusted, signer };
        put(self.view, key::cluster(key::CA), &ca);
        Ok(MetaReply::Epoch(ca.epoch))
    }
}

/// Steps of a CA rotation. Each is taken once all members have applied the previous one: see
/// [`ClusterTrust`](crate::ClusterTrust).
impl CommandHandler<'_, '_> {
    pub(super) fn begin_ca_rotation(
        &mut self,
        epoch_before: u64,
        successor: CaKeyPair,
    ) -> HandlerResult {
        let mut ca = self.ca_of(epoch_before)?;
        if self.tables().ca_successor()?.is_some() || ca.trusted.len() > 1 {
            return Err(begin_rotation_of());
        }
        ca.trusted.push(successor.certificate.clone());
        check_certificates(&ca.trusted, &successor)?;
        // A token names the old CA, but only its holder checks that.
        if self.tables().has_feature(Feature::JoinTokenRevocation)? {
            self.revoke_join_tokens()?;
        }
        ca.epoch += 1;
        put(self.view, key::cluster(key::CA), &ca);
        put(self.view, key::cluster(key::CA_SUCCESSOR), &successor);
        Ok(MetaReply::Epoch(ca.epoch))
    }

    pub(super) fn advance_ca_rotation(&mut self, epoch_before: u64) -> HandlerResult {
        let mut ca = self.ca_of(epoch_before)?;
        match self.tables().ca_successor()? {
            Some(successor) => {
                ca.signer = successor;
                delete(self.view, key::cluster(key::CA_SUCCESSOR));
            }
            None if ca.trusted.len() > 1 => ca.trusted = vec![ca.signer.certificate.clone()],
            None => return Err(invalid("the CA is not being rotated")),
        }
        ca.epoch += 1;
        put(self.view, key::cluster(key::CA), &ca);
        Ok(MetaReply::Epoch(ca.epoch))
    }

    /// The CA record, if it still has this epoch.
    fn ca_of(&self, epoch_before: u64) -> Result<ClusterCaRecord, HandlerError> {
        let ca = self.tables().cluster_ca()?;
        let ca = ca.ok_or_else(|| invalid("the cluster has no CA yet"))?;
        if ca.epoch != epoch_before {
            return Err(MetaRefusal::EpochChanged { before: epoch_before, now: ca.epoch }.into());
        }
        Ok(ca)
    }
}

fn begin_rotation_of() -> HandlerError {
    invalid("the CA is being rotated already: `mailrook status` shows how far it is")
}

fn check_certificates(trusted: &[String], signer: &CaKeyPair) -> Result<(), HandlerError> {
    if trusted.len() > CA_TRUSTED_MAX {
        return Err(limit(format!(
            "a cluster trusts at most {CA_TRUSTED_MAX} certificates at a time"
        )));
    }
    let key = signer.key.reveal();
    let too_long = |pem: &str| pem.len() > PEM_BYTES_MAX;
    if too_long(key) || trusted.iter().any(|pem| too_long(pem)) {
        return Err(limit(format!("a certificate or key has at most {PEM_BYTES_MAX} bytes")));
    }
    if key.is_empty() || !trusted.contains(&signer.certificate) {
        // No node would trust the signer's certificates.
        return Err(invalid("the signer has a key, and its certificate is one of those trusted"));
    }
    Ok(())
}
