//! CAPABILITY, and the greeting (RFC 9051 §6.1.1, §7.1).

use mailrook_imap_proto::response::{ImapResponseCode, ResponseStatus};

use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
};

/// Capabilities in every state. APPENDLIMIT and AUTH are added to them.
const BASE_CAPABILITIES: &str = "IMAP4rev1 IMAP4rev2 LITERAL+ ENABLE ID SASL-IR";

/// Capabilities after the login.
const AUTHENTICATED_CAPABILITIES: &str = "NAMESPACE IDLE UIDPLUS UNSELECT MOVE CONDSTORE QRESYNC ESEARCH SEARCHRES WITHIN \
                           PARTIAL SORT SORT=DISPLAY ESORT THREAD=ORDEREDSUBJECT THREAD=REFERENCES \
                           LIST-EXTENDED LIST-STATUS SPECIAL-USE CREATE-SPECIAL-USE CHILDREN STATUS=SIZE MULTIAPPEND CATENATE \
                           BINARY QUOTA QUOTA=RES-STORAGE QUOTA=RES-MESSAGE OBJECTID PREVIEW REPLACE SAVEDATE \
    UTF8=ACCEPT UNAUTHENTICATE INPROGRESS UIDONLY XLIST \
    ACL RIGHTS=kxte LIST-MYRIGHTS METADATA LIST-METADATA NOTIFY";

pub(crate) fn run(session: &mut ImapSession) -> CommandResult {
    let capabilities = capabilities(session);
    session.writer().capability(&capabilities);
    Ok(TaggedResponse::ok("CAPABILITY completed"))
}

/// Sends the greeting, which is the first line of a connection.
pub(crate) fn greet(session: &mut ImapSession) {
    let code = ImapResponseCode::Capability(capabilities(session));
    session.send_untagged(ResponseStatus::Ok, Some(code), "Mailrook ready");
}

/// Capabilities to advertise in the session's current state.
pub(crate) fn capabilities(session: &ImapSession) -> String {
    let supported = supported(session);
    let visible = supported.split(' ').filter(|name| !session.profile.hides(name));
    visible.collect::<Vec<_>>().join(" ")
}

fn supported(session: &ImapSession) -> String {
    let mut capabilities = BASE_CAPABILITIES.to_owned();
    let limit = session.context.settings.append_limit();
    if session.account.is_some() {
        capabilities.push(' ');
        capabilities.push_str(AUTHENTICATED_CAPABILITIES);
        capabilities.push_str(&format!(" APPENDLIMIT={limit}"));
        if !session.stream.is_compressed() {
            capabilities.push_str(" COMPRESS=DEFLATE");
        }
        return capabilities;
    }
    if may_start_tls(session) {
        capabilities.push_str(" STARTTLS");
    }
    if password_permitted(session) {
        let logins = &session.context.logins;
        for mechanism in logins.offered(&session.stream.channel_bindings(), true) {
            capabilities.push_str(" AUTH=");
            capabilities.push_str(mechanism);
        }
    } else {
        // RFC 9051 §6.2.3
        capabilities.push_str(" LOGINDISABLED");
    }
    capabilities
}

/// True if STARTTLS is offered in the current state.
pub(crate) fn may_start_tls(session: &ImapSession) -> bool {
    session.client_info.starttls.is_some() && !session.stream.is_tls() && session.account.is_none()
}

/// True if passwords may be sent on this connection.
pub(crate) fn password_permitted(session: &ImapSession) -> bool {
    session.stream.is_tls() || session.client_info.plaintext_login
}
