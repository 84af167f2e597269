//! Derivation of the keys that assign an email to a thread.
//!
//! RFC 8621 §3 suggests that two emails belong together if they share a message ID in Message-ID,
//! In-Reply-To or References, and have the same subject once reply prefixes are stripped. A key is
//! therefore a hash of a message ID and the subject.
//!
//! Up to 0.4.0, only the English prefixes of RFC 5256 were stripped. Stored keys never change, so a
//! message with a localized prefix also gets keys for the subjects that its ancestors had then.

use std::iter::successors;

use mailrook_mime::{extract_base_subject, fold_case, parse_message_ids};
use mailrook_shard::distinct_thread_keys;
use mailrook_types::Envelope;

/// Number of nearest ancestors whose message IDs are used, in addition to the thread's root. Few
/// replies lack all of these ancestors, and each one costs a lookup at delivery.
const NEAREST_ANCESTORS: usize = 3;

/// Reply and forward prefixes of mail programs in other languages, in lower case. A word that only
/// looks like one does no harm, because emails must also share a message ID.
const LOCALIZED_PREFIXES: &str = "re,fw,fwd,aw,antwort,wg,wtr,antw,doorst,sv,svar,vs,vb,vl,fs,tr,\
    ré,rép,réf,ref,rv,res,enc,r,rif,i,odp,pd,odg,vá,továbbítás,ats,atb,ynt,ilt,i\u{307}lt,bls,trs,\
    trả lời,chuyển tiếp,απ,σχετ,πρθ,на,отв,ответ,пересл,відп,השב,תשובה,הועבר,رد,إعادة توجيه,\
    ตอบกลับ,ส่งต่อ,回复,回覆,答复,答覆,转发,轉寄,轉發,返信,転送,회신,답장,전달";

/// Maximum number of localized prefixes that are stripped, each of which costs a pass over the
/// subject.
const PREFIXES_MAX: usize = 32;

/// Returns the thread keys of a message, given its ancestors, oldest first. The message's own key
/// comes first, then the keys of the messages that it replies to.
pub(crate) fn derive_thread_keys(envelope: &Envelope, references: &[Box<[u8]>]) -> Vec<u64> {
    let first_id = |field: Option<&[u8]>| parse_message_ids(field.unwrap_or_default()).next();
    let own = first_id(envelope.message_id.as_deref());
    let answered = first_id(envelope.in_reply_to.as_deref());
    let nearest = references.iter().rev().take(NEAREST_ANCESTORS);
    let ancestors = answered.iter().chain(nearest).chain(references.first());
    let parent = ancestors.clone().next();

    let base = extract_base_subject(envelope.subject.as_deref().unwrap_or_default()).text;
    let stripped = successors(Some(base), |subject| without_localized_prefix(subject));
    let subjects: Vec<String> = stripped.take(PREFIXES_MAX + 1).collect();
    let (bare, prefixed) = subjects.split_last().expect("the base subject comes first");

    // A reply keeps its parent's subject, or adds one prefix.
    let of_parent = prefixed.iter().take(2).filter_map(|subject| Some((parent?, subject)));
    let of_others = (prefixed.iter().take(2)).flat_map(|subject| {
        references.first().into_iter().chain(&own).map(move |id| (id, subject))
    });
    let pairs = (own.iter().chain(parent).map(|id| (id, bare)))
        .chain(of_parent)
        .chain(ancestors.map(|id| (id, bare)))
        .chain(of_others);
    distinct_thread_keys(pairs.map(|(id, subject)| thread_key(id, subject)))
}

/// Removes the reply and forward prefixes of other languages from a base subject (RFC 5256 §2.1).
pub fn strip_localized_prefixes(base: String) -> String {
    let stripped = successors(Some(base), |subject| without_localized_prefix(subject));
    stripped.take(PREFIXES_MAX + 1).last().unwrap_or_default()
}

fn thread_key(id: &[u8], subject: &str) -> u64 {
    let mut hasher = blake3::Hasher::new_derive_key("mailrook thread key 1");
    hasher.update(&(id.len() as u64).to_le_bytes());
    let hash = hasher.update(id).update(&fold_case(subject)).finalize();
    let (words, _) = hash.as_bytes().as_chunks::<8>();
    u64::from_le_bytes(words[0])
}

