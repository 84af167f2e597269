//! Derivation of the keys that assign an email to a thread.
//!
//! RFC 8621 §3 suggests that two emails belong together if they share a message ID in Message-ID,
//! In-Reply-To or References, and have the same subject once reply prefixes are stripped. A key is
//! therefore a hash of a message ID and the subject.

use mailrook_mime::{extract_base_subject, fold_case, parse_message_ids};
use mailrook_types::Envelope;

/// Number of nearest ancestors whose message IDs are used, in addition to the thread's root. Few
/// replies lack all of these ancestors, and each one costs a lookup at delivery.
const NEAREST_ANCESTORS: usize = 3;

/// Returns the thread keys of a message, given its ancestors, oldest first. The message's own key
/// comes first, then the keys of the messages that it replies to.
pub(crate) fn derive_thread_keys(envelope: &Envelope, references: &[Box<[u8]>]) -> Vec<u64> {
    let first_id = |field: Option<&[u8]>| parse_message_ids(field.unwrap_or_default()).next();
    let own = first_id(envelope.message_id.as_deref());
    let answered = first_id(envelope.in_reply_to.as_deref());
    let nearest = references.iter().rev().take(NEAREST_ANCESTORS);
    let ancestors = nearest.chain(references.first());
    let subject = extract_base_subject(envelope.subject.as_deref().unwrap_or_default());
    let subject = fold_case(&subject.text);
    let mut keys = Vec::new();
    for id in own.iter().chain(&answered).chain(ancestors) {
        let mut hasher = blake3::Hasher::new_derive_key("mailrook thread key 1");
        hasher.update(&(id.len() as u64).to_le_bytes());
        hasher.update(id).update(&subject);
        let hash = hasher.finalize();
        let (words, _) = hash.as_bytes().as_chunks::<8>();
        let key = u64::from_le_bytes(words[0]);
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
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
    fn a_message_has_few_keys() {
        let ids: String = (0..40).map(|n| format!(" <{n}@x>")).collect();
        let reply = format!("Message-ID: <m@x>\r\nIn-Reply-To: <39@x>\r\nReferences:{ids}");
        assert_eq!(keys(&reply).len(), 5);
        assert!(keys("Subject: no ids").is_empty());
    }
}
