//! Filtering that a client's `[[smtp_client]]` entry asks for.

use mailrook_net::IpNetwork;

/// Filtering of one client's mail. The default is that of a stranger. Only `hooks` applies to
/// submitted mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiltering {
    /// True if the hooks run.
    pub hooks: bool,
    /// True if the built-in spam filter runs.
    pub spam_filter: bool,
    /// True if the client receives mail for this site, and names the original client in the header.
    pub is_gateway: bool,
    /// True if the client's senders count as authenticated, without SPF or DKIM.
    pub senders_authenticated: bool,
    /// Header field in which the client marks spam.
    pub spam_header: Option<String>,
    /// Beginning of that field's value for spam, in any case.
    pub spam_value: String,
    /// Networks of a gateway's own hosts, whose hops are skipped in `Received`.
    pub own_hops: Vec<IpNetwork>,
}

impl Default for ClientFiltering {
    fn default() -> ClientFiltering {
        ClientFiltering {
            hooks: true,
            spam_filter: true,
            is_gateway: false,
            senders_authenticated: false,
            spam_header: None,
            spam_value: String::new(),
            own_hops: Vec::new(),
        }
    }
}