/// Returns the base subject after a prefix such as `AW:`, `SV[2]:`, `Re^2:` or `回复：`, if there is
/// one.
fn without_localized_prefix(subject: &str) -> Option<String> {
    let (prefix, rest) = subject.split_once([':', '：'])?;
    let is_count = |c: char| c.is_ascii_digit() || " .[]()^*".contains(c);
    let word = prefix.trim_end_matches(is_count).to_lowercase();
    let is_known = LOCALIZED_PREFIXES.split(',').any(|known| known == word);
    is_known.then(|| extract_base_subject(rest.as_bytes()).text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(header: &str) -> Vec<u64> {
        let parsed = mailrook_mime::parse_message(format!("{header}\r\n\r\n").as_bytes());
        derive_thread_keys(&parsed.envelope, &parsed.threading.references)
    }

    fn are_related(one: &str, other: &str) -> bool {
        let other = keys(other);
        keys(one).iter().any(|key| other.contains(key))
    }

    #[test]
    fn a_common_id_and_the_same_subject_are_needed() {
        let first = "Message-ID: <a@x>\r\nSubject: Lunch";
        let reply = "Message-ID: <b@x>\r\nIn-Reply-To: <a@x>\r\nSubject: RE:  lunch";
        let sibling = "Message-ID: <c@x>\r\nReferences: <a@x> <q@x>\r\nSubject: [list] Lunch";
        assert!(are_related(first, reply) && are_related(reply, sibling));
        assert!(!are_related(first, &reply.replace("lunch", "dinner")));
        assert!(!are_related(first, "Message-ID: <d@x>\r\nSubject: Lunch"));
    }

    #[test]
    fn localized_prefixes_are_ignored() {
        let first = "Message-ID: <a@x>\r\nSubject: Lunch: 12:30";
        let reply = |prefix| format!("References: <a@x>\r\nSubject: {prefix}Lunch: 12:30");
        let prefixes = "AW: |Sv: |Antw: |WG: |TR : |RE\u{a0}: |Re[2]: |AW(3): |Re^2: |回复：|答复: |\
            Re：|İLT: |ΑΠ: |Отв: |Re: AW: [list] SV:Fwd: WG: |=?utf-8?b?6L2s5Y+R77ya?= ";
        for prefix in prefixes.split('|') {
            assert!(are_related(first, &reply(prefix)), "{prefix}");
        }
        for other in ["Away: ", "AW ", "2: ", "AW: No "] {
            assert!(!are_related(first, &reply(other)), "{other}");
        }
    }

    #[test]
    fn reply_joins_a_parent_whose_stored_key_has_the_prefix() {
        let ids: String = (0..40).map(|n| format!(" <{n}@x>")).collect();
        let parent = parse_message_ids(b"<p@x>").next().unwrap();
        for (stored, subject) in [
            ("AW: Lunch", "AW: Lunch"),
            ("AW: Lunch", "Re: AW: Lunch"),
            ("WG: Lunch", "AW: WG: Lunch"),
            ("AW: WG: Lunch", "SV: AW: WG: Lunch"),
        ] {
            let header = "Message-ID: <m@x>\r\nIn-Reply-To: <p@x>\r\nReferences:";
            let keys = keys(&format!("{header}{ids}\r\nSubject: {subject}"));
            assert!(keys.contains(&thread_key(&parent, stored)), "{subject}");
            let root = parse_message_ids(b"<0@x>").next().unwrap();
            assert!(keys.contains(&thread_key(&root, "Lunch")), "{subject}");
        }
    }

    #[test]
    fn a_message_has_few_keys() {
        let ids: String = (0..40).map(|n| format!(" <{n}@x>")).collect();
        let reply = format!("Message-ID: <m@x>\r\nIn-Reply-To: <39@x>\r\nReferences:{ids}");
        assert_eq!(keys(&reply).len(), 5);
        assert!(keys("Subject: no ids").is_empty());
    }
}
