//! DNSSEC validation of one response (RFC 4035 §4.3).
//!
//! Hickory verifies signatures and denials, and so decides what is secure. Any other response is insecure if a DS query
//! at one of the name's ancestors proves it, and bogus if none does. The ancestors are queried from the top down, so
//! that no server of an unsigned zone has to answer anything but the query itself.

use std::{fs, path::Path, sync::Arc};

use hickory_net::{
    DnsError, NetError,
    dnssec::DnssecDnsHandle,
    xfer::{DnsHandle, FirstAnswer},
};
use hickory_proto::{
    dnssec::{Proof, TrustAnchors},
    op::{DnsRequestOptions, Message, Query, ResponseCode},
    rr::{Name, RecordType},
    serialize::txt::trust_anchor::{Entry, Parser},
};

use super::{
    DnssecStatus, LookupError,
    delegation::is_insecure_delegation,
    dname::has_secure_dname,
    response::{has_denial, is_wildcard_expansion, proves_wildcard_expansion},
    upstream::{Upstream, to_lookup_error, track_lookup},
};

/// Capacity of the cache of signature validation results.
const VALIDATION_CACHE_MAX: usize = 16_384;

/// Maximum depth, in labels, of the search for a zone cut. An IPv6 reverse name has 34 labels.
const CUT_LABELS_MAX: usize = 40;

/// Trust anchors and their zones.
#[derive(Default)]
pub(super) struct Anchors {
    keys: TrustAnchors,
    zones: Vec<Name>,
}

impl Anchors {
    /// Reads a file of DNSKEY records.
    pub(super) fn from_file(path: &Path) -> Result<Anchors, String> {
        let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
        let entries = Parser::new(text.as_str()).parse();
        let entries = entries.map_err(|error| error.to_string())?;
        let zones = entries.iter().filter_map(|entry| match entry {
            Entry::DNSKEY(record) => Some(record.name().clone()),
            _ => None,
        });
        Ok(Anchors {
            keys: (text.parse::<TrustAnchors>()).map_err(|error| error.to_string())?,
            zones: zones.collect(),
        })
    }
}

/// DNSSEC-validating client for the name servers.
pub(super) struct Validator {
    handle: DnssecDnsHandle<Upstream>,
    anchored_zones: Vec<Name>,
}

impl Validator {
    pub(super) fn new(upstream: Upstream, anchors: Anchors) -> Validator {
        Validator {
            handle: DnssecDnsHandle::with_trust_anchor(upstream, Arc::new(anchors.keys))
                .validation_cache_size(VALIDATION_CACHE_MAX),
            anchored_zones: anchors.zones,
        }
    }

    /// Sends a query and validates the response, which contains only records of the queried name.
    pub(super) async fn query(&self, query: Query) -> Result<(Message, DnssecStatus), LookupError> {
        let validation = async {
            let name = query.name().clone();
            let (message, proof) = self.verify(query).await.map_err(to_lookup_error)?;
            match signed_status(&name, &message, proof) {
                Some(status) => Ok((message, status)),
                None if self.is_insecure(&name).await => Ok((message, DnssecStatus::Insecure)),
                None => Err(LookupError::Bogus),
            }
        };
        let tracked = track_lookup(validation).await;
        match (tracked.result, tracked.failure) {
            // A key or delegation could not be fetched, so the answer is not known to be forged.
            (Err(LookupError::Bogus), Some(failure)) => Err(to_lookup_error(failure)),
            (Err(LookupError::Bogus), None) => {
                self.handle.inner().invalidate_chain(&tracked.cached_chain);
                Err(LookupError::Bogus)
            }
            (result, _) => result,
        }
    }

    /// Returns the response with a DNSSEC status on each record, and the status of its denial.
    async fn verify(&self, query: Query) -> Result<(Message, Proof), NetError> {
        let mut options = DnsRequestOptions::default();
        options.edns_set_dnssec_ok = true;
        match self.handle.lookup(query, options).first_answer().await {
            Ok(response) => Ok((response.into_message(), Proof::Secure)),
            Err(NetError::Dns(DnsError::Nsec { response, proof, .. })) => {
                Ok((response.into_message(), proof))
            }
            Err(error) => Err(error),
        }
    }

    /// True if there is a provably insecure delegation between the name and its closest trust anchor.
    async fn is_insecure(&self, name: &Name) -> bool {
        let anchors = self.anchored_zones.iter().filter(|zone| zone.zone_of(name));
        let anchor_labels = anchors.map(|zone| zone.iter().count()).max().unwrap_or(0);
        for labels in anchor_labels + 1..=name.iter().count().min(CUT_LABELS_MAX) {
            let ancestor = name.trim_to(labels);
            let query = Query::query(ancestor.clone(), RecordType::DS);
            // Some servers fail on empty non-terminals; a proof further down is equally valid.
            let Ok((message, proof)) = self.verify(query).await else {
                continue;
            };
            if is_insecure_delegation(&ancestor, &message) {
                return true;
            }
            if message.response_code == ResponseCode::NXDomain
                && signed_status(&ancestor, &message, proof).is_some()
            {
                // RFC 8020: nothing exists below.
                break;
            }
        }
        false
    }
}

/// Returns the status of a response if valid signatures prove it; otherwise `None`.
fn signed_status(name: &Name, message: &Message, proof: Proof) -> Option<DnssecStatus> {
    let data = || {
        let answers = message.answers.iter();
        answers.filter(|record| record.record_type() != RecordType::RRSIG)
    };
    let needs_denial = data().next().is_none() || is_wildcard_expansion(name, message);
    let status = match proof {
        // Hickory skips the denial if the authority section is from an unsigned zone.
        Proof::Secure => (!needs_denial || has_denial(message)).then_some(DnssecStatus::Secure),
        // RFC 9276 §3.2: signed NSEC3 records with too many iterations.
        Proof::Insecure => Some(DnssecStatus::Insecure),
        Proof::Bogus | Proof::Indeterminate => (proves_wildcard_expansion(name, message)
            || has_secure_dname(name, message))
        .then_some(DnssecStatus::Secure),
    };
    status.filter(|_| data().all(|record| record.proof.is_secure()))
}
