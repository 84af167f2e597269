//! Adapter for external filters (`mailrook_hooks`).

use mailrook_hooks::smtp_filter::{self as mail_filter, FilterResult, RecipientInfo};
use mailrook_hooks::{HookClientInfo, HookNote, HookSession, HookTlsInfo, MailFrom, RcptTo};
use mailrook_smtp_proto::{BodyType, MailCommand};
use mailrook_types::Address;

use crate::spam_report::SpamReport;

/// Hook session for one connection.
pub(crate) struct HookAdapter(pub(crate) HookSession);

/// Details of the client's EHLO or HELO.
#[derive(Clone, Debug)]
pub(crate) struct HelloDetails {
    pub(crate) name: String,
    pub(crate) is_well_formed: bool,
    pub(crate) tls: Option<HookTlsInfo>,
}

impl HelloDetails {
    pub(crate) fn new(hello: mail_filter::HelloInfo<'_>) -> HelloDetails {
        HelloDetails {
            name: hello.name.as_str().to_owned(),
            is_well_formed: hello.name.is_well_formed(),
            tls: hello.tls.map(|tls| HookTlsInfo {
                version: tls.version.to_owned(),
                cipher: tls.cipher.to_owned(),
            }),
        }
    }
}

impl HookAdapter {
    /// Passes MAIL to the hooks. `name` is the client's confirmed host name.
    pub(crate) async fn mail(
        &mut self,
        client: &mail_filter::SmtpConnectionInfo,
        name: Option<String>,
        hello: Option<&HelloDetails>,
        user: Option<&Address>,
        mail: &MailCommand,
    ) -> FilterResult {
        let client = HookClientInfo {
            ip: client.ip,
            port: client.port,
            name,
            helo: hello.map_or_else(String::new, |hello| hello.name.clone()),
            tls: hello.and_then(|hello| hello.tls.clone()),
            user: user.map(Address::to_string),
            hostname: client.hostname.clone(),
        };
        let sender =
            MailFrom { reverse_path: mail.reverse_path.clone(), parameters: parameters(mail) };
        self.0.mail(&client, &sender).await
    }

    /// Passes RCPT to the hooks.
    pub(crate) async fn rcpt(&mut self, rcpt: &RecipientInfo<'_>) -> FilterResult {
        let recipient = RcptTo { address: rcpt.address.clone(), parameters: Vec::new() };
        self.0.rcpt(&recipient).await
    }
}

/// Parameters of MAIL that filters use.
fn parameters(mail: &MailCommand) -> Vec<String> {
    let body = mail.body.as_ref().map(|body| match body {
        BodyType::SevenBit => "BODY=7BIT",
        BodyType::EightBitMime => "BODY=8BITMIME",
        BodyType::BinaryMime => "BODY=BINARYMIME",
    });
    let size = mail.size.map(|size| format!("SIZE={size}"));
    let utf8 = mail.smtputf8.then(|| "SMTPUTF8".to_owned());
    let body = body.map(str::to_owned);
    [size, body, utf8].into_iter().flatten().collect()
}

/// Adds the hooks' notes to the spam report.
pub(crate) fn add_hook_notes(notes: &[HookNote], report: &mut SpamReport) {
    for note in notes {
        if note.failed {
            report.add_unknown("hooks");
        } else {
            let text = note.text.replace(' ', "_");
            report.add_note(hook_label(&note.hook), text);
        }
    }
}

/// Describes the hooks that quarantined a message, as in `clamav (Eicar)`; `None` if none did.
pub(crate) fn quarantine_text(notes: &[HookNote]) -> Option<Box<str>> {
    let describe = |note: &HookNote| format!("{} ({})", note.hook, note.text);
    let hooks = Vec::from_iter(notes.iter().map(describe));
    (!hooks.is_empty()).then(|| hooks.join(", ").into())
}

/// Returns a hook's name as a single word.
fn hook_label(hook: &str) -> String {
    let printable = |c: char| {
        if c.is_ascii_alphanumeric() { c } else { '-' }
    };
    hook.chars().take(40).map(printable).collect()
}
