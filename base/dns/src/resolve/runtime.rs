//! Tokio runtime for hickory that uses Mailrook's clock. DNSSEC signature validity depends on the
//! time, and the system clock may be days off.

use std::{future::Future, io, net::SocketAddr, pin::Pin, time::Duration};

use hickory_net::runtime::{RuntimeProvider, Time, TokioRuntimeProvider, TokioTime};
use mailrook_types::Timestamp;

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[derive(Clone, Default)]
pub(crate) struct Runtime(TokioRuntimeProvider);

impl RuntimeProvider for Runtime {
    type Handle = <TokioRuntimeProvider as RuntimeProvider>::Handle;
    type Timer = Timer;
    type Udp = <TokioRuntimeProvider as RuntimeProvider>::Udp;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> Self::Handle {
        self.0.create_handle()
    }

    fn connect_tcp(
        &self,
        server: SocketAddr,
        bind: Option<SocketAddr>,
        timeout: Option<Duration>,
    ) -> Boxed<'static, Result<Self::Tcp, io::Error>> {
        self.0.connect_tcp(server, bind, timeout)
    }

    fn bind_udp(
        &self,
        local: SocketAddr,
        server: SocketAddr,
    ) -> Boxed<'static, Result<Self::Udp, io::Error>> {
        self.0.bind_udp(local, server)
    }
}

/// Timer that reads the time from [`Timestamp::now`].
pub(crate) struct Timer;

impl Time for Timer {
    fn delay_for<'async_trait>(duration: Duration) -> Boxed<'async_trait, ()> {
        TokioTime::delay_for(duration)
    }

    fn timeout<'async_trait, F>(
        duration: Duration,
        future: F,
    ) -> Boxed<'async_trait, Result<F::Output, io::Error>>
    where
        F: 'static + Future + Send + 'async_trait,
    {
        TokioTime::timeout(duration, future)
    }

    fn current_time() -> u64 {
        Timestamp::now().since_epoch().as_secs()
    }
}
