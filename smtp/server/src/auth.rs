//! Mechanisms that AUTH offers (RFC 4954), and replies to failed logins. `mailrook-auth` does the login itself.

use mailrook_auth::{LoginFailure, LoginServices};
use mailrook_net::Stream;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};

/// SASL mechanisms for a connection: none without TLS, unless `plaintext` allows it.
pub(crate) fn offered_mechanisms(
    logins: &LoginServices,
    stream: &Stream,
    plaintext: bool,
) -> Vec<&'static str> {
    let permitted = stream.is_tls() || plaintext;
    let bindings = mailrook_auth::channel_bindings(stream);
    logins.offered(&bindings, permitted).collect()
}

/// Reply to a failed login (RFC 4954 §4, §6).
pub(crate) fn auth_failure_reply(failure: LoginFailure) -> SmtpReply {
    let (code, enhanced) = match failure {
        LoginFailure::Credentials | LoginFailure::AppPasswordNeeded => {
            (ReplyCode::AuthFailed535, EnhancedCode::BAD_CREDENTIALS)
        }
        LoginFailure::Malformed => (ReplyCode::ParameterError501, EnhancedCode::SYNTAX),
        LoginFailure::NotOffered => {
            (ReplyCode::ParameterNotImplemented504, EnhancedCode::INVALID_ARGUMENTS)
        }
        LoginFailure::Unavailable | LoginFailure::TooManySessions | LoginFailure::HomeElsewhere => {
            (ReplyCode::TemporaryAuthFailure454, EnhancedCode::SECURITY)
        }
    };
    SmtpReply::new(code, enhanced, failure.text())
}
