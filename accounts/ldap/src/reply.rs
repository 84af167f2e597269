//! Interprets LDAP result codes as a verdict on a password, or as a failure with its remedy.

use ldap3::{
    LdapResult,
    asn1::{TagClass, parse_tag},
};
use mailrook_config::LdapPreset;

use crate::{BindVerdict, entry::printable};

// RFC 4511 Appendix A
pub(crate) const SUCCESS: u32 = 0;
const TIME_LIMIT_EXCEEDED: u32 = 3;
const SIZE_LIMIT_EXCEEDED: u32 = 4;
const STRONGER_AUTH_REQUIRED: u32 = 8;
const REFERRAL: u32 = 10;
const ADMIN_LIMIT_EXCEEDED: u32 = 11;
const CONFIDENTIALITY_REQUIRED: u32 = 13;
const CONSTRAINT_VIOLATION: u32 = 19;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
const INAPPROPRIATE_AUTHENTICATION: u32 = 48;
const INVALID_CREDENTIALS: u32 = 49;
const INSUFFICIENT_ACCESS_RIGHTS: u32 = 50;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;
const UNWILLING_TO_PERFORM: u32 = 53;

/// Password policy control (draft-behera-ldap-password-policy), which gives the reason for a failed
/// bind.
pub(crate) const PASSWORD_POLICY_OID: &str = "1.3.6.1.4.1.42.2.27.8.5.1";

pub(crate) const NOT_LISTED: BindVerdict = BindVerdict::NOT_LISTED;
pub(crate) const DISABLED: BindVerdict = BindVerdict::Refused("the account is disabled");
const LOCKED: BindVerdict = BindVerdict::Refused("the account is locked");
const EXPIRED: BindVerdict = BindVerdict::Refused("the account has expired");
const PASSWORD_EXPIRED: BindVerdict = BindVerdict::Refused("the password has expired");
const MUST_CHANGE: BindVerdict = BindVerdict::Refused("the password must be changed first");

/// Failure of a request to one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub kind: FailureKind,
    /// Description of the cause and its remedy. It contains no secrets.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The connection has ended; a new one may work.
    Disconnected,
    /// The server is unusable for all logins.
    Server,
    /// The failure affects only this request; the server is not marked as down.
    Request,
}

impl Failure {
    pub fn new(kind: FailureKind, text: impl Into<String>) -> Failure {
        let text = text.into();
        Failure { kind, text }
    }

    pub fn server(text: impl Into<String>) -> Failure {
        Failure::new(FailureKind::Server, text)
    }
}

/// Interprets the result of a user's bind. Only `invalidCredentials` can mean a wrong password.
pub(crate) fn verdict(result: &LdapResult) -> Result<BindVerdict, Failure> {
    let failure = |kind| {
        let text = format!("the user's bind failed: {}", describe(result));
        Err(Failure::new(kind, text))
    };
    let says = |words: &str| result.text.to_lowercase().contains(words);
    Ok(match (result.rc, policy_error(result)) {
        (SUCCESS | INVALID_CREDENTIALS, Some(0)) => PASSWORD_EXPIRED,
        (SUCCESS | INVALID_CREDENTIALS | CONSTRAINT_VIOLATION, Some(1)) => LOCKED,
        (SUCCESS, Some(2)) => MUST_CHANGE,
        (SUCCESS, _) => BindVerdict::Accepted,
        (INVALID_CREDENTIALS, _) => match windows_error(&result.text) {
            None if says("password expired") => PASSWORD_EXPIRED,
            None | Some(0x52e | 0x56 | 0x57) => BindVerdict::WrongPassword,
            // No logon server, no such domain, no resources, RPC server unavailable.
            Some(0x51f | 0x54b | 0x5aa | 0x6ba) => return failure(FailureKind::Request),
            Some(0x525) => NOT_LISTED,
            Some(0x530) => BindVerdict::Refused("logins are not allowed at this time of day"),
            Some(0x531) => BindVerdict::Refused("logins are restricted to certain computers"),
            Some(0x532) => PASSWORD_EXPIRED,
            Some(0x533) => DISABLED,
            Some(0x701) => EXPIRED,
            Some(0x773) => MUST_CHANGE,
            Some(0x775) => LOCKED,
            Some(_) => BindVerdict::Refused("a policy of the domain forbids the login"),
        },
        (NO_SUCH_OBJECT, _) => NOT_LISTED,
        (INAPPROPRIATE_AUTHENTICATION, _) => BindVerdict::Refused("the entry has no password"),
        // 389 Directory Server and FreeIPA give the reason only as text.
        (CONSTRAINT_VIOLATION, _) => LOCKED,
        (UNWILLING_TO_PERFORM, _) if says("failed logins") || says("locked") => LOCKED,
        (UNWILLING_TO_PERFORM, _) if says("inactivated") => DISABLED,
        (UNWILLING_TO_PERFORM, _) if says("expired") => EXPIRED,
        (BUSY | UNAVAILABLE, _) => return failure(FailureKind::Server),
        _ => return failure(FailureKind::Request),
    })
}

