//! ID (RFC 2971).

use std::net::IpAddr;

use super::capability::capabilities;
use crate::{
    client_profile::ClientProfile,
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
};

pub(crate) fn run(
    session: &mut ImapSession,
    of_client: &[(String, Option<String>)],
) -> CommandResult {
    let mut named = None;
    for (name, value) in of_client {
        if name.eq_ignore_ascii_case("name") && session.profile.name().is_none() {
            identify(session, value.as_deref());
        }
        // Dovecot's field for the client of a proxy or webmail server.
        if name.eq_ignore_ascii_case("x-originating-ip")
            && let Some(Ok(address)) = value.as_deref().map(str::parse::<IpAddr>)
        {
            named = Some(address.to_canonical());
        }
        // Dovecot's guard against proxy loops. Any client may lower it.
        if name.eq_ignore_ascii_case("x-proxy-ttl")
            && let Some(Ok(ttl)) = value.as_deref().map(str::parse::<u8>)
        {
            session.proxy_ttl = session.proxy_ttl.min(ttl);
        }
    }
    if let Some(address) = named {
        name_client(session, address);
    }
    let mut fields = vec![("name", Some("Mailrook"))];
    // Do not reveal the version before login.
    if session.account.is_some() {
        fields.push(("version", Some(env!("CARGO_PKG_VERSION"))));
    }
    session.writer().id(fields);
    Ok(TaggedResponse::ok("ID completed"))
}

/// Accepts the address of a front end's client.
///
/// An address that was named before the login is final: a proxy passes on its client's own commands
/// afterwards. Otherwise the latest applies, because SOGo reuses a connection for all of a user's
/// devices, and names the client of each request.
fn name_client(session: &ImapSession, address: IpAddr) {
    let (info, logins) = (&session.client_info, &session.context.logins);
    let login = session.account.as_ref().map(|account| account.front_end_login.as_deref());
    match login {
        None if logins.is_front_end(info.ip) => info.registration.set_originating_ip(Some(address)),
        Some(Some(login)) => {
            if info.registration.originating_ip() != Some(address) {
                info.registration.set_originating_ip(Some(address));
                let client = info.ip.map(|ip| tracing::field::display(ip.to_canonical()));
                let user = login.user();
                tracing::info!(client, originating_ip = %address, user, "front end named its client");
            }
            login.record(info.addresses(), logins);
        }
        _ => {}
    }
}

/// Applies the workarounds for a client. RFC 2971 §3 forbids this use of its name, but the
/// alternative is to withhold an extension from every client.
fn identify(session: &mut ImapSession, name: Option<&str>) {
    let before = capabilities(session);
    *session.profile = ClientProfile::new(name, &session.context);
    let after = capabilities(session);
    if after != before {
        session.writer().capability(&after);
    }
    // A name that arrives earlier is logged with the login.
    if session.account.is_some()
        && let Some(client) = session.profile.name()
    {
        tracing::info!(client_name = client, "client identified");
    }
}
