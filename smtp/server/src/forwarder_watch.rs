//! Detects a TCP forwarder or source NAT that hides the addresses of the clients of port 25.
//!
//! A private address that sends mail is suspect if it shows two of three signs: it is this host's
//! default gateway, it uses several HELO names, and no mail comes from public addresses. One sign
//! alone fits hairpin NAT, a web server with several sites, or an internal mail server.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use mailrook_net::is_public_address;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for which a sign counts; even a small site gets a few messages a day.
const WINDOW: Duration = Duration::from_secs(86_400);
/// Time for which a local client's filtered mail counts; a queue retries more often.
const LOOPBACK_WINDOW: Duration = Duration::from_secs(3_600);
/// Number of transactions, and of HELO names, that is more than a manual test.
const SAMPLES_MIN: usize = 3;
/// Maximum number of addresses; the one that has been silent longest makes room.
const SOURCES_MAX: usize = 256;

/// Recent sources of mail on port 25.
#[derive(Debug, Default)]
pub struct ForwarderWatch(Mutex<Sources>);

#[derive(Debug, Default)]
struct Sources {
    last_public: Option<Instant>,
    private: BTreeMap<IpAddr, Source>,
    filtered_loopback: Option<(IpAddr, Instant)>,
}

#[derive(Debug, Default)]
struct Source {
    transactions: usize,
    last: Option<Instant>,
    /// Latest distinct HELO names, the oldest first.
    names: Vec<(String, Instant)>,
}

impl ForwarderWatch {
    /// Records a MAIL command. Health checks do not get that far.
    pub(crate) fn record(&self, ip: IpAddr, hello: &str) {
        let now = Instant::now();
        let mut sources = self.0.lock();
        if is_public_address(ip) {
            sources.last_public = Some(now);
            return;
        }
        let private = &mut sources.private;
        if private.len() >= SOURCES_MAX && !private.contains_key(&ip) {
            let oldest = private.values().filter_map(|source| source.last).min();
            private.retain(|_, source| source.last != oldest);
        }
        private.entry(ip).or_default().record(hello, now);
    }

    /// Records that the filter has deferred an unlisted loopback client's mail, or called it spam.
    pub(crate) fn record_filtered_loopback(&self, ip: IpAddr) {
        self.0.lock().filtered_loopback = Some((ip, Instant::now()));
    }

    /// Returns the unlisted loopback client whose mail the filter has stopped in the last hour.
    pub fn filtered_loopback(&self) -> Option<IpAddr> {
        let (ip, time) = self.0.lock().filtered_loopback?;
        (time.elapsed() < LOOPBACK_WINDOW).then_some(ip)
    }

    /// Returns the addresses that seem to be forwarders, given this host's default gateways.
    pub fn suspects(&self, gateways: &[IpAddr]) -> Vec<IpAddr> {
        let is_recent = |time: Instant| time.elapsed() < WINDOW;
        let sources = self.0.lock();
        let mut suspects = Vec::new();
        for (ip, source) in &sources.private {
            let names = source.names.iter().filter(|(_, time)| is_recent(*time));
            let signs = u8::from(gateways.contains(ip))
                + u8::from(names.count() >= SAMPLES_MIN)
                + u8::from(!sources.last_public.is_some_and(is_recent));
            let is_active =
                source.transactions >= SAMPLES_MIN && source.last.is_some_and(is_recent);
            if is_active && signs >= 2 {
                suspects.push(*ip);
            }
        }
        suspects
    }
}

impl Source {
    fn record(&mut self, hello: &str, now: Instant) {
        self.transactions = self.transactions.saturating_add(1);
        self.last = Some(now);
        // Remote MTAs give a fully qualified name (RFC 5321 §4.1.1.1).
        if !hello.contains('.') || hello.starts_with('[') {
            return;
        }
        let known = self.names.iter().position(|(name, _)| name.eq_ignore_ascii_case(hello));
        let name = match known {
            Some(index) => self.names.remove(index).0,
            None => hello.to_owned(),
        };
        self.names.push((name, now));
        if self.names.len() > SAMPLES_MIN {
            self.names.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn forwarder_needs_two_signs_and_is_forgotten_after_a_day() {
        let (many, one) = ("a.test b.test c.test", "a.test A.test localhost [127.0.0.1]");
        let gateways = [IpAddr::from([172, 17, 0, 1])];
        for (ip, names, has_public_mail, is_suspect) in [
            ("127.0.0.1", many, false, true),
            ("127.0.0.1", many, true, false),
            ("127.0.0.1", one, false, false),
            ("172.17.0.1", one, false, true),
            ("172.17.0.1", one, true, false),
            ("172.17.0.1", many, true, true),
            ("172.17.0.1", "a.test", false, false),
            ("198.51.100.1", many, false, false),
        ] {
            let watch = ForwarderWatch::default();
            for name in names.split(' ') {
                watch.record(ip.parse().unwrap(), name);
            }
            if has_public_mail {
                watch.record(IpAddr::from([192, 0, 2, 1]), "d.test");
            }
            assert_eq!(
                watch.suspects(&gateways).len(),
                usize::from(is_suspect),
                "{ip} {names} {has_public_mail}"
            );
            tokio::time::advance(WINDOW).await;
            assert!(watch.suspects(&gateways).is_empty());
        }
    }
}
