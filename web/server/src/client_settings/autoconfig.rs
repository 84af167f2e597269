//! Thunderbird's autoconfig, which K-9, Evolution, KMail and others read, too.
//!
//! Format: <https://datatracker.ietf.org/doc/draft-ietf-mailmaint-autoconfig/>

use std::{fmt::Write, sync::Arc};

use mailrook_oauth::ProviderMetadata;
use mailrook_types::Domain;

use super::{ConnectionSecurity, MailServer, MailServerProtocol, xml::XmlText};

/// Contents of the `oAuth2` element.
pub(crate) struct OauthSettings<'a> {
    /// Host name of the issuer.
    pub(crate) issuer: &'a str,
    pub(crate) client_id: &'a str,
    pub(crate) scopes: &'a [String],
    pub(crate) provider: Arc<ProviderMetadata>,
}

/// Builds the autoconfig XML for `domain`. Clients replace `%EMAILADDRESS%` with their address.
pub(crate) fn document(
    domain: &Domain,
    servers: &[MailServer],
    oauth: Option<&OauthSettings<'_>>,
) -> String {
    // Clients take the first method that they support.
    let by_token = oauth.map_or("", |_| "      <authentication>OAuth2</authentication>\n");
    let domain = XmlText(domain);
    let mut text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <clientConfig version=\"1.1\">\n\
         \x20 <emailProvider id=\"{domain}\">\n\
         \x20   <domain>{domain}</domain>\n\
         \x20   <displayName>{domain}</displayName>\n\
         \x20   <displayShortName>{domain}</displayShortName>\n"
    );
    for server in servers {
        let (element, kind) = match server.protocol {
            MailServerProtocol::Imap => ("incomingServer", "imap"),
            MailServerProtocol::Pop3 => ("incomingServer", "pop3"),
            MailServerProtocol::Submission => ("outgoingServer", "smtp"),
        };
        let socket = match server.security {
            ConnectionSecurity::Tls => "SSL",
            ConnectionSecurity::StartTls => "STARTTLS",
        };
        let _ = write!(
            text,
            "    <{element} type=\"{kind}\">\n\
             \x20     <hostname>{}</hostname>\n\
             \x20     <port>{}</port>\n\
             \x20     <socketType>{socket}</socketType>\n\
             \x20     <username>%EMAILADDRESS%</username>\n\
             {by_token}\
             \x20     <authentication>password-cleartext</authentication>\n\
             \x20   </{element}>\n",
            XmlText(&server.host),
            server.port,
        );
    }
    text += "  </emailProvider>\n";
    if let Some(oauth) = oauth {
        // Without `offline_access`, the user would sign in again whenever a token expires.
        let _ = write!(
            text,
            "  <oAuth2>\n\
             \x20   <issuer>{}</issuer>\n\
             \x20   <authURL>{}</authURL>\n\
             \x20   <tokenURL>{}</tokenURL>\n\
             \x20   <scope>{} offline_access</scope>\n\
             \x20   <clientID>{}</clientID>\n\
             \x20 </oAuth2>\n",
            XmlText(&oauth.issuer),
            XmlText(&oauth.provider.authorization_endpoint),
            XmlText(&oauth.provider.token_endpoint),
            XmlText(&oauth.scopes.join(" ")),
            XmlText(&oauth.client_id),
        );
    }
    text + "</clientConfig>\n"
}

#[cfg(test)]
mod tests {
    use super::{super::example_servers, *};

    #[test]
    fn every_server_is_listed_in_order() {
        let domain = Domain::parse("example.org").unwrap();
        let text = document(&domain, &example_servers(), None);
        assert!(text.contains("<emailProvider id=\"example.org\">"));
        let order = ["<port>993<", "<port>143<", "type=\"smtp\"", "<port>465<"];
        let found = order.map(|part| text.find(part).unwrap());
        assert!(found.is_sorted(), "{text}");
    }
}
