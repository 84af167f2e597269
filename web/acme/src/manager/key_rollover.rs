//! Holds a new key back until its TLSA record is published (RFC 7671 §8.1).
//!
//! The key waits in the shared state, while renewals go on with the old one.

use std::{collections::BTreeMap, time::Duration};

use mailrook_dns::tlsa::{TlsaMatchingType, TlsaSelector, TlsaUsage, strongest_usable_records};
use mailrook_types::{Domain, Timestamp};
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256, Sha512};

use super::{CertificateManager, WantedCertificate};
use crate::{
    StateError,
    record::{self, ISSUED, IssuedRecord, NEXT_KEY, NextKeyRecord, RenewalRequest, WITHHELD},
};

const NEXT_KEY_LIFETIME: Duration = Duration::from_secs(400 * 86_400);

/// Remaining validity of a file below which a failing TLSA lookup no longer delays its replacement.
const FILE_TIME_LEFT_MIN: Duration = Duration::from_secs(86_400);

/// Private key for an order, as PEM.
pub(super) enum OrderKey {
    /// No TLSA record restricts the choice.
    Any,
    /// The new key, which senders now accept.
    Next(String),
    /// The current key, if there is one, because the new key has to wait.
    Current(Option<String>),
    /// No key yet, because of this failed lookup.
    Unknown(String),
}

/// Comparison of the TLSA records of a certificate's names with a new key.
#[derive(Default)]
struct TlsaCheck {
    /// True if a record matches the certificate in use.
    pins_current: bool,
    /// True if a lookup failed.
    is_incomplete: bool,
    /// Reason for which senders may refuse the new key.
    obstacle: Option<String>,
    ttl: Duration,
}