/// Converts a bind verdict into the outcome of a diagnostic step.
pub(crate) fn describe_verdict(verdict: BindVerdict) -> Result<String, String> {
    match verdict {
        BindVerdict::Accepted => Ok("the password is accepted".to_owned()),
        BindVerdict::WrongPassword => Err("the password is wrong".to_owned()),
        BindVerdict::Refused(reason) => Err(reason.to_owned()),
        BindVerdict::TimedOut => Err("the bind timed out".to_owned()),
    }
}

/// Checks the result of the service account's bind.
pub(crate) fn check_service_bind(result: &LdapResult) -> Result<(), Failure> {
    let remedy = match (result.rc, verdict(result)) {
        (_, Ok(BindVerdict::Accepted)) => return Ok(()),
        (STRONGER_AUTH_REQUIRED | CONFIDENTIALITY_REQUIRED, _) => {
            "; the server requires TLS: use ldaps://, or set ldap.ca_file".to_owned()
        }
        (INVALID_DN_SYNTAX, _) => "; ldap.bind_dn must be the account's full DN".to_owned(),
        (NO_SUCH_OBJECT, _) | (_, Ok(BindVerdict::WrongPassword)) => {
            "; check ldap.bind_dn and the password in ldap.bind_password_file".to_owned()
        }
        (_, Ok(BindVerdict::Refused(reason))) => format!("; {reason}"),
        (_, Ok(BindVerdict::TimedOut) | Err(_)) => String::new(),
    };
    let cause = describe(result);
    Err(Failure::server(format!("the service account cannot bind: {cause}{remedy}")))
}

/// Checks the result of a search. Anything but success means that entries may be missing.
pub(crate) fn check_search(
    result: &LdapResult,
    base: &str,
    preset: LdapPreset,
) -> Result<(), Failure> {
    let (kind, remedy) = match result.rc {
        SUCCESS => return Ok(()),
        TIME_LIMIT_EXCEEDED | SIZE_LIMIT_EXCEEDED | ADMIN_LIMIT_EXCEEDED => {
            (FailureKind::Request, limit_remedy(preset))
        }
        REFERRAL => (
            FailureKind::Server,
            "; this server does not hold the subtree, and referrals are not followed: check \
             ldap.base_dn, ldap.group_base_dn and ldap.urls",
        ),
        NO_SUCH_OBJECT | INVALID_DN_SYNTAX | INSUFFICIENT_ACCESS_RIGHTS => (
            FailureKind::Server,
            "; check ldap.base_dn and ldap.group_base_dn, and that the service account may read them",
        ),
        _ => (FailureKind::Server, ""),
    };
    let (base, cause) = (printable(base), describe(result));
    let text = format!("the search in {base} failed: {cause}{remedy}");
    Err(Failure::new(kind, text))
}

fn limit_remedy(preset: LdapPreset) -> &'static str {
    match preset {
        LdapPreset::OpenLdap => {
            "; lift the service account's limits: add `olcLimits: dn.exact=\"BIND_DN\" \
             size=unlimited time=unlimited` to the database's entry in cn=config"
        }
        LdapPreset::ActiveDirectory => {
            "; narrow ldap.base_dn or the filters, or raise MaxQueryDuration and MaxResultSetSize \
             in the domain's LDAP policy"
        }
        LdapPreset::FreeIpa => {
            "; lift the service account's limits: set nsSizeLimit, nsLookThroughLimit, \
             nsPagedSizeLimit and nsPagedLookThroughLimit to -1 in its entry"
        }
    }
}

