//! Names that programs use for this machine, as in `root@localhost`. Such an address is treated as
//! unqualified.

use mailrook_sender::is_system_user;
use mailrook_types::{Address, Domain};

use crate::{RelayPermission, SmtpServerSettings};

/// True for `localhost` and the machine's short names, with or without `.localdomain`. Such a name
/// never refers to a remote host.
pub(crate) fn is_short_name(domain: &Domain, settings: &SmtpServerSettings) -> bool {
    let name = domain.as_str();
    let name = name.strip_suffix(".localdomain").unwrap_or(name);
    let mut own = settings.system_names.iter().chain([&settings.hostname]);
    name == "localhost" || own.any(|own| own.as_str().split('.').next() == Some(name))
}

/// Returns the replacement for a sender at one of the machine's names, unless the client may use
/// the sender as is. Fully qualified system names apply to senders only, because a web server is
/// often named after a domain whose mail is hosted externally.
pub(crate) fn qualify_sender(
    sender: &Address,
    permission: &RelayPermission,
    settings: &SmtpServerSettings,
) -> Option<Address> {
    let domain = &sender.domain;
    // `/etc/mailname` is often the mail domain itself; a disallowed sender in that domain is
    // another user's address.
    let is_system_name = settings.system_names.contains(domain) && *domain != permission.domain;
    let is_own = is_short_name(domain, settings) || is_system_name;
    (is_own && !permission.is_sender_allowed(sender))
        .then(|| permission.qualify(sender.local.clone()))
}

/// Like [`qualify_sender`], for MAIL. It also replaces the hostname with the mail domain in the
/// address of a program or system user, because the queue cannot deliver a bounce to the hostname.
pub(crate) fn qualify_reverse_path(
    sender: &Address,
    permission: &RelayPermission,
    settings: &SmtpServerSettings,
) -> Option<Address> {
    qualify_sender(sender, permission, settings).or_else(|| {
        let moved = Address { local: sender.local.clone(), domain: permission.domain.clone() };
        let is_at_host = sender.domain == settings.hostname
            && (permission.is_for_programs() || is_system_user(&sender.local));
        (is_at_host && permission.is_sender_allowed(&moved)).then_some(moved)
    })
}
