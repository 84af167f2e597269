//! Commands that real clients sent to other servers, from public bug reports on GitHub.

use super::{
    rig::Rig,
    submission::{secure, user},
};

#[tokio::test]
async fn submission_accepts_any_helo_name_and_prompts_as_outlook_expects() {
    let rig = Rig::new().await;
    for name in [
        "DESKTOP3507CDS", // Outlook: msimerson/Mail-Toaster-6#202
        "_",              // nextcloud/server#14941
        "mantis.*",       // PHPMailer/PHPMailer#1258
        "PhpStorm 9.0.3", // PHPMailer/PHPMailer#1011
    ] {
        // The prompt must be "Username:" (stalwartlabs/stalwart#400, mjl-/mox#223).
        let script = format!(
            "C: EHLO {name}
             S: 250
             C: AUTH LOGIN
             S: 334 VXNlcm5hbWU6
             C: dXNlcjFAZXhhbXBsZS50ZXN0
             S: 334 UGFzc3dvcmQ6
             C: c2VjcmV0
             S: 235
             C: MAIL FROM:<user1@example.test>
             S: 250
             C: RCPT TO:<user1@example.test>
             S: 250"
        );
        secure(&rig).await.talk(&script).await;
    }
}

/// Dovecot's workarounds `whitespace-before-path` and `mailbox-for-path`.
#[tokio::test]
async fn paths_may_follow_whitespace_or_lack_brackets() {
    let rig = Rig::new().await;
    for path in ["  <user1@example.test>", "\t<user1@example.test>", "user1@example.test"] {
        let script = format!("C: MAIL FROM:{path}\nS: 250\nC: RCPT TO:{path}\nS: 250");
        user(&rig).await.talk(&script).await;
    }
}
