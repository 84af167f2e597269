//! Evaluates FROM, TO, CC, BCC and SUBJECT against the stored envelope, as RFC 9051 §6.4.4 defines
//! them.

use mailrook_mime::decode_header;
use mailrook_types::{Envelope, HeaderAddress};

use crate::{AddressMatcher, TextMatcher, fold_for_search};

/// Field of the envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvelopeField {
    /// `From`
    From,
    /// `To`
    To,
    /// `Cc`
    Cc,
    /// `Bcc`
    Bcc,
    /// `Subject`
    Subject,
}

impl EnvelopeField {
    /// Name of the header field.
    pub fn name(self) -> &'static str {
        match self {
            EnvelopeField::From => "From",
            EnvelopeField::To => "To",
            EnvelopeField::Cc => "Cc",
            EnvelopeField::Bcc => "Bcc",
            EnvelopeField::Subject => "Subject",
        }
    }

    fn addresses(self, envelope: &Envelope) -> &[HeaderAddress] {
        match self {
            EnvelopeField::From => &envelope.from,
            EnvelopeField::To => &envelope.to,
            EnvelopeField::Cc => &envelope.cc,
            EnvelopeField::Bcc => &envelope.bcc,
            EnvelopeField::Subject => &[],
        }
    }
}

/// Minimum length at which a stored text may have been truncated. The stored envelope of a message
/// with very long fields is shortened: texts to at least this length, lists to at least
/// [`UNCUT_ADDRESS_COUNT`] addresses.
const UNCUT_TEXT_LEN: usize = 64;

/// Minimum number of addresses at which a stored list may have been truncated. See
/// [`UNCUT_TEXT_LEN`].
const UNCUT_ADDRESS_COUNT: usize = 4;

/// Matcher of texts against one message's envelope. Each field is decoded and folded once, however
/// many texts are searched.
#[derive(Debug)]
pub struct EnvelopeMatcher<'e> {
    envelope: &'e Envelope,
    /// Texts of the fields that were searched so far, by field.
    texts: [Option<FieldText>; 5],
    /// Number of bytes that were searched.
    cost: usize,
}

#[derive(Debug)]
enum FieldText {
    Absent,
    /// The field is present, with this folded text. `whole` is true if the raw header contains
    /// nothing more to match.
    Present {
        folded: Vec<u8>,
        whole: bool,
    },
}

impl<'e> EnvelopeMatcher<'e> {
    /// Creates a matcher for an envelope. Fields are decoded on first use.
    pub fn new(envelope: &'e Envelope) -> EnvelopeMatcher<'e> {
        EnvelopeMatcher { envelope, texts: [const { None }; 5], cost: 0 }
    }

    /// True if the field contains the text; `None` if only the raw header can decide.
    pub fn matches_field(&mut self, field: EnvelopeField, matcher: &TextMatcher) -> Option<bool> {
        let text =
            self.texts[field as usize].get_or_insert_with(|| FieldText::of(self.envelope, field));
        match text {
            FieldText::Absent => Some(false),
            FieldText::Present { folded, whole } => {
                self.cost += folded.len();
                let found = matcher.matches_folded(folded);
                (found || *whole).then_some(found)
            }
        }
    }

    /// True if the field has a matching address; `None` if only the raw header can decide.
    pub(super) fn has_address(
        &self,
        field: EnvelopeField,
        wanted: &AddressMatcher,
    ) -> Option<bool> {
        let addresses = field.addresses(self.envelope);
        let is_uncut = |address: &HeaderAddress| {
            let mut parts = address.mailbox.iter().chain(&address.host);
            parts.all(|part| part.len() < UNCUT_TEXT_LEN)
        };
        let found = addresses.iter().any(|one| is_uncut(one) && wanted.matches(one));
        let whole = addresses.len() < UNCUT_ADDRESS_COUNT && addresses.iter().all(is_uncut);
        (found || whole).then_some(found)
    }

    /// True if at least `at_least` bytes were searched since the last call that returned true.
    pub fn should_yield(&mut self, at_least: usize) -> bool {
        let reached = self.cost >= at_least;
        if reached {
            self.cost = 0;
        }
        reached
    }
}

impl FieldText {
    fn of(envelope: &Envelope, field: EnvelopeField) -> FieldText {
        if let (EnvelopeField::Subject, Some(subject)) = (field, &envelope.subject) {
            return FieldText::Present {
                folded: fold_for_search(&decode_header(subject)),
                whole: subject.len() < UNCUT_TEXT_LEN,
            };
        }
        let addresses = field.addresses(envelope);
        if addresses.is_empty() {
            return FieldText::Absent;
        }
        let mut text = String::new();
        let mut whole = addresses.len() < UNCUT_ADDRESS_COUNT;
        for address in addresses {
            whole &= append(address, &mut text);
        }
        FieldText::Present { folded: fold_for_search(&text), whole }
    }
}

/// Appends an address in header syntax. Returns false if the raw header may contain more text to
/// match.
fn append(address: &HeaderAddress, text: &mut String) -> bool {
    if !text.is_empty() {
        text.push_str(", ");
    }
    let mut whole = true;
    let mut part = |text: &mut String, part: &Option<Box<[u8]>>| {
        let part = part.as_deref().unwrap_or_default();
        text.push_str(&decode_header(part));
        // The envelope contains no quotes and comments.
        whole &= part.len() < UNCUT_TEXT_LEN
            && part.iter().all(|byte| byte.is_ascii_alphanumeric() || b" -_.+=?@".contains(byte));
    };
    if address.name.is_some() {
        part(text, &address.name);
        text.push(' ');
    }
    text.push('<');
    part(text, &address.mailbox);
    text.push('@');
    part(text, &address.host);
    text.push('>');
    whole && address.host.is_some()
}
