//! Events of a message's trace, and the terms by which they are found.

use std::{borrow::Cow, fmt::Display, net::IpAddr};

use mailrook_types::{Address, RecipientDelimiters, Timestamp};
use serde::{Deserialize, Serialize};

/// Maximum length of a step's text: a long reply, or all the rules that a spam message matches.
const TEXT_BYTES_MAX: usize = 1_000;

/// Maximum length of any other field; longer than a valid address (RFC 5321 §4.5.3.1).
const FIELD_BYTES_MAX: usize = 320;

/// Memory that an event or a step takes besides its text.
const OVERHEAD_BYTES: usize = 128;

/// Event in a message's handling on one node, such as its receipt, a rejection or a delivery
/// attempt.
///
/// This is a stored format: a change needs a new variant of the segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceEvent {
    /// Time of the event, which the [`Tracer`](crate::Tracer) sets.
    pub at: Timestamp,
    /// Log id of the message, such as `5kx0c2m9rt.1`.
    pub id: String,
    /// Id in the outbound queue, such as `3-1f4a`.
    pub queue_id: Option<String>,
    /// Client that offered the message.
    pub client: Option<Client>,
    /// Envelope sender; empty for the null sender.
    pub sender: Option<String>,
    /// Address in the `From` field.
    pub author: Option<String>,
    /// `Message-ID`, without angle brackets.
    pub message_id: Option<String>,
    /// Decoded `Subject`.
    pub subject: Option<String>,
    /// Size of the message in octets.
    pub size: Option<u64>,
    /// Checks and results, in order.
    pub steps: Vec<TraceStep>,
}

/// Client of an SMTP session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// Name of the service, such as `smtp`, `sendmail` or `jmap`.
    pub service: Cow<'static, str>,
    /// Address; `None` for a local client.
    pub ip: Option<IpAddr>,
    /// HELO name.
    pub helo: Option<String>,
    /// TLS version; `None` without TLS.
    pub tls: Option<Cow<'static, str>>,
    /// Authenticated user.
    pub user: Option<String>,
}

/// One line of a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceStep {
    /// Kind of the step, in one word: `filter`, `stored`, `rejected`.
    pub topic: Cow<'static, str>,
    /// Recipient that the step concerns. The message can be found by it.
    pub address: Option<String>,
    /// Description.
    pub text: String,
}

impl TraceStep {
    /// Creates a step that concerns the whole message.
    pub fn new(topic: &'static str, text: impl Display) -> TraceStep {
        let mut text = text.to_string();
        shorten(&mut text, TEXT_BYTES_MAX);
        TraceStep { topic: Cow::Borrowed(topic), address: None, text }
    }

    /// Creates a step that concerns one recipient.
    pub fn for_address(
        topic: &'static str,
        address: impl Display,
        text: impl Display,
    ) -> TraceStep {
        let mut address = address.to_string();
        shorten(&mut address, FIELD_BYTES_MAX);
        TraceStep { address: Some(address), ..TraceStep::new(topic, text) }
    }
}

impl TraceEvent {
    /// Creates an event without steps for the message with this log id.
    pub fn new(id: impl Into<String>) -> TraceEvent {
        TraceEvent { id: id.into(), ..TraceEvent::default() }
    }

    /// Log id of the message that caused this one. A bounce or an automatic reply has the
    /// original's ID plus a suffix, as in `5kx0c2m9rt.1-r`.
    pub(crate) fn original_id(&self) -> &str {
        original_id(&self.id)
    }

    /// Truncates the fields that hold client-supplied text, and returns the memory that the event
    /// takes.
    pub(crate) fn bound(&mut self) -> usize {
        let client = self.client.iter_mut();
        let fields = [&mut self.sender, &mut self.author, &mut self.message_id, &mut self.subject];
        let fields = client.flat_map(|client| [&mut client.helo, &mut client.user]).chain(fields);
        let mut bytes = 3 * OVERHEAD_BYTES + self.id.len();
        for field in fields.flatten() {
            shorten(field, FIELD_BYTES_MAX);
            bytes += field.len();
        }
        for step in &self.steps {
            let address = step.address.as_ref().map_or(0, String::len);
            bytes += OVERHEAD_BYTES + address + step.text.len();
        }
        bytes
    }

    /// Calls `visit` with each term by which the event is found, in lower case.
    pub(crate) fn visit_terms(&self, mut visit: impl FnMut(&str)) {
        let ids = [&self.queue_id, &self.message_id].into_iter().flatten();
        for id in ids.map(String::as_str).chain([self.original_id()]) {
            visit(&lower_case(id));
        }
        if let Some(ip) = self.client.as_ref().and_then(|client| client.ip) {
            visit(&ip.to_canonical().to_string());
        }
        for address in self.addresses() {
            let address = lower_case(address);
            let Some((_, domain)) = address.rsplit_once('@') else {
                continue;
            };
            visit(&address);
            visit(domain);
            if let Some(user) = without_plus_detail(&address) {
                visit(&user);
            }
        }
    }

    /// Returns the addresses that contain one of these delimiters, in lower case.
    pub(crate) fn possible_subaddresses(
        &self,
        delimiters: RecipientDelimiters,
    ) -> impl Iterator<Item = Address> {
        self.addresses().filter_map(move |text| possible_subaddress(text, delimiters))
    }

    fn addresses(&self) -> impl Iterator<Item = &str> {
        let user = self.client.as_ref().map(|client| &client.user);
        let recipients = self.steps.iter().map(|step| &step.address);
        let addresses = [&self.sender, &self.author].into_iter().chain(user);
        addresses.chain(recipients).filter_map(Option::as_deref)
    }
}

/// Returns `user@domain` in lower case for `user+detail@domain`.
pub(crate) fn without_plus_detail(text: &str) -> Option<String> {
    let plus = RecipientDelimiters::default();
    plus.users(&possible_subaddress(text, plus)?).first().map(address_term)
}

/// Search term of an address.
pub(crate) fn address_term(address: &Address) -> String {
    address.to_string().to_lowercase()
}

/// Parses an address only if it contains a delimiter, which few do.
fn possible_subaddress(text: &str, delimiters: RecipientDelimiters) -> Option<Address> {
    let (local, _) = text.rsplit_once('@')?;
    if !local.contains(|c: char| delimiters.contains(c)) {
        return None;
    }
    Address::parse_lenient(text).ok().map(|address| address.to_lowercase())
}

/// Removes the suffix of a bounce or an automatic reply from a log id.
pub(crate) fn original_id(id: &str) -> &str {
    let is_of_session = |head: &str| {
        let number = head.split_once('.').map_or("", |(_, number)| number);
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    };
    match id.split_once('-') {
        Some((head, _)) if is_of_session(head) => head,
        _ => id,
    }
}

/// Truncates text at a character boundary, and frees the rest.
pub(crate) fn shorten(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push('…');
        text.shrink_to_fit();
    }
}

fn lower_case(text: &str) -> Cow<'_, str> {
    match text.bytes().all(|b| b.is_ascii() && !b.is_ascii_uppercase()) {
        true => Cow::Borrowed(text),
        false => Cow::Owned(text.to_lowercase()),
    }
}
