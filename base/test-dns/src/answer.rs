//! Answers of the test server.

use std::collections::BTreeMap;

use hickory_proto::{
    dnssec::{
        Algorithm, PublicKeyBuf,
        rdata::{DNSKEY, DNSSECRData, NSEC},
    },
    op::{Edns, Message, ResponseCode},
    rr::{
        Name, RData, Record, RecordType,
        rdata::{A, AAAA, CNAME, MX, NS, NULL, PTR, SOA, SRV, TLSA, TXT},
    },
    serialize::binary::BinEncodable,
};
use mailrook_dns::{DnsName, resolve::RecordData};

use super::{SimulatedDnsFault, TTL, Zone, root_signer::RootSigner};

/// TTL of negative answers.
const NEGATIVE_TTL: u32 = 60;

/// Aliases followed within an answer.
const ALIASES_MAX: usize = 8;

/// Longest string of a TXT record (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;

pub(super) fn to_dns_name(name: &Name) -> Option<DnsName> {
    match name.is_root() {
        true => Some(DnsName::root()),
        false => {
            let labels = name.iter().map(String::from_utf8_lossy);
            DnsName::parse_printable(&labels.collect::<Vec<_>>().join(".")).ok()
        }
    }
}

fn wire_name(name: &DnsName) -> Name {
    let labels = name.as_str().split('.').filter(|label| !label.is_empty());
    let mut name =
        Name::from_labels(labels.map(str::as_bytes)).expect("a name of ours is one on the wire");
    name.set_fqdn(true);
    name
}

/// Answers a query.
pub(super) fn answer(
    zone: &Zone,
    signer: &RootSigner,
    query: &Message,
    error: Option<SimulatedDnsFault>,
) -> Option<Message> {
    let question = query.queries.first()?;
    let mut id = query.id;
    if error == Some(SimulatedDnsFault::WrongId) {
        id = id.wrapping_add(1);
    }
    let mut reply = Message::response(id, query.op_code);
    reply.add_query(question.clone());
    reply.metadata.recursion_desired = query.recursion_desired;
    reply.metadata.recursion_available = true;
    let asked = (to_dns_name(question.name())?, question.query_type());
    if let Some(records) = zone.responses.get(&asked) {
        let is_answer = |record: &Record| record.name == *question.name();
        (reply.answers, reply.authorities) = records.iter().cloned().partition(is_answer);
        return Some(reply);
    }
    match error {
        Some(SimulatedDnsFault::NoEdns) if query.edns.is_some() => {
            reply.metadata.response_code = ResponseCode::FormErr;
            return Some(reply);
        }
        Some(SimulatedDnsFault::ServFail) => reply.metadata.response_code = ResponseCode::ServFail,
        Some(SimulatedDnsFault::Refused) => reply.metadata.response_code = ResponseCode::Refused,
        Some(SimulatedDnsFault::DenialFromUnsignedZone) => {
            reply.metadata.response_code = ResponseCode::NXDomain;
            let unsigned = zone.unsigned.first();
            reply.add_authorities(unsigned.map(soa));
        }
        _ => {
            let writer = AnswerWriter {
                zone,
                signer: query
                    .edns
                    .as_ref()
                    .is_some_and(|edns| edns.flags().dnssec_ok && !zone.drops_signatures)
                    .then_some(signer),
                is_bogus: error == Some(SimulatedDnsFault::Bogus),
                prefers_wildcards: error == Some(SimulatedDnsFault::WildcardExpansion),
            };
            writer.write(&mut reply, to_dns_name(question.name())?, question.query_type(), signer);
        }
    }
    if error == Some(SimulatedDnsFault::UnprovenAliasTarget) {
        reply.metadata.response_code = ResponseCode::NXDomain;
        reply.answers.retain(|record| record.name == *question.name());
        reply.authorities.clear();
    }
    if query.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(1_232).set_dnssec_ok(true).set_version(0);
        reply.set_edns(edns);
    }
    Some(reply)
}

struct AnswerWriter<'a> {
    zone: &'a Zone,
    /// Set if the query asks for signatures.
    signer: Option<&'a RootSigner>,
    is_bogus: bool,
    prefers_wildcards: bool,
}

fn soa(zone: &DnsName) -> Record {
    let name = wire_name(zone);
    let soa = SOA::new(name.clone(), name.clone(), 1, 60, 60, 60, NEGATIVE_TTL);
    Record::from_rdata(name, NEGATIVE_TTL, RData::SOA(soa))
}

