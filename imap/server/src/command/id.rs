//! ID (RFC 2971).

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
    for (name, value) in of_client {
        if name.eq_ignore_ascii_case("name") && session.profile.name().is_none() {
            identify(session, value.as_deref());
        }
        // Dovecot's guard against proxy loops. Any client may lower it.
        if name.eq_ignore_ascii_case("x-proxy-ttl")
            && let Some(Ok(ttl)) = value.as_deref().map(str::parse::<u8>)
        {
            session.proxy_ttl = session.proxy_ttl.min(ttl);
        }
    }
    let mut fields = vec![("name", Some("Mailrook"))];
    // Do not reveal the version before login.
    if session.account.is_some() {
        fields.push(("version", Some(env!("CARGO_PKG_VERSION"))));
    }
    session.writer().id(fields);
    Ok(TaggedResponse::ok("ID completed"))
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
