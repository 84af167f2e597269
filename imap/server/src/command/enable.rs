//! ENABLE (RFC 9051 §6.3.1, RFC 7162 §3.2.3, RFC 6855 §3, RFC 9586 §3).

use crate::{
    command_result::{CommandResult, TaggedResponse},
    recent::RecentMessages,
    session::ImapSession,
};

pub(crate) fn run(session: &mut ImapSession, names: &[String]) -> CommandResult {
    session.account()?;
    let mut enabled = Vec::new();
    for name in names.iter().filter(|name| !session.profile.hides(name)) {
        let name = match name.as_str() {
            "IMAP4REV2" => {
                session.enabled.imap4rev2 = true;
                if let Some(selected) = &mut session.selected {
                    selected.recent = RecentMessages::default();
                }
                session.framer.set_utf8(true);
                "IMAP4rev2"
            }
            "UTF8=ACCEPT" => {
                session.enabled.utf8_accept = true;
                session.framer.set_utf8(true);
                "UTF8=ACCEPT"
            }
            "UIDONLY" => {
                session.enabled.uid_only = true;
                "UIDONLY"
            }
            "CONDSTORE" => {
                session.enabled.condstore = true;
                "CONDSTORE"
            }
            // RFC 7162 §3.2.3: QRESYNC enables CONDSTORE as well.
            "QRESYNC" => {
                session.enabled.condstore = true;
                session.enabled.qresync = true;
                "QRESYNC"
            }
            // Unknown extensions are ignored.
            _ => continue,
        };
        if !enabled.contains(&name) {
            enabled.push(name);
        }
    }
    session.writer().enabled(enabled.iter().copied());
    let condstore = enabled.contains(&"CONDSTORE") || enabled.contains(&"QRESYNC");
    if condstore {
        // RFC 7162 §3.1.2.1: the client may have ignored the MODSEQ in SELECT's response.
        session.send_mod_seq();
    }
    Ok(TaggedResponse::ok("ENABLE completed"))
}