impl AnswerWriter<'_> {
    fn write(&self, reply: &mut Message, mut name: DnsName, kind: RecordType, key: &RootSigner) {
        for _ in 0..ALIASES_MAX {
            if let Some(to) = self.redirect(reply, &name) {
                name = to;
                continue;
            }
            let wildcard = self.wildcard_parent(&name);
            let set = |kind| match &wildcard {
                Some(parent) => self.expanded(&name, parent, kind, key),
                None => self.signed(&name, self.records(&name, kind, key)),
            };
            let found = set(kind);
            let alias = match found.is_empty() {
                true => set(RecordType::CNAME),
                false => Vec::new(),
            };
            let to = alias.first().and_then(|record| match &record.data {
                RData::CNAME(to) => to_dns_name(&to.0),
                _ => None,
            });
            let is_found = !found.is_empty();
            reply.add_answers(found.into_iter().chain(alias));
            if wildcard.is_some() && (is_found || to.is_some()) && self.zone_cut(&name).is_none() {
                self.deny(reply, &name, true);
            }
            if is_found {
                return;
            }
            let Some(to) = to else { break };
            name = to;
        }
        let cut = self.zone_cut(&name);
        let exists = self.exists(&name);
        if !exists && self.wildcard_parent(&name).is_none() {
            reply.metadata.response_code = ResponseCode::NXDomain;
        }
        // RFC 4035 §3.1.4.1: the parent zone answers for a delegation's DS.
        let above = name.parent().and_then(|parent| self.zone_cut(&parent));
        let zone = match kind {
            RecordType::DS if above.is_none() || !self.zone.answers_below_cut => above,
            _ => cut,
        };
        if let Some(zone) = zone {
            reply.add_authority(soa(&zone));
            return;
        }
        let root = DnsName::root();
        reply.add_authorities(self.signed(&root, vec![soa(&root)]));
        self.deny(reply, &name, exists);
    }

    /// Answers with the DNAME above a name and the CNAME derived from it, which is unsigned (RFC 6672 §5.3.1). Returns
    /// the target.
    fn redirect(&self, reply: &mut Message, name: &DnsName) -> Option<DnsName> {
        let mut redirected = self.zone.dname_targets.iter();
        let (above, to) =
            redirected.find(|(above, _)| name.as_str().ends_with(&format!(".{above}")))?;
        let own = name.as_str().strip_suffix(above.as_str())?;
        let end = DnsName::parse_printable(&format!("{own}{to}")).ok()?;
        let dname = RData::Unknown {
            code: RecordType::DNAME,
            rdata: NULL::with(wire_name(to).to_bytes().ok()?),
        };
        let dname = Record::from_rdata(wire_name(above), TTL, dname);
        reply.add_answers(self.signed(above, vec![dname]));
        let alias = RData::CNAME(CNAME(wire_name(&end)));
        reply.add_answer(Record::from_rdata(wire_name(name), TTL, alias));
        Some(end)
    }

    fn deny(&self, reply: &mut Message, name: &DnsName, exists: bool) {
        if self.signer.is_some() {
            for nsec in self.denial(name, exists) {
                reply.add_authorities(self.signed(&DnsName::root(), vec![nsec]));
            }
        }
    }

    /// Parent of the wildcard that covers a name, such as `example.test` for `*.example.test` (RFC 4592 §3.3.1).
    fn wildcard_parent(&self, name: &DnsName) -> Option<DnsName> {
        let is_closer = self.exists(name) && !self.prefers_wildcards;
        let mut above = name.parent().filter(|_| !is_closer)?;
        while !self.exists(&above) {
            above = above.parent()?;
        }
        let wildcard = DnsName::parse_printable(&format!("*.{above}")).ok()?;
        self.zone.records.contains_key(&wildcard).then_some(above)
    }

    fn expanded(
        &self,
        name: &DnsName,
        parent: &DnsName,
        kind: RecordType,
        key: &RootSigner,
    ) -> Vec<Record> {
        let Ok(wildcard) = DnsName::parse_printable(&format!("*.{parent}")) else {
            return Vec::new();
        };
        let mut set = self.records(&wildcard, kind, key);
        for record in &mut set {
            record.name = wire_name(name);
        }
        if let (Some(signer), None) = (self.signer, self.zone_cut(name)) {
            let labels = wire_name(parent).num_labels();
            set.extend(signer.sign(&set, labels, self.is_bogus));
        }
        set
    }

    fn records(&self, name: &DnsName, kind: RecordType, key: &RootSigner) -> Vec<Record> {
        let owner = wire_name(name);
        if kind == RecordType::DNSKEY && name.is_root() {
            let further = (0..self.zone.unused_keys).map(unused_key);
            let keys = [key.dnskey().clone()].into_iter().chain(further);
            let record = |key| {
                let data = RData::DNSSEC(DNSSECRData::DNSKEY(key));
                Record::from_rdata(owner.clone(), TTL, data)
            };
            return keys.map(record).collect();
        }
        if kind == RecordType::NS && (name.is_root() || self.zone.unsigned.contains(name)) {
            let ns = NS(Name::from_ascii("ns.test.").expect("a name"));
            return vec![Record::from_rdata(owner, TTL, RData::NS(ns))];
        }
        let here = self.zone.records.get(name).map(Vec::as_slice).unwrap_or_default();
        let records =
            here.iter().map(|(data, ttl)| Record::from_rdata(owner.clone(), *ttl, wire_data(data)));
        records.filter(|record| record.record_type() == kind).collect()
    }

    /// Start of the unsigned part of the tree, at or above a name.
    fn zone_cut(&self, name: &DnsName) -> Option<DnsName> {
        let mut at = Some(name.clone());
        while let Some(name) = at {
            if self.zone.unsigned.contains(&name) {
                return Some(name);
            }
            at = name.parent();
        }
        None
    }

    fn exists(&self, name: &DnsName) -> bool {
        let below = format!(".{name}");
        let is_there = |known: &DnsName| known == name || known.as_str().ends_with(&below);
        let mut all = self.zone.records.keys().chain(&self.zone.unsigned);
        name.is_root() || all.any(is_there)
    }

    fn signed(&self, name: &DnsName, mut set: Vec<Record>) -> Vec<Record> {
        if let (Some(signer), None) = (self.signer, self.zone_cut(name)) {
            let labels = set.first().map_or(0, |record| record.name.num_labels());
            set.extend(signer.sign(&set, labels, self.is_bogus));
        }
        set
    }

    /// NSEC records that prove that a name, or a type at it, does not exist (RFC 4035 §3.1.3).
    fn denial(&self, name: &DnsName, exists: bool) -> Vec<Record> {
        let chain = self.signed_names();
        let covering =
            |name: &Name| chain.range(..=name).next_back().map(|(owner, _)| owner.clone());
        let mut owners: Vec<Name> = covering(&wire_name(name)).into_iter().collect();
        if !exists {
            let mut encloser = name.parent();
            while let Some(above) = encloser.as_ref().filter(|above| !self.exists(above)) {
                encloser = above.parent();
            }
            let encloser = wire_name(&encloser.unwrap_or(DnsName::root()));
            let wildcard = encloser.prepend_label("*").ok();
            let owner = wildcard.and_then(|name| covering(&name));
            owners.extend(owner.filter(|owner| !owners.contains(owner)));
        }
        let nsec = |owner: Name| {
            let after = (std::ops::Bound::Excluded(&owner), std::ops::Bound::Unbounded);
            let next = chain.range::<Name, _>(after).next();
            let next = next.map_or(Name::root(), |(next, _)| next.clone());
            let types = chain.get(&owner).cloned().unwrap_or_default();
            let nsec = NSEC::new_cover_self(next, types);
            Record::from_rdata(owner, NEGATIVE_TTL, RData::DNSSEC(DNSSECRData::NSEC(nsec)))
        };
        owners.into_iter().map(nsec).collect()
    }

    /// Signed names in canonical order, with their record types. Includes empty non-terminals, which is more than
    /// required and as valid.
    fn signed_names(&self) -> BTreeMap<Name, Vec<RecordType>> {
        let mut chain = BTreeMap::new();
        let root = vec![RecordType::SOA, RecordType::NS, RecordType::DNSKEY];
        chain.insert(Name::root(), root);
        for name in &self.zone.unsigned {
            chain.insert(wire_name(name), vec![RecordType::NS]);
        }
        for (name, records) in &self.zone.records {
            if self.zone_cut(name).is_none() {
                let types = records.iter().map(|(data, _)| wire_data(data).record_type());
                chain.entry(wire_name(name)).or_default().extend(types);
            }
        }
        let names: Vec<Name> = chain.keys().cloned().collect();
        for name in names {
            let mut above = name.base_name();
            while !above.is_root() {
                chain.entry(above.clone()).or_default();
                above = above.base_name();
            }
        }
        chain
    }
}

