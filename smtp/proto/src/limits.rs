//! Limits of sessions and connections, each with its source.

/// Maximum length of a command line, including `<CR><LF>` (RFC 5321 §4.5.3.1.4).
pub const COMMAND_LINE_MAX: usize = 512;

/// Maximum length of MAIL with the parameters of all extensions: SIZE 26 (RFC 1870 §3), BODY 17
/// (RFC 6152 §2), AUTH 500 (RFC 4954 §3), RET and ENVID 107 (RFC 3461 §4), SMTPUTF8 10
/// (RFC 6531 §3.1), REQUIRETLS 11 (RFC 8689 §2).
pub const MAIL_LINE_MAX: usize = COMMAND_LINE_MAX + 26 + 17 + 500 + 107 + 10 + 11;

/// Maximum length of RCPT: NOTIFY and ORCPT add 500 octets (RFC 3461 §4).
pub const RCPT_LINE_MAX: usize = COMMAND_LINE_MAX + 500;

/// Maximum length of an AUTH command or response (RFC 4954 §4).
pub const AUTH_LINE_MAX: usize = 12_288;

/// Maximum number of bytes discarded from an overlong line. Beyond this, the client is not speaking
/// SMTP and the session ends. 64 KiB is five times the longest line that any extension allows.
pub const LINE_DISCARD_MAX: usize = 64 * 1024;

/// Maximum length of a reply line, including the code and `<CR><LF>` (RFC 5321 §4.5.3.1.5).
pub const REPLY_LINE_MAX: usize = 512;

/// Output size at which [`SmtpSession::step`](crate::SmtpSession::step) requests a flush, so that a
/// pipelined flood of `EHLO` cannot grow the buffer without bound.
pub const OUTPUT_MAX: usize = 16 * 1024;

/// Default limit on recipients per message. A server must accept at least 100
/// (RFC 5321 §4.5.3.1.8); the Postfix default is 1,000.
pub const RCPT_MAX_DEFAULT: u32 = 1000;

/// Default limit on messages per connection: MAILMAX (RFC 9422). 10,000 lets a busy client reuse
/// its connection, while connections still get rebalanced across the front ends.
pub const MAIL_MAX_DEFAULT: u32 = 10_000;

/// Default message size limit: 50 MB. Large providers accept 25 to 50 MB, including base64
/// overhead.
pub const SIZE_MAX_DEFAULT: u64 = 50 * 1000 * 1000;

/// Number of syntax or sequence errors that ends the session, like Postfix's
/// `smtpd_hard_error_limit`.
pub const ERRORS_MAX: u32 = 20;

/// Number of rejected senders and recipients, with no message in between, that ends the session.
/// Five times the error limit, because mailing lists contain dead addresses and each costs only a
/// lookup.
pub const REFUSALS_MAX: u32 = 100;

/// Number of RCPT commands beyond RCPTMAX, each deferred with 452, that ends the session. A client
/// that ignores the limit may send many more, and must be able to continue its transaction
/// (RFC 5321 §4.5.3.1.10).
pub const EXCESS_RCPT_MAX: u32 = 10_000;

/// Number of commands that transfer no mail (NOOP, RSET, VRFY, HELP, repeated EHLO, empty chunks)
/// that ends the session, like Postfix's `smtpd_junk_command_limit`.
pub const IDLE_COMMANDS_MAX: u32 = 100;

/// Number of failed AUTH exchanges that ends the session.
pub const AUTH_FAILURES_MAX: u32 = 3;

/// Octets of rejected messages, on top of the size limit, that are read and discarded before the
/// session ends. This lets a client that ignores SIZE receive the rejection.
pub const DISCARDED_TEXT_MAX: u64 = 50 * 1000 * 1000;

/// Maximum length of ENVID (RFC 3461 §4.4).
pub const ENVID_LEN_MAX: usize = 100;

/// Maximum length of ORCPT (RFC 3461 §4.2).
pub const ORCPT_LEN_MAX: usize = 500;

/// Maximum length of the HELO name, the same as for a domain (RFC 5321 §4.5.3.1.2).
pub const HELLO_NAME_LEN_MAX: usize = 255;

/// Maximum line length in a remote host's reply: eight times [`REPLY_LINE_MAX`], because hosts put
/// long URLs in rejections.
pub const REMOTE_LINE_MAX: usize = 4096;

/// Maximum number of lines in a remote host's reply. An EHLO reply has about twenty; banners with
/// legal notices have more.
pub const REMOTE_LINES_MAX: usize = 128;

/// Maximum size of a remote host's reply: 128 lines of 512 octets.
pub const REMOTE_REPLY_MAX: usize = 64 * 1024;

/// Maximum length of the reply text kept in an outcome: two lines of 512 octets.
pub const REMOTE_TEXT_LEN_MAX: usize = 1024;

/// Maximum number of pipelined commands awaiting a reply (RFC 2920 §3.1). Their replies, at 512
/// octets each, fit in any host's send buffer, so the two sides cannot deadlock.
pub const PIPELINE_MAX: usize = 32;

/// Size of a BDAT chunk. A smaller message is sent as a single BDAT LAST.
pub const CHUNK_LEN: usize = 64 * 1024;

/// Maximum number of unacknowledged BDAT commands: one is sent while the previous one awaits its
/// reply.
pub const CHUNKS_MAX: usize = 2;
