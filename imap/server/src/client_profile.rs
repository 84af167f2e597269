//! The client software of an IMAP session, and the workarounds that apply to it.

use crate::MailAccessContext;

/// Maximum length of a client's name in characters; the rest is ignored. Real names have under 40.
const NAME_LEN_MAX: usize = 64;

/// Name of the client software, and the capabilities hidden from it.
pub(crate) struct ClientProfile {
    name: Option<String>,
    hidden: Vec<&'static str>,
}

impl ClientProfile {
    /// Applies the current settings to a client with this `name` in its ID command.
    pub(crate) fn new(name: Option<&str>, context: &MailAccessContext) -> ClientProfile {
        let name = name.unwrap_or_default().chars().filter(|c| !c.is_control());
        let name: String = name.take(NAME_LEN_MAX).collect();
        let name = Some(name.trim()).filter(|name| !name.is_empty());
        ClientProfile {
            hidden: context.reloaded.lock().hidden_from(name),
            name: name.map(str::to_owned),
        }
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// True if the capability is hidden. A name also covers its values, as in `APPENDLIMIT=1000`.
    pub(crate) fn hides(&self, capability: &str) -> bool {
        let base = capability.split_once('=').map_or(capability, |(base, _)| base);
        (self.hidden.iter())
            .any(|name| name.eq_ignore_ascii_case(capability) || name.eq_ignore_ascii_case(base))
    }
}