/// Key that signs nothing. The first one is a revoked key-signing key (RFC 5011 §2.1).
fn unused_key(number: usize) -> DNSKEY {
    let octet = u8::try_from(number).unwrap_or(u8::MAX);
    let mut key = vec![3, 1, 0, 1];
    key.extend([octet | 0x80; 256]);
    let key = PublicKeyBuf::new(key, Algorithm::RSASHA256);
    DNSKEY::new(true, number == 0, number == 0, key)
}

fn wire_data(data: &RecordData) -> RData {
    match data {
        RecordData::A(ip) => RData::A(A(*ip)),
        RecordData::Aaaa(ip) => RData::AAAA(AAAA(*ip)),
        RecordData::Mx(mx) => RData::MX(MX::new(mx.preference, wire_name(&mx.exchange))),
        RecordData::Txt(text) => RData::TXT(
            TXT::try_new(text.chunks(STRING_BYTES_MAX)).expect("strings are short enough"),
        ),
        RecordData::Ptr(name) => RData::PTR(PTR(wire_name(name))),
        RecordData::Cname(name) => RData::CNAME(CNAME(wire_name(name))),
        RecordData::Srv(srv) => RData::SRV(SRV::new(0, 0, srv.port, wire_name(&srv.target))),
        RecordData::Tlsa(record) => {
            let [usage, selector, matching] = record.numbers();
            let data = record.data.to_vec();
            RData::TLSA(TLSA::new(usage.into(), selector.into(), matching.into(), data))
        }
    }
}
