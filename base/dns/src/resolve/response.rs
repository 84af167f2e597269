//! Reduces responses to what hickory's validator handles correctly: one name and its proofs.
//!
//! Given an alias chain, the validator treats the whole authority section as proofs about the
//! queried name, and unsigned records in that section as proof that the zone is unsigned.

use hickory_net::NetError;
use hickory_proto::{
    dnssec::rdata::{DNSSECRData, NSEC, RRSIG},
    op::{DnsResponse, Message, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType},
};

use super::dname::reduce_to_dname;

/// Removes records from a server's response that would mislead the validator.
pub(super) fn prepare_for_validation(
    query: &Query,
    response: DnsResponse,
) -> Result<DnsResponse, NetError> {
    let mut message = response.into_message();
    message.additionals.clear();
    if reduce_to_dname(query, &mut message) {
        return Ok(DnsResponse::from_message(message)?);
    }
    match alias_signer(query, &message) {
        // The alias target is looked up separately, because its zone may have a different DNSSEC
        // status.
        Some(signer) => keep_alias(query, &mut message, signer.as_ref()),
        None => keep_own_records(query, &mut message),
    }
    Ok(DnsResponse::from_message(message)?)
}

/// Returns the signer of the name's CNAME if it was expanded from a wildcard. The outer `None`
/// means that the name is not an alias.
fn alias_signer(query: &Query, message: &Message) -> Option<Option<Name>> {
    let is_own = |record: &&Record| record.name == *query.name();
    let mut own = message.answers.iter().filter(is_own);
    let is_alias = query.query_type() != RecordType::CNAME
        && own.clone().any(|record| record.record_type() == RecordType::CNAME);
    let expanded = own.find_map(|record| {
        let input = rrsig(record)?.input();
        let is_expanded = input.num_labels < record.name.num_labels();
        (input.type_covered == RecordType::CNAME && is_expanded).then(|| input.signer_name.clone())
    });
    is_alias.then_some(expanded)
}

fn keep_alias(query: &Query, message: &mut Message, wildcard_signer: Option<&Name>) {
    message.metadata.response_code = ResponseCode::NoError;
    message.answers.retain(|record| {
        let is_alias = covered_type(record) == RecordType::CNAME;
        is_alias && record.name == *query.name()
    });
    // The response must prove that no closer name than the wildcard exists (RFC 4035 §5.3.4).
    keep_denials(message, |signer| wildcard_signer.is_some_and(|own| own == signer));
    message.authorities.retain(|record| covered_type(record) != RecordType::SOA);
}

fn keep_own_records(query: &Query, message: &mut Message) {
    let (name, kind) = (query.name(), query.query_type());
    (message.answers).retain(|record| record.name == *name && covered_type(record) == kind);
    // RFC 4035 §3.1.4.1: only the parent zone answers for a delegation's DS.
    let is_authority = |zone: &Name| zone.zone_of(name) && (kind != RecordType::DS || zone != name);
    keep_denials(message, is_authority);
    (message.authorities)
        .retain(|record| covered_type(record) != RecordType::SOA || is_authority(&record.name));
}

/// Keeps only SOA records, and NSEC and NSEC3 records whose signer satisfies `is_trusted`.
fn keep_denials(message: &mut Message, is_trusted: impl Fn(&Name) -> bool) {
    let signed: Vec<(Name, RecordType)> = message
        .authorities
        .iter()
        .filter_map(|record| {
            let input = rrsig(record)?.input();
            is_trusted(&input.signer_name).then(|| (record.name.clone(), input.type_covered))
        })
        .collect();
    message.authorities.retain(|record| {
        let kind = covered_type(record);
        match kind {
            RecordType::SOA => true,
            RecordType::NSEC | RecordType::NSEC3 => {
                signed.iter().any(|(name, covered)| *name == record.name && *covered == kind)
            }
            _ => false,
        }
    });
}