impl CertificateManager {
    /// Chooses the key of an order, and starts a rollover if one is needed. Requires the lease.
    pub(super) async fn choose_key(
        &self,
        id: &str,
        names: &[Domain],
        reuse_key: bool,
    ) -> Result<OrderKey, StateError> {
        let current = self.current_key(id).await?;
        match self.next_key(id, names).await? {
            Some(Ok(key)) => return Ok(OrderKey::Next(key)),
            Some(Err(_)) => return Ok(OrderKey::Current(current)),
            None => {}
        }
        let replaces_key = match current.is_some() {
            true => !reuse_key,
            false => (names.iter()).any(|name| self.host.served_certificate(name).is_some()),
        };
        if !replaces_key {
            return Ok(OrderKey::Any);
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(state_error)?
            .serialize_pem();
        let check = self.check_tlsa(names, &key).await?;
        let can_wait =
            (names.iter()).all(|name| self.host.file_time_left(name) > Some(FILE_TIME_LEFT_MIN));
        if current.is_none() && check.is_incomplete && can_wait {
            return Ok(OrderKey::Unknown(check.obstacle.unwrap_or_default()));
        }
        // A first certificate waits only if it would replace a file that DANE relies on.
        if check.obstacle.is_none() || current.is_none() && !check.pins_current {
            return Ok(OrderKey::Any);
        }
        let next = NextKeyRecord { key, ttl_s: check.ttl.as_secs(), published: None };
        let entry = format!("{NEXT_KEY}{id}");
        record::write(&*self.state, &entry, &next, Some(NEXT_KEY_LIFETIME)).await?;
        let reason = check.obstacle.unwrap_or_default();
        (self.known.lock().waiting_keys).insert(id.to_owned(), reason);
        Ok(OrderKey::Current(current))
    }

    /// Returns the issued certificates that DANE senders may refuse in place of the file in use, each
    /// with the reason. Their keys may be older than the file, and so have had no rollover.
    pub(super) async fn withheld_certificates(
        &self,
        wanted: &[WantedCertificate],
    ) -> Result<BTreeMap<String, String>, StateError> {
        let mut withheld = BTreeMap::new();
        for wanted in wanted {
            let id = wanted.id.as_str();
            let file = (wanted.names.iter())
                .find(|name| self.host.file_time_left(name).is_some())
                .and_then(|name| self.host.served_certificate(name));
            let Some(file) = file.filter(|_| !wanted.only_if_led_here) else {
                continue;
            };
            let Some(key) = self.current_key(id).await? else {
                continue;
            };
            let check = self.check_tlsa(&wanted.names, &key).await?;
            // Nodes may have different files.
            let entry = format!("{WITHHELD}{id}/{}", &hex::encode(Sha256::digest(file))[..16]);
            if let Some(reason) = self.advance_takeover(&entry, check).await? {
                withheld.insert(id.to_owned(), reason);
            }
        }
        Ok(withheld)
    }

    /// Applies a check to the takeover from a file. Returns the reason for which it still waits.
    async fn advance_takeover(
        &self,
        entry: &str,
        check: TlsaCheck,
    ) -> Result<Option<String>, StateError> {
        let stored = record::read::<NextKeyRecord>(&*self.state, entry).await?;
        // A failed lookup alone starts no wait: the site may have no DANE, and the file may expire.
        let must_wait = check.pins_current && check.obstacle.is_some();
        let Some(mut next) = stored.or_else(|| must_wait.then(NextKeyRecord::default)) else {
            return Ok(None);
        };
        let may_be_pinned = check.pins_current || check.is_incomplete;
        let reason = advance(&mut next, check, Timestamp::now()).err().filter(|_| may_be_pinned);
        let saved = match reason.is_some() {
            true => record::write(&*self.state, entry, &next, Some(NEXT_KEY_LIFETIME)).await,
            false => self.state.put(entry, None, None).await,
        };
        // The other certificates must be installed even if the store refuses writes.
        if let Err(error) = saved {
            tracing::warn!(%error, "cannot save the state of a withheld certificate");
        }
        Ok(reason)
    }

    /// Requests a renewal for each new key that is ready, and notes why the others wait.
    pub(super) async fn advance_rollovers(
        &self,
        wanted: &[WantedCertificate],
    ) -> Result<(), StateError> {
        let mut waiting = BTreeMap::new();
        for (entry, _) in self.state.list(NEXT_KEY).await? {
            let id = entry.trim_start_matches(NEXT_KEY);
            let Some(wanted) = wanted.iter().find(|wanted| wanted.id.as_str() == id) else {
                continue;
            };
            let before = self.known.lock().records.get(id).cloned();
            match (self.next_key(id, &wanted.names).await?, before) {
                (Some(Err(reason)), _) => {
                    waiting.insert(id.to_owned(), reason);
                }
                (Some(Ok(_)), Some(before)) if before.request.is_none() => {
                    self.change_record(id, |record| {
                        // Another node may have been faster.
                        if *record == before {
                            record.request = Some(RenewalRequest {
                                id: rand::random(),
                                directory: self.settings.acme.directory.clone(),
                                new_key: false,
                            });
                            record.clear_backoff();
                        }
                    })
                    .await?;
                    self.refresh().await?;
                }
                _ => {}
            }
        }
        self.known.lock().waiting_keys = waiting;
        Ok(())
    }

    /// Updates a rollover, if there is one. Returns its key, or the reason for which it waits.
    async fn next_key(
        &self,
        id: &str,
        names: &[Domain],
    ) -> Result<Option<Result<String, String>>, StateError> {
        let entry = format!("{NEXT_KEY}{id}");
        let Some(old) = self.state.get(&entry).await? else {
            return Ok(None);
        };
        let Some(mut next) = record::decode::<NextKeyRecord>(&entry, &old) else {
            return Ok(None);
        };
        if self.current_key(id).await?.as_ref() == Some(&next.key) {
            // Deletes the completed rollover, unless another has replaced it.
            (self.state.replace(&entry, Some(old.clone()), old, Duration::ZERO)).await?;
            return Ok(None);
        }
        let check = self.check_tlsa(names, &next.key).await?;
        let ready = advance(&mut next, check, Timestamp::now());
        let new = serde_json::to_vec(&next).map_err(state_error)?;
        if new != old {
            (self.state.replace(&entry, Some(old), new, NEXT_KEY_LIFETIME)).await?;
        }
        Ok(Some(ready.map(|()| next.key)))
    }

    async fn current_key(&self, id: &str) -> Result<Option<String>, StateError> {
        let issued = record::read::<IssuedRecord>(&*self.state, &format!("{ISSUED}{id}")).await?;
        Ok(issued.map(|issued| issued.key))
    }

    async fn check_tlsa(&self, names: &[Domain], key: &str) -> Result<TlsaCheck, StateError> {
        let public_key = (KeyPair::from_pem(key).map_err(state_error)?).subject_public_key_info();
        let mut check = TlsaCheck::default();
        for name in names {
            let (records, ttl) = match self.host.tlsa_records(name).await {
                Ok(found) => found,
                Err(error) => {
                    check.is_incomplete = true;
                    check.obstacle = Some(format!(
                        "its new key waits, because the TLSA records of {name} are unknown: {error}"
                    ));
                    continue;
                }
            };
            let mut records = strongest_usable_records(&records);
            // Records for a CA stay valid with any key.
            records.retain(|record| record.usage == TlsaUsage::DaneEe);
            if records.is_empty() {
                continue;
            }
            check.ttl = check.ttl.max(ttl);
            check.pins_current |= (self.host.served_certificate(name))
                .map(CertificateDer::from)
                .is_some_and(|leaf| records.iter().any(|record| record.matches(&leaf)));
            records.retain(|record| record.selector == TlsaSelector::PublicKey);
            if !records.iter().any(|record| record.matches_bytes(&public_key)) {
                // RFC 7671 §9: senders ignore the weaker of two digests.
                let data =
                    match records.iter().any(|it| it.matching_type == TlsaMatchingType::Sha512) {
                        true => format!("2 {}", hex::encode(Sha512::digest(&public_key))),
                        false => format!("1 {}", hex::encode(Sha256::digest(&public_key))),
                    };
                check.obstacle = Some(format!(
                    "its new key waits for the record `_25._tcp.{name}. TLSA 3 1 {data}`"
                ));
            }
        }
        Ok(check)
    }
}

/// Applies a check to a rollover. The error is the reason for which the key still waits.
fn advance(next: &mut NextKeyRecord, check: TlsaCheck, now: Timestamp) -> Result<(), String> {
    next.ttl_s = next.ttl_s.max(check.ttl.as_secs());
    if let Some(obstacle) = check.obstacle {
        next.published = None;
        return Err(obstacle);
    }
    let published = next.published.unwrap_or(i64::MAX).min(now.as_secs());
    next.published = Some(published);
    let delay = Duration::from_secs(next.ttl_s.saturating_mul(2));
    let ready = Timestamp::from_secs(published).saturating_add(delay);
    // Once the current key has lost its record, waiting only does harm.
    if check.pins_current && now < ready {
        return Err(format!(
            "its new key has a TLSA record, and waits until {} for DNS caches to expire",
            ready.rfc3339()
        ));
    }
    Ok(())
}

fn state_error(error: impl ToString) -> StateError {
    StateError(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_key_waits_two_ttls_after_its_record_appears() {
        let stored = br#"{"key":"k","ttl_s":100,"published":null}"#;
        let mut next: NextKeyRecord = record::decode(NEXT_KEY, stored).unwrap();
        for (now, is_published, pins_current, is_ready) in [
            (0, false, true, false),
            (1_000, true, true, false),
            (1_199, true, true, false),
            (1_200, true, true, true),
            (1_300, false, false, false),
            (1_400, true, true, false),
            (1_401, true, false, true),
        ] {
            let check = TlsaCheck {
                pins_current,
                is_incomplete: false,
                obstacle: (!is_published).then(String::new),
                ttl: Duration::from_secs(5),
            };
            let result = advance(&mut next, check, Timestamp::from_secs(now));
            assert_eq!(result.is_ok(), is_ready, "{now}");
        }
    }
}
