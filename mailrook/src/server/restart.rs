//! Restart of the server within its process, with what it could open only once.
//!
//! A process that has dropped root cannot bind its ports again, and may be unable to read its
//! certificate or its own program. Systemd passes its sockets only once.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

use mailrook_net::{SpareListener, TlsAcceptor};
use parking_lot::Mutex;

use super::listen::ListeningSocket;

/// State that outlasts one run of the server.
#[derive(Default)]
pub struct Restart {
    is_requested: AtomicBool,
    kept: Mutex<Option<Kept>>,
}

struct Kept {
    tls: Option<TlsAcceptor>,
    /// Service, configured address and socket of each listener.
    sockets: Vec<(&'static str, String, SpareListener)>,
}

impl Restart {
    /// Has the next shutdown end in a restart.
    pub(super) fn request(&self) {
        self.is_requested.store(true, Ordering::Release);
    }

    /// True if the server is to start again once it has stopped.
    pub fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Acquire)
    }

    /// Keeps a run's certificates and sockets for the next.
    pub(super) fn keep(
        &self,
        tls: Option<TlsAcceptor>,
        sockets: &[ListeningSocket],
    ) -> io::Result<()> {
        let spare =
            |of: &ListeningSocket| Ok((of.service, of.configured.clone(), of.listener.spare()?));
        let sockets = sockets.iter().map(spare).collect::<io::Result<_>>()?;
        *self.kept.lock() = Some(Kept { tls, sockets });
        Ok(())
    }

    /// Returns what the previous run has kept; `None` at the first start.
    pub(super) fn resume(&self) -> io::Result<Option<(Option<TlsAcceptor>, Vec<ListeningSocket>)>> {
        self.is_requested.store(false, Ordering::Release);
        let Some(Kept { tls, sockets }) = self.kept.lock().take() else {
            return Ok(None);
        };
        let listen = |(service, configured, spare): (_, _, SpareListener)| {
            Ok(ListeningSocket { service, configured, listener: spare.listen()? })
        };
        Ok(Some((tls, sockets.into_iter().map(listen).collect::<io::Result<_>>()?)))
    }

    /// Lets the ports close with their listeners, unless the server restarts.
    pub(super) fn release_unless_requested(&self) {
        self.kept.lock().take_if(|_| !self.is_requested());
    }
}
