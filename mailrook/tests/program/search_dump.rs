//! The search index survives a graceful restart.

use rustix::process::Signal;

use crate::harness::{Dev, Session, files_below};

#[test]
fn search_index_is_saved_at_shutdown_and_loaded_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let has_dump = || files_below(dir.path()).iter().any(|file| file.ends_with("search-index"));
    for is_restart in [false, true] {
        assert_eq!(has_dump(), is_restart);
        let arguments = ["--plaintext", "--data", dir.path().to_str().unwrap()];
        let dev = Dev::start(&arguments, &[("MAILROOK_LOG", "info")]);
        assert!(!has_dump());
        let [user, password] =
            ["user", "password"].map(|name| dev.info["accounts"][0][name].as_str().unwrap());
        let (mut session, _) = Session::open(dev.port("imap"));
        let mut imap = |command: &str| {
            let reply = session.tagged("a", command);
            assert!(reply.contains("a OK"), "{reply}");
            reply
        };
        imap(&format!("LOGIN {user} {password}"));
        imap("SELECT INBOX");
        if !is_restart {
            imap("APPEND INBOX {15+}\r\nTo: a\r\n\r\nhay.\r\n");
            for _ in 0..9 {
                imap("COPY 1:* INBOX");
            }
            imap("APPEND INBOX {17+}\r\nTo: a\r\n\r\nneedle\r\n");
        }
        assert!(imap("SEARCH TEXT needle").contains("* SEARCH 513"));
        imap("LOGOUT");
        assert_eq!(dev.log().contains("loaded the saved search index"), is_restart);
        assert_eq!(dev.end(Signal::TERM), Some(0));
    }
}
