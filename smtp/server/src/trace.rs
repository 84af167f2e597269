//! The `Received` field that each accepted message gets (RFC 5321 §4.4).

use std::{
    fmt::{self, Write},
    net::IpAddr,
};

use mailrook_net::TlsInfo;
use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_types::{Address, Domain, Timestamp};

/// Initial capacity for the field, which is enough for common names and addresses.
const FIELDS_CAPACITY: usize = 320;

/// Data for `Received`, the same for all recipients of a message.
#[derive(Clone, Debug)]
pub(crate) struct TraceInfo<'a> {
    pub(crate) hostname: &'a Domain,
    pub(crate) service: SmtpServiceKind,
    /// The client's HELO name.
    pub(crate) hello: &'a str,
    /// Client address; `None` on a unix socket.
    pub(crate) ip: Option<IpAddr>,
    pub(crate) tls: Option<&'a TlsInfo>,
    pub(crate) authenticated: bool,
    /// True after EHLO or LHLO, false after HELO.
    pub(crate) extended: bool,
    pub(crate) smtputf8: bool,
    pub(crate) id: &'a str,
    pub(crate) at: Timestamp,
}

impl TraceInfo<'_> {
    /// Formats the `Received` field. It omits the recipient if several share the same copy.
    pub(crate) fn received_field(&self, recipient: Option<&Address>) -> String {
        let mut field = String::with_capacity(FIELDS_CAPACITY);
        self.write_received(&mut field, recipient).expect("writing to a string cannot fail");
        field
    }

    fn write_received(&self, out: &mut String, recipient: Option<&Address>) -> fmt::Result {
        out.extend(["Received: from ", self.hello]);
        match self.ip {
            Some(IpAddr::V4(v4)) => write!(out, " ([{v4}])")?,
            Some(IpAddr::V6(v6)) => write!(out, " ([IPv6:{v6}])")?,
            None => out.push_str(" (local)"),
        }
        out.extend(["\r\n\tby ", self.hostname.as_str(), " with "]);
        out.extend(self.protocol());
        out.extend([" id ", self.id]);
        if let Some(recipient) = recipient {
            write!(out, "\r\n\tfor <{recipient}>")?;
        }
        // RFC 8314 §4.3. rustls includes the version number in the names of TLS 1.3 cipher suites.
        if let Some(tls) = self.tls {
            let cipher = tls.cipher.replace("TLS13_", "TLS_");
            write!(out, "\r\n\ttls {cipher} ({})", tls.version)?;
        }
        out.extend([";\r\n\t", self.at.rfc5322_date().as_str(), "\r\n"]);
        Ok(())
    }

    /// Parts of the protocol name by RFC 3848, and by RFC 6531 §4.3 with SMTPUTF8.
    fn protocol(&self) -> [&'static str; 3] {
        let base = match (self.service, self.smtputf8, self.extended) {
            (SmtpServiceKind::Lmtp, true, _) => "UTF8LMTP",
            (SmtpServiceKind::Lmtp, false, _) => "LMTP",
            (_, true, _) => "UTF8SMTP",
            (_, false, true) => "ESMTP",
            (_, false, false) => "SMTP",
        };
        let secure = if self.tls.is_some() && base != "SMTP" { "S" } else { "" };
        let authenticated = if self.authenticated && base != "SMTP" { "A" } else { "" };
        [base, secure, authenticated]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_tells_how_it_came() {
        let hostname = Domain::parse("mx.example.test").unwrap();
        let tls =
            TlsInfo { version: "TLSv1.3", cipher: "TLS13_AES_256_GCM_SHA384", server_name: None };
        let trace = TraceInfo {
            hostname: &hostname,
            service: SmtpServiceKind::Submission,
            hello: "client.test",
            ip: Some("192.0.2.1".parse().unwrap()),
            tls: Some(&tls),
            authenticated: true,
            extended: true,
            smtputf8: false,
            id: "abc.1",
            at: Timestamp::from_secs(0),
        };
        assert_eq!(
            trace.received_field(Some(&Address::parse("u@example.test").unwrap())),
            "Received: from client.test ([192.0.2.1])\r\n\tby mx.example.test with ESMTPSA id abc.1\r\n\
             \tfor <u@example.test>\r\n\ttls TLS_AES_256_GCM_SHA384 (TLSv1.3);\r\n\tThu, 1 Jan 1970 00:00:00 +0000\r\n"
        );
        let protocol = |service, tls: bool, authenticated, extended, smtputf8| {
            let tls = tls.then_some(trace.tls).flatten();
            TraceInfo { service, tls, authenticated, extended, smtputf8, ..trace }
                .protocol()
                .concat()
        };
        assert_eq!(protocol(SmtpServiceKind::Mx, false, false, false, false), "SMTP");
        assert_eq!(protocol(SmtpServiceKind::Mx, false, false, true, false), "ESMTP");
        assert_eq!(protocol(SmtpServiceKind::Mx, true, false, true, true), "UTF8SMTPS");
        assert_eq!(protocol(SmtpServiceKind::Lmtp, false, false, true, false), "LMTP");
    }
}
