//! Notices a listed reverse proxy that does not name its clients, which then share one address.

use std::{net::IpAddr, time::Duration};

use axum::http::{HeaderMap, header};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for which a request without `X-Forwarded-For` is reported.
const REPORTED_FOR: Duration = Duration::from_secs(600);

/// Watch over all listeners of this process.
pub static PROXY_WATCH: ProxyWatch = ProxyWatch(Mutex::new(None));

/// Latest proxy that omitted `X-Forwarded-For`, with the time of that request.
#[derive(Debug, Default)]
pub struct ProxyWatch(Mutex<Option<(Option<IpAddr>, Instant)>>);

impl ProxyWatch {
    /// Inspects a proxy's request, which is attributed to `client`; `None` on a Unix socket.
    pub fn observe(&self, client: Option<IpAddr>, headers: &HeaderMap) {
        // A proxy's own health checks have no client, and neither credentials nor a body.
        let of_users = [header::AUTHORIZATION, header::COOKIE, header::CONTENT_TYPE];
        if !headers.contains_key("x-forwarded-for")
            && of_users.iter().any(|name| headers.contains_key(name))
        {
            *self.0.lock() = Some((client, Instant::now()));
        }
    }

    /// Returns the address of a proxy that has recently omitted the header.
    pub fn suspect(&self) -> Option<String> {
        let (ip, seen) = (*self.0.lock())?;
        let address = ip.map_or_else(|| "the Unix socket".to_owned(), |ip| ip.to_string());
        (seen.elapsed() < REPORTED_FOR).then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn proxy_is_reported_while_it_forwards_users_without_their_addresses() {
        let (watch, mut headers) = (ProxyWatch::default(), HeaderMap::new());
        let proxy = Some(IpAddr::from([10_u8, 0, 0, 1]));
        watch.observe(proxy, &headers);
        assert_eq!(watch.suspect(), None);

        headers.insert(header::COOKIE, "a=b".parse().unwrap());
        watch.observe(proxy, &headers);
        assert_eq!(watch.suspect().unwrap(), "10.0.0.1");

        tokio::time::advance(REPORTED_FOR).await;
        headers.insert("x-forwarded-for", "192.0.2.1".parse().unwrap());
        watch.observe(proxy, &headers);
        assert_eq!(watch.suspect(), None);
    }
}
