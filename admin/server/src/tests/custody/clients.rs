//! Kinds of SMTP clients: their configuration, and separately the rights that the manual gives them.
//! Imports nothing of Mailrook.

/// Sender that the entries name. Its domain is the only one that may sign their mail.
pub const OWN_SENDER: &str = "app@legacy.test";

/// Address in a local domain that has a DKIM key, and to which no client has a right.
pub const OTHER_SENDER: &str = "boss@other.test";

pub const CONFIGURATION: &str = "
[[smtp_client]]
preset = 'gateway'
networks = ['198.51.100.1/32']
spam_header = 'X-Spam-Flag'

[[smtp_client]]
preset = 'mta'
networks = ['198.51.100.2/32']
signing_domains = ['legacy.test']

[[smtp_client]]
preset = 'mta'
networks = ['198.51.100.3/32']
signing_domains = ['legacy.test']
gateway = true
spam_header = 'X-Spam-Flag'

[[smtp_client]]
preset = 'list-manager'
networks = ['198.51.100.4/32']
senders = ['@legacy.test']

[[smtp_client]]
preset = 'application'
networks = ['198.51.100.5/32']
senders = ['app@legacy.test']

[[smtp_client]]
preset = 'device'
networks = ['198.51.100.6/32']
senders = ['app@legacy.test']

[[smtp_client]]
preset = 'device'
networks = ['198.51.100.7/32']
senders = ['app@legacy.test']
relay = false
hooks = false

[[smtp_client]]
preset = 'application'
local_users = ['www-data']

[[smtp_client]]
preset = 'device'
networks = ['198.51.100.8/32']
senders = ['app@legacy.test']

[[smtp_client]]
preset = 'gateway'
networks = ['198.51.100.9/32']
hooks = false
gateway = false
senders_authenticated = true

[[smtp_client]]
preset = 'application'
logins = ['*']
";

/// Client without a login. Its discriminant is the last byte of its IP address, if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    Gateway = 1,
    Mta,
    RelayingGateway,
    ListManager,
    Application,
    Device,
    /// Device that may not relay, and whose mail skips the hooks.
    InternalDevice,
    Relay,
    Trusted,
    Stranger,
    Sendmail,
    SendmailApplication,
}

/// Claims that a client makes about a message.
#[derive(Clone, Copy, Debug)]
pub struct ClientMail {
    pub client: Client,
    pub envelope: &'static str,
    pub author: &'static str,
    /// True if the topmost `Received` field names the host that SPF authorises. The second always does.
    pub names_authorised_host: bool,
    pub is_tagged_as_spam: bool,
}

impl Client {
    pub const ALL: [Client; 12] = [
        Client::Gateway,
        Client::Mta,
        Client::RelayingGateway,
        Client::ListManager,
        Client::Application,
        Client::Device,
        Client::InternalDevice,
        Client::Relay,
        Client::Trusted,
        Client::Stranger,
        Client::Sendmail,
        Client::SendmailApplication,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Client::Gateway => "gateway",
            Client::Mta => "MTA",
            Client::RelayingGateway => "gateway that relays",
            Client::ListManager => "list manager",
            Client::Application => "application",
            Client::Device => "device",
            Client::InternalDevice => "device without relaying and hooks",
            Client::Relay => "device with the preset's defaults",
            Client::Trusted => "unfiltered client",
            Client::Stranger => "client without an entry",
            Client::Sendmail => "sendmail",
            Client::SendmailApplication => "sendmail with an entry",
        }
    }

    /// Returns the user who runs `sendmail`; `None` for a client on the network.
    pub fn unix_user(self) -> Option<&'static str> {
        match self {
            Client::Sendmail => Some("cron"),
            Client::SendmailApplication => Some("www-data"),
            _ => None,
        }
    }

    pub fn is_gateway(self) -> bool {
        matches!(self, Client::Gateway | Client::RelayingGateway)
    }

    pub fn skips_hooks(self) -> bool {
        matches!(self, Client::InternalDevice | Client::Trusted)
    }
}

impl ClientMail {
    pub fn may_relay(&self) -> bool {
        self.is_within_rights() && self.client != Client::InternalDevice
    }

    /// True unless the message counts as inbound mail.
    pub fn is_submission(&self, has_remote_recipient: bool) -> bool {
        let is_own = self.envelope == OWN_SENDER && !self.client.is_gateway();
        self.is_within_rights() && (is_own || has_remote_recipient)
    }

    /// True if the envelope sender cannot have been forged.
    pub fn is_sender_verified(&self, is_submission: bool) -> bool {
        match self.client {
            Client::Trusted => true,
            Client::Sendmail | Client::SendmailApplication => self.envelope == OWN_SENDER,
            _ if is_submission => [OWN_SENDER, OTHER_SENDER].contains(&self.envelope),
            client => {
                client.is_gateway()
                    && self.names_authorised_host
                    && self.envelope.ends_with("@spf.test")
            }
        }
    }

    fn is_within_rights(&self) -> bool {
        match self.client {
            Client::Gateway | Client::Trusted | Client::Stranger => false,
            Client::Mta | Client::RelayingGateway => true,
            Client::ListManager | Client::Application | Client::SendmailApplication => {
                self.envelope == OWN_SENDER
            }
            Client::Device | Client::InternalDevice | Client::Relay | Client::Sendmail => {
                self.envelope == OWN_SENDER && self.author == OWN_SENDER
            }
        }
    }
}
