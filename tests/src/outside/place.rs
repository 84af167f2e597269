//! Host of the other systems on the nodes' bridge, with an address for each.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Authority, Dns, Postfix, PostfixOptions, Remote};
use crate::cluster::{Network, Space};

const DNS_PORT: u16 = 53;
const SMTP_PORT: u16 = 25;
/// Domain of the Postfix server.
const POSTFIX_DOMAIN: &str = "postfix.example";

/// Other systems, and the DNS server that all use, including the nodes.
pub struct Outside {
    /// Namespaces of their host.
    pub space: Arc<Space>,
    /// DNS server with the records of all systems.
    pub dns: Dns,
    /// Authority that signed their certificates.
    pub authority: Authority,
    folder: PathBuf,
    next: u8,
}

impl Outside {
    /// Makes a host on this network, with an empty DNS server at [`Network::DNS`].
    pub fn new(network: &Network, folder: &Path) -> io::Result<Self> {
        let space = network.add_outside()?;
        let resolv = folder.join("resolv.conf");
        std::fs::create_dir_all(folder)?;
        std::fs::write(&resolv, format!("nameserver {}\n", Network::DNS))?;
        let resolv = resolv.to_string_lossy();
        // Visible in its mount namespace alone.
        space.run(&["mount", "--bind", &resolv, "/etc/resolv.conf"])?;
        let address: SocketAddr = (Network::DNS, DNS_PORT).into();
        let dns = space.within(|| Dns::start(address))??;
        Ok(Self {
            space,
            dns,
            authority: Authority::make(&folder.join("authority"))?,
            folder: folder.to_owned(),
            next: 1,
        })
    }

    /// Adds an address to the host, with its name in the DNS, both ways, and an MX record for a
    /// domain.
    fn settle(&mut self, domain: &str) -> io::Result<Ipv4Addr> {
        let [a, b, c, first] = Network::DNS.octets();
        let address = Ipv4Addr::new(a, b, c, first + self.next);
        self.next += 1;
        let words = ["ip", "address", "add", &format!("{address}/24"), "dev", "eth0"];
        self.space.run(&words)?;
        let reverse = super::reverse_name(address.into());
        self.dns.add(&format!(
            "{domain} MX 10 mx.{domain}\nmx.{domain} A {address}\n{reverse} PTR mx.{domain}\n\
             {domain} TXT v=spf1 mx -all\n_dmarc.{domain} TXT v=DMARC1; p=reject"
        ))?;
        Ok(address)
    }

    /// Starts a mail server that the test controls, for mail to this domain, with TLS.
    pub fn remote(&mut self, domain: &str) -> io::Result<Remote> {
        let address = self.settle(domain)?;
        let certificate = self.authority.sign(&[&format!("mx.{domain}")])?;
        let start = || Remote::start((address, SMTP_PORT).into(), Some(&certificate));
        self.space.within(start)?
    }

    /// Starts Postfix for mail to `postfix.example`, with DKIM signatures. It sends only to hosts
    /// with a certificate from this authority.
    pub fn postfix(&mut self, trusted: &Path) -> io::Result<Postfix> {
        let address = self.settle(POSTFIX_DOMAIN)?;
        let hostname = format!("mx.{POSTFIX_DOMAIN}");
        let postfix = Postfix::start(&PostfixOptions {
            folder: &self.folder.join("postfix"),
            space: &self.space,
            listen: (address, SMTP_PORT).into(),
            hostname: &hostname,
            certificate: Some(&self.authority.sign(&[&hostname])?),
            trusted: Some(trusted),
            keys: Some(Network::DNS),
            more: &format!("smtp_bind_address = {address}\n"),
        })?;
        self.dns.add(&postfix.dkim_record()?)?;
        Ok(postfix)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Smtp, dot_stuffed};
    use crate::harness::wait_until;

    const LONG: Duration = Duration::from_secs(30);
    const FRIEND: &str = "friend@postfix.example";

    /// Tests this setup alone: Postfix sends itself a message with TLS, and verifies its own
    /// signature with the DNS.
    #[test]
    #[ignore = "needs --system"]
    fn postfix_fixture_signs_and_verifies_dkim() {
        let folder = tempfile::tempdir().unwrap();
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(folder.path(), open).unwrap();
        let network = Network::new(0).unwrap();
        let mut outside = Outside::new(&network, &folder.path().join("outside")).unwrap();
        let remote = outside.remote("other.example").unwrap();
        let trusted = outside.authority.certificate();
        let postfix = outside.postfix(&trusted).unwrap();

        let text = format!("From: <{FRIEND}>\r\nSubject: there and back\r\n\r\n.\r\ntext\r\n");
        let text = dot_stuffed(text.as_bytes());
        let send = || Smtp::connect(25)?.send_stuffed(FRIEND, &["a@other.example"], &text);
        outside.space.within(send).unwrap().unwrap();
        let sent = wait_until(LONG, "the message", || remote.count() == 1);
        sent.unwrap_or_else(|e| panic!("{e}\n{}", postfix.log_tail()));
        let there = &remote.arrivals()[0];
        assert!(there.is_tls && there.field("DKIM-Signature").contains("d=postfix.example"));

        let address = outside.dns.address_of("mx.postfix.example").unwrap();
        let back = || {
            let mut smtp = Smtp::connect_to((address, SMTP_PORT).into())?;
            smtp.send_stuffed("a@other.example", &[FRIEND], &dot_stuffed(&there.text))
        };
        outside.space.within(back).unwrap().unwrap();
        wait_until(LONG, "it to come back", || !postfix.mail().unwrap().is_empty()).unwrap();
        let mail = &postfix.mail().unwrap()[0];
        assert!(mail.contains("dkim=pass"), "{mail}\n{}", postfix.log_tail());
    }
}
