//! DNAME records (RFC 6672). The DNAME is signed but the CNAME that a server synthesises from it is
//! not, so this module synthesises the CNAME again.

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata::CNAME},
    serialize::binary::BinDecodable,
};

use super::response::{covered_type, rrsig};

/// Reduces a response below a signed DNAME to that record, the only one that can be validated (RFC 6672 §5.3.1). The
/// target is looked up separately. Returns whether there was a DNAME.
pub(super) fn reduce_to_dname(query: &Query, message: &mut Message) -> bool {
    let is_above = |record: &Record| is_above(record, query.name());
    // A DNAME expanded from a wildcard would need its own proof; RFC 6672 §3.3 rules out such
    // records.
    let is_own_signature =
        |record: &Record| rrsig(record).map(|it| it.input().num_labels == record.name.num_labels());
    let mut above = message.answers.iter().filter(|record| is_above(record));
    if !above.any(|record| is_own_signature(record) == Some(true)) {
        return false;
    }
    message.answers.retain(|record| is_above(record) && is_own_signature(record) != Some(false));
    for record in &mut message.answers {
        if let RData::Unknown { rdata, .. } = &mut record.data {
            // Canonical form for the signature (RFC 4034 §6.2). Label length bytes are below 'A',
            // so lowercasing leaves them intact.
            rdata.anything.make_ascii_lowercase();
        }
    }
    message.authorities.clear();
    message.metadata.response_code = ResponseCode::NoError;
    true
}

/// True if a validated response has a correctly signed DNAME above `name`.
pub(super) fn has_secure_dname(name: &Name, message: &Message) -> bool {
    let dname = message.answers.iter().find(|record| is_dname(record, name));
    dname.is_some_and(|record| record.proof.is_secure())
}

/// Adds the CNAME that a validated DNAME implies for `name` (RFC 6672 §2.2).
///
/// # Errors
/// Fails if the target would not be a valid name.
pub(super) fn add_alias(name: &Name, message: &mut Message) -> Result<(), NoAlias> {
    let has_alias =
        |record: &Record| record.name == *name && covered_type(record) == RecordType::CNAME;
    if message.answers.iter().any(has_alias) {
        return Ok(());
    }
    let Some(dname) = message.answers.iter().find(|record| is_dname(record, name)) else {
        return Ok(());
    };
    let RData::Unknown { rdata, .. } = &dname.data else {
        return Err(NoAlias);
    };
    let target = Name::from_bytes(&rdata.anything).map_err(|_| NoAlias)?;
    let below = usize::from(name.num_labels().saturating_sub(dname.name.num_labels()));
    let own = Name::from_labels(name.iter().take(below)).map_err(|_| NoAlias)?;
    let to = own.append_domain(&target).map_err(|_| NoAlias)?;
    let alias = Record::from_rdata(name.clone(), dname.ttl, RData::CNAME(CNAME(to)));
    message.answers.push(alias);
    Ok(())
}

/// The target of a DNAME is not a valid name.
pub(super) struct NoAlias;

fn is_dname(record: &Record, name: &Name) -> bool {
    record.record_type() == RecordType::DNAME && is_above(record, name)
}

/// True if the record is a DNAME above `name`, or its signature.
fn is_above(record: &Record, name: &Name) -> bool {
    covered_type(record) == RecordType::DNAME && record.name != *name && record.name.zone_of(name)
}
