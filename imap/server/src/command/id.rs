//! ID (RFC 2971).

use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
};

pub(crate) fn run(
    session: &mut ImapSession,
    of_client: &[(String, Option<String>)],
) -> CommandResult {
    // Dovecot's guard against proxy loops. Any client may lower it; its other fields are ignored.
    for (name, value) in of_client {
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
