//! Configuration profile for Apple's devices.
//!
//! Format: <https://developer.apple.com/documentation/devicemanagement/mail>

use mailrook_types::Address;

use super::{MailServer, MailServerProtocol, first_of, xml::XmlText};

/// Profile for the user of `address`, which prompts for the password on installation. `None` if the
/// site has no incoming or no outgoing server.
pub(crate) fn document(address: &Address, servers: &[MailServer]) -> Option<String> {
    let incoming = first_of(servers, MailServerProtocol::Imap)
        .or_else(|| first_of(servers, MailServerProtocol::Pop3))?;
    let outgoing = first_of(servers, MailServerProtocol::Submission)?;
    let kind = match incoming.protocol {
        MailServerProtocol::Pop3 => "EmailTypePOP",
        MailServerProtocol::Imap | MailServerProtocol::Submission => "EmailTypeIMAP",
    };
    let (user, domain) = (XmlText(address), XmlText(&address.domain));
    // Use stable identifiers, so that reinstalling replaces the profile. Devices match by
    // `PayloadIdentifier`, so each address needs its own.
    let (profile_id, account_id) = (identity("profile", address), identity("account", address));
    Some(format!(
        r#"<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
  <key>PayloadType</key><string>Configuration</string>
  <key>PayloadVersion</key><integer>1</integer>
  <key>PayloadIdentifier</key><string>mailrook.{domain}.{profile_id}</string>
  <key>PayloadUUID</key><string>{profile_id}</string>
  <key>PayloadDisplayName</key><string>{user}</string>
  <key>PayloadOrganization</key><string>{domain}</string>
  <key>PayloadContent</key>
  <array>
    <dict>
      <key>PayloadType</key><string>com.apple.mail.managed</string>
      <key>PayloadVersion</key><integer>1</integer>
      <key>PayloadIdentifier</key><string>mailrook.{domain}.{profile_id}.mail</string>
      <key>PayloadUUID</key><string>{account_id}</string>
      <key>PayloadDisplayName</key><string>{user}</string>
      <key>EmailAccountDescription</key><string>{user}</string>
      <key>EmailAccountType</key><string>{kind}</string>
      <key>EmailAddress</key><string>{user}</string>
      <key>IncomingMailServerAuthentication</key><string>EmailAuthPassword</string>
      <key>IncomingMailServerHostName</key><string>{}</string>
      <key>IncomingMailServerPortNumber</key><integer>{}</integer>
      <key>IncomingMailServerUseSSL</key><true/>
      <key>IncomingMailServerUsername</key><string>{user}</string>
      <key>OutgoingMailServerAuthentication</key><string>EmailAuthPassword</string>
      <key>OutgoingMailServerHostName</key><string>{}</string>
      <key>OutgoingMailServerPortNumber</key><integer>{}</integer>
      <key>OutgoingMailServerUseSSL</key><true/>
      <key>OutgoingMailServerUsername</key><string>{user}</string>
      <key>OutgoingPasswordSameAsIncomingPassword</key><true/>
    </dict>
  </array>
</dict>
</plist>
"#,
        XmlText(&incoming.host),
        incoming.port,
        XmlText(&outgoing.host),
        outgoing.port,
    ))
}

/// Derives a version 8 UUID (RFC 9562 §5.8) from the user's address alone.
fn identity(part: &str, address: &Address) -> String {
    let digest = blake3::hash(format!("{part} {address}").as_bytes());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest.as_bytes()[..16]);
    bytes[6] = bytes[6] & 0x0f | 0x80;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let number = u128::from_be_bytes(bytes);
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        number >> 96,
        number >> 80 & 0xffff,
        number >> 64 & 0xffff,
        number >> 48 & 0xffff,
        number & 0xffff_ffff_ffff
    )
}

#[cfg(test)]
mod tests {
    use super::{super::example_servers, *};

    #[test]
    fn addresses_of_one_domain_share_no_identifier() {
        let mut identifiers = std::collections::BTreeSet::new();
        for address in ["alice@example.org", "bob@example.org"] {
            let text = document(&Address::parse(address).unwrap(), &example_servers()).unwrap();
            let lines = text.lines().filter(|line| line.contains("PayloadIdentifier"));
            identifiers.extend(lines.map(|line| line.trim().to_owned()));
        }
        assert_eq!(identifiers.len(), 4, "{identifiers:?}");
    }

    #[test]
    fn profile_keeps_its_identity() {
        let address = Address::parse("alice@example.org").unwrap();
        let text = document(&address, &example_servers()).unwrap();
        assert_eq!(document(&address, &example_servers()), Some(text.clone()));
        assert!(text.contains("<string>EmailTypeIMAP</string>"));
        assert!(text.contains("<integer>465</integer>"));
        assert_eq!(document(&address, &[]), None);
    }
}