/// Formats a result code with the server's diagnostic message.
fn describe(result: &LdapResult) -> String {
    let name = match result.rc {
        SUCCESS => "restricted by the password policy",
        TIME_LIMIT_EXCEEDED => "time limit exceeded",
        SIZE_LIMIT_EXCEEDED => "size limit exceeded",
        STRONGER_AUTH_REQUIRED => "stronger authentication required",
        REFERRAL => "referral",
        ADMIN_LIMIT_EXCEEDED => "administrative limit exceeded",
        CONFIDENTIALITY_REQUIRED => "confidentiality required",
        NO_SUCH_OBJECT => "no such object",
        INVALID_DN_SYNTAX => "invalid DN syntax",
        INVALID_CREDENTIALS => "invalid credentials",
        INSUFFICIENT_ACCESS_RIGHTS => "insufficient access rights",
        BUSY => "server is busy",
        UNAVAILABLE => "server is unavailable",
        UNWILLING_TO_PERFORM => "server is unwilling to perform",
        _ => "error",
    };
    let words = printable(result.refs.first().unwrap_or(&result.text));
    match words.is_empty() {
        true => format!("{name} (LDAP result {})", result.rc),
        false => format!("{name} (LDAP result {}: {words})", result.rc),
    }
}

/// Extracts the Windows error from a message such as `AcceptSecurityContext error, data 52e, v4563`.
fn windows_error(message: &str) -> Option<u32> {
    let (_, rest) = message.split_once(", data ")?;
    let digits = rest.split(|c: char| !c.is_ascii_hexdigit()).next()?;
    u32::from_str_radix(digits, 16).ok()
}

/// Returns the `error` field of the password policy control.
fn policy_error(result: &LdapResult) -> Option<u8> {
    let mut controls = result.ctrls.iter().map(|control| &control.1);
    let control = controls.find(|control| control.ctype == PASSWORD_POLICY_OID)?;
    let (_, value) = parse_tag(control.val.as_deref()?).ok()?;
    let mut fields = value.expect_constructed()?.into_iter();
    let error = fields.find_map(|field| field.match_class(TagClass::Context)?.match_id(1))?;
    error.expect_primitive()?.last().copied()
}

#[cfg(test)]
mod tests {
    use ldap3::controls::{Control, RawControl};

    use super::*;

    fn result(rc: u32, text: &str) -> LdapResult {
        LdapResult {
            rc,
            matched: String::new(),
            text: text.to_owned(),
            refs: Vec::new(),
            ctrls: Vec::new(),
        }
    }

    fn windows(code: &str) -> LdapResult {
        let text = "80090308: LdapErr: DSID-0C09044E, comment: AcceptSecurityContext error";
        result(49, &format!("{text}, data {code}, v4563\0"))
    }

    fn policy(rc: u32, value: &[u8]) -> LdapResult {
        let control = RawControl {
            ctype: PASSWORD_POLICY_OID.to_owned(),
            crit: false,
            val: Some(value.to_vec()),
        };
        LdapResult { ctrls: vec![Control(None, control)], ..result(rc, "") }
    }

    #[test]
    fn refusals_are_told_from_wrong_passwords() {
        for (result, expected) in [
            (result(0, ""), BindVerdict::Accepted),
            (result(49, ""), BindVerdict::WrongPassword),
            (windows("52e"), BindVerdict::WrongPassword),
            (windows("533"), DISABLED),
            (windows("773"), MUST_CHANGE),
            (windows("775"), LOCKED),
            (policy(0, b"\x30\x00"), BindVerdict::Accepted),
            // A warning that the password expires in one second.
            (policy(0, b"\x30\x05\xa0\x03\x80\x01\x01"), BindVerdict::Accepted),
            (policy(0, b"\x30\x03\x81\x01\x02"), MUST_CHANGE),
            (policy(49, b"\x30\x03\x81\x01\x00"), PASSWORD_EXPIRED),
            (policy(49, b"\x30\x03\x81\x01\x01"), LOCKED),
            (policy(49, b"\x30"), BindVerdict::WrongPassword),
            (result(53, "Account inactivated. Contact system administrator."), DISABLED),
            (result(53, "Too many failed logins.\n"), LOCKED),
        ] {
            assert_eq!(verdict(&result), Ok(expected), "{result}");
        }
    }

    #[test]
    fn server_trouble_is_no_verdict() {
        for rc in [1, 2, 8, 10, 11, 51, 52, 53, 80] {
            assert!(verdict(&result(rc, "")).is_err(), "{rc}");
        }
        assert!(verdict(&windows("51f")).is_err());
    }
}
