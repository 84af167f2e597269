//! Proofs that a delegation is insecure, read from a validated response to a DS query.
//!
//! Only records with a valid signature are considered. A missing proof never makes a name insecure.

use data_encoding::BASE32_DNSSEC;
use hickory_proto::{
    dnssec::rdata::{DNSSECRData, NSEC3},
    op::Message,
    rr::{Name, RData, Record, RecordType, RecordTypeSet},
};

use super::response::is_wildcard_expansion;

/// Maximum number of NSEC3 iterations; hickory has the same limit (RFC 9276 appendix A).
const ITERATIONS_MAX: u16 = 500;

/// True if the response to a DS query for `name` proves that the chain of trust ends at or above that name.
pub(super) fn is_insecure_delegation(name: &Name, message: &Message) -> bool {
    has_only_unsupported_ds(name, message)
        || nsec_denies_ds(name, message)
        || Nsec3Chain::new(name, message).is_some_and(|chain| chain.denies_ds(name))
}

fn secure(records: &[Record]) -> impl Iterator<Item = (&Name, &DNSSECRData)> {
    records.iter().filter_map(|record| match &record.data {
        RData::DNSSEC(data) if record.proof.is_secure() => Some((&record.name, data)),
        _ => None,
    })
}

/// True if the zone has no DS record with a supported algorithm and digest, and so counts as
/// unsigned (RFC 4035 §5.2, RFC 6840 §5.2).
fn has_only_unsupported_ds(name: &Name, message: &Message) -> bool {
    let supported: Vec<bool> = secure(&message.answers)
        .filter_map(|(owner, data)| match data {
            DNSSECRData::DS(ds) if owner == name => {
                Some(ds.algorithm().is_supported() && ds.digest_type().is_supported())
            }
            _ => None,
        })
        .collect();
    !supported.is_empty() && !supported.contains(&true) && !is_wildcard_expansion(name, message)
}

fn nsec_denies_ds(name: &Name, message: &Message) -> bool {
    secure(&message.authorities).any(|(owner, data)| match data {
        DNSSECRData::NSEC(nsec) => owner == name && is_unsigned_cut(nsec.type_set()),
        _ => false,
    })
}

/// True if the record types denote the parent side of a zone cut without a DS record
/// (RFC 6840 §4.4).
fn is_unsigned_cut(types: &RecordTypeSet) -> bool {
    types.contains(RecordType::NS)
        && !types.contains(RecordType::DS)
        && !types.contains(RecordType::SOA)
}

/// NSEC3 records of one zone with the same parameters, each with the hash of its owner.
struct Nsec3Chain<'a> {
    zone: Name,
    parameters: &'a NSEC3,
    records: Vec<(Vec<u8>, &'a NSEC3)>,
}

impl<'a> Nsec3Chain<'a> {
    fn new(name: &Name, message: &'a Message) -> Option<Nsec3Chain<'a>> {
        let all: Vec<(&Name, &NSEC3)> = secure(&message.authorities)
            .filter_map(|(owner, data)| match data {
                DNSSECRData::NSEC3(nsec3) => Some((owner, nsec3)),
                _ => None,
            })
            .collect();
        let &(owner, parameters) = all.first()?;
        let zone = owner.base_name();
        if !zone.zone_of(name) || zone == *name || parameters.iterations() > ITERATIONS_MAX {
            return None;
        }
        let mut records = Vec::new();
        for (owner, nsec3) in all {
            // RFC 5155 §8.2
            let is_same_chain = owner.base_name() == zone
                && nsec3.salt() == parameters.salt()
                && nsec3.iterations() == parameters.iterations();
            if !is_same_chain {
                return None;
            }
            let hash = BASE32_DNSSEC.decode(owner.iter().next()?).ok()?;
            records.push((hash, nsec3));
        }
        Some(Nsec3Chain { zone, parameters, records })
    }

    /// True if the NSEC3 records prove that the name has no DS: by a matching record without DS, or
    /// by a closest encloser whose next closer name is opted out (RFC 5155 §8.9).
    fn denies_ds(&self, name: &Name) -> bool {
        let mut candidate = name.clone();
        let mut next_closer: Option<Vec<u8>> = None;
        while let Some(hash) = self.hash(&candidate) {
            if let Some((_, nsec3)) = self.records.iter().find(|(owner, _)| *owner == hash) {
                return match next_closer {
                    None => is_unsigned_cut(nsec3.type_set()),
                    // §8.3: otherwise a parent's opt-out record would cover the names of its signed
                    // children.
                    Some(below) => !nsec3.is_ancestor_delegation() && self.is_opted_out(&below),
                };
            }
            if candidate == self.zone {
                break;
            }
            next_closer = Some(hash);
            candidate = candidate.base_name();
        }
        false
    }

    fn is_opted_out(&self, hash: &[u8]) -> bool {
        self.records.iter().any(|(owner, nsec3)| {
            let (owner, next) = (owner.as_slice(), nsec3.next_hashed_owner_name());
            let is_covered = match owner < next {
                true => owner < hash && hash < next,
                // The last record of the chain wraps around.
                false => owner < hash || hash < next,
            };
            is_covered && nsec3.opt_out()
        })
    }

    fn hash(&self, name: &Name) -> Option<Vec<u8>> {
        let nsec3 = self.parameters;
        let hash = (nsec3.hash_algorithm()).hash(nsec3.salt(), name, nsec3.iterations());
        Some(hash.ok()?.as_ref().to_vec())
    }
}
