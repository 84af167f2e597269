//! Outlook's autodiscover for POP3, IMAP and SMTP.
//!
//! Format: MS-OXDSCLI, <https://learn.microsoft.com/openspecs/exchange_server_protocols/ms-oxdscli>

use std::fmt::Write;

use mailrook_types::Address;

use super::{ConnectionSecurity, MailServer, MailServerProtocol, xml::XmlText};

/// Maximum bytes of a request that are searched for the address.
pub(crate) const REQUEST_BYTES_MAX: usize = 16 << 10;

/// Address in a request: the text of its element `EMailAddress`, whatever its namespace.
pub(crate) fn requested_address(request: &str) -> Option<Address> {
    const NAME: &str = "EMailAddress>";
    let (_, after) = request.split_once(NAME)?;
    let (text, _) = after.split_once("</")?;
    let text = text.replace("&amp;", "&").replace("&apos;", "'");
    Address::parse(text.trim()).ok()
}

/// Response for the user of `address`. Outlook does not support STARTTLS in Autodiscover, so it
/// gets servers with implicit TLS.
pub(crate) fn document(address: &Address, servers: &[MailServer]) -> String {
    let mut text = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n\
        <Autodiscover xmlns=\"http://schemas.microsoft.com/exchange/autodiscover/responseschema/2006\">\n\
        \x20 <Response xmlns=\"http://schemas.microsoft.com/exchange/autodiscover/outlook/responseschema/2006a\">\n\
        \x20   <Account>\n\
        \x20     <AccountType>email</AccountType>\n\
        \x20     <Action>settings</Action>\n"
        .to_owned();
    let kinds = [
        (MailServerProtocol::Imap, "IMAP"),
        (MailServerProtocol::Pop3, "POP3"),
        (MailServerProtocol::Submission, "SMTP"),
    ];
    for (protocol, kind) in kinds {
        let is_offered = |server: &&MailServer| {
            server.protocol == protocol && server.security == ConnectionSecurity::Tls
        };
        let Some(server) = servers.iter().find(is_offered) else {
            continue;
        };
        let _ = write!(
            text,
            "      <Protocol>\n\
             \x20       <Type>{kind}</Type>\n\
             \x20       <Server>{}</Server>\n\
             \x20       <Port>{}</Port>\n\
             \x20       <DomainRequired>off</DomainRequired>\n\
             \x20       <LoginName>{}</LoginName>\n\
             \x20       <SPA>off</SPA>\n\
             \x20       <SSL>on</SSL>\n\
             \x20       <AuthRequired>on</AuthRequired>\n\
             \x20     </Protocol>\n",
            XmlText(&server.host),
            server.port,
            XmlText(address),
        );
    }
    text += "    </Account>\n  </Response>\n</Autodiscover>\n";
    text
}

#[cfg(test)]
mod tests {
    use super::{super::example_servers, *};

    #[test]
    fn address_is_found_in_outlooks_request() {
        let request = "<?xml version=\"1.0\"?><Autodiscover xmlns=\"http://schemas.microsoft.com/exchange/autodiscover/outlook/requestschema/2006\">\
            <Request><EMailAddress>a&amp;b@example.org</EMailAddress><AcceptableResponseSchema>x</AcceptableResponseSchema></Request></Autodiscover>";
        let address = requested_address(request).unwrap();
        assert_eq!(address.to_string(), "a&b@example.org");
        for other in ["", "<EMailAddress>", "<EMailAddress></EMailAddress>"] {
            assert_eq!(requested_address(other), None, "{other}");
        }
    }

    #[test]
    fn answer_has_one_server_of_each_protocol() {
        let address = Address::parse("a&b@example.org").unwrap();
        let text = document(&address, &example_servers());
        assert_eq!(text.matches("<Type>").count(), 2, "{text}");
        assert!(text.contains("<LoginName>a&amp;b@example.org</LoginName>"));
    }
}