pub(super) fn rrsig(record: &Record) -> Option<&RRSIG> {
    match &record.data {
        RData::DNSSEC(DNSSECRData::RRSIG(signature)) => Some(signature),
        _ => None,
    }
}

/// Type of a record; for a signature, the type that it covers.
pub(super) fn covered_type(record: &Record) -> RecordType {
    rrsig(record).map_or(record.record_type(), |signature| signature.input().type_covered)
}

/// True if the records of `name` were expanded from a wildcard.
pub(super) fn is_wildcard_expansion(name: &Name, message: &Message) -> bool {
    wildcard_parent(name, message).is_some()
}

/// True if a validated response proves that no closer match than the wildcard exists (RFC 4035 §5.3.4). Hickory demands
/// a proof that the wildcard itself does not exist, which cannot be given.
pub(super) fn proves_wildcard_expansion(name: &Name, message: &Message) -> bool {
    let Some(parent) = wildcard_parent(name, message) else {
        return false;
    };
    let is_secure = |record: &&Record| record.proof.is_secure();
    let mut denials = message.authorities.iter().filter(is_secure);
    message.response_code == ResponseCode::NoError
        && denials.any(|record| match &record.data {
            RData::DNSSEC(DNSSECRData::NSEC(nsec)) => {
                is_covered(name, &record.name, nsec)
                    && closest_encloser(name, [&record.name, nsec.next_domain_name()]) == parent
            }
            _ => false,
        })
}

/// True if a validated response has a proof of non-existence.
///
/// Hickory treats the first signature among the answers, valid or not, as evidence of wildcard
/// expansion, and accepts any NSEC3 record covering the next closer name as proof. But a parent's
/// chain covers all names in its child zones. Answers must therefore have a valid signature, and
/// the NSEC3 records must come from the signer's zone (RFC 5155 §8.8).
pub(super) fn has_denial(message: &Message) -> bool {
    let is_secure = |record: &&Record| record.proof.is_secure();
    let signature = message.answers.iter().filter(is_secure).find_map(rrsig);
    let signer = signature.map(|signature| &signature.input().signer_name);
    let secure = |kind| {
        let authorities = message.authorities.iter().filter(is_secure);
        authorities.filter(move |record| record.record_type() == kind)
    };
    let is_own = |nsec3: &Record| signer == Some(&nsec3.name.base_name());
    let mut denials = secure(RecordType::NSEC).chain(secure(RecordType::NSEC3));
    denials.next().is_some()
        && (message.answers.is_empty() || secure(RecordType::NSEC3).all(is_own))
}

/// Returns the parent of the wildcard that the answer was expanded from, according to its valid
/// signature: `example.test` for `*.example.test`.
fn wildcard_parent(name: &Name, message: &Message) -> Option<Name> {
    let mut own = message.answers.iter().filter(|record| record.name == *name);
    own.find_map(|record| {
        let labels = rrsig(record)?.input().num_labels;
        let is_expanded = record.proof.is_secure() && labels < name.num_labels();
        is_expanded.then(|| name.trim_to(labels.into()))
    })
}

/// True if an NSEC record proves that the name does not exist: it falls between the record's owner
/// and next name (RFC 4034 §4.1.1).
fn is_covered(name: &Name, owner: &Name, nsec: &NSEC) -> bool {
    // RFC 6840 §4.1: the parent zone proves nothing below a delegation.
    if nsec.is_ancestor_delegation() && owner.zone_of(name) {
        return false;
    }
    let next = nsec.next_domain_name();
    let is_last = next <= owner;
    owner < name && (name < next || is_last && next.zone_of(name))
}

/// Returns the closest encloser: the longest ancestor of the name that an NSEC record's owner and
/// next name prove to exist.
fn closest_encloser(name: &Name, neighbours: [&Name; 2]) -> Name {
    let mut above = name.base_name();
    while !above.is_root() && !neighbours.iter().any(|neighbour| above.zone_of(neighbour)) {
        above = above.base_name();
    }
    above
}
