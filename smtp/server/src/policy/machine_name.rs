//! Names by which programs mean this machine, as in `root@localhost`. Such an address counts as one without a domain.

use mailrook_sender::is_system_user;
use mailrook_types::{Address, Domain};

use crate::{RelayPermission, SmtpServerSettings};

/// True for `localhost` and the machine's short names, also in `.localdomain`. No other system has such a name.
pub(crate) fn is_short_name(domain: &Domain, settings: &SmtpServerSettings) -> bool {
    let name = domain.as_str();
    let name = name.strip_suffix(".localdomain").unwrap_or(name);
    let mut own = settings.system_names.iter().chain([&settings.hostname]);
    name == "localhost" || own.any(|own| own.as_str().split('.').next() == Some(name))
}

/// Replacement for a sender at one of the machine's names, unless the client may use it as it is. Full system names
/// count for senders only: a web server is often named after a domain whose mail is hosted elsewhere.
pub(crate) fn qualify_sender(
    sender: &Address,
    permission: &RelayPermission,
    settings: &SmtpServerSettings,
) -> Option<Address> {
    let domain = &sender.domain;
    // `/etc/mailname` is often the mail domain itself, where a sender that is not allowed is a colleague's address.
    let is_system_name = settings.system_names.contains(domain) && *domain != permission.domain;
    let is_own = is_short_name(domain, settings) || is_system_name;
    (is_own && !permission.is_sender_allowed(sender))
        .then(|| permission.qualify(sender.local.clone()))
}

/// Like [`qualify_sender`], for MAIL. It also moves a program or system user at the hostname into the domain, as the queue cannot
/// deliver a bounce to the hostname.
pub(crate) fn qualify_reverse_path(
    sender: &Address,
    permission: &RelayPermission,
    settings: &SmtpServerSettings,
) -> Option<Address> {
    qualify_sender(sender, permission, settings).or_else(|| {
        let moved = Address {
            local: sender.local.clone(),
            domain: permission.domain.clone(),
        };
        let is_at_host = sender.domain == settings.hostname
            && (permission.is_for_programs() || is_system_user(&sender.local));
        (is_at_host && permission.is_sender_allowed(&moved)).then_some(moved)
    })
}
