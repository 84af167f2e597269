//! Remote senders whose mail is filtered, but gets no points for its transport.
//!
//! Each host has its own network and a confirmed reverse name. It connects over loopback, and names
//! its address by the PROXY protocol. A mock DNS server lets every envelope sender pass SPF.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use mailrook_tests::client::{Conn, Smtp, dot_stuffed};
use mailrook_tests::outside::{Dns, reverse_name};

/// Source of the connections with a PROXY header. Other clients use 127.0.0.1.
const PROXY: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Sending hosts, and their DNS server.
pub(crate) struct Senders {
    dns: Dns,
}

impl Senders {
    pub(crate) fn start() -> io::Result<Self> {
        let dns = Dns::start((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { dns })
    }

    /// Settings of the receiving node.
    pub(crate) fn settings(&self) -> io::Result<String> {
        Ok(format!(
            "[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n\n\
             [connections]\nproxies = [\"{PROXY}/32\"]\n\n\
             [filter]\ngreylist = \"never\"\n",
            self.dns.address()?
        ))
    }

    /// Sends a message over a new connection from the host with this number.
    pub(crate) fn send(
        &self,
        host: usize,
        port: u16,
        from: &str,
        to: &str,
        text: &[u8],
    ) -> io::Result<()> {
        let network = u16::try_from(host).map_err(io::Error::other)?;
        // Reserved for documentation (RFC 3849).
        let address = Ipv6Addr::new(0x2001, 0xdb8, network, 0, 0, 0, 0, 1);
        let name = format!("mx.host{host}.example");
        let domain = from.rsplit('@').next().unwrap_or(from);
        self.dns.add(&format!(
            "{} PTR {name}\n{name} AAAA {address}\n{domain} TXT v=spf1 ip6:2001:db8::/32 -all",
            reverse_name(address.into())
        ))?;
        let mut smtp = Smtp { conn: Conn::connect_from(PROXY, port)?, capabilities: Vec::new() };
        // The reply is the greeting.
        smtp.command(&format!("PROXY TCP6 {address} ::1 1024 25"))?.expect(220)?;
        smtp.command(&format!("EHLO {name}"))?.expect(250)?;
        smtp.send_stuffed(from, &[to], &dot_stuffed(text))?;
        smtp.quit()
    }
}
