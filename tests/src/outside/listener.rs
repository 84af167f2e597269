//! Listening port, which is closed when its owner is dropped.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use socket2::{Domain, SockAddr, SockRef, Socket, Type};

/// Connections that wait to be accepted: more than a burst of clients opens at once.
const BACKLOG: i32 = 1_024;

/// A listening port, with a thread that accepts connections, and one for each of them.
pub struct Listener {
    socket: TcpListener,
    accepts: Option<JoinHandle<()>>,
}

impl Listener {
    /// Listens in the network of the calling thread, even if an earlier listener has left
    /// connections behind.
    pub fn start(
        address: SocketAddr,
        receive_buffer: Option<usize>,
        serve: impl Fn(TcpStream, SocketAddr) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        if let Some(bytes) = receive_buffer {
            socket.set_recv_buffer_size(bytes)?;
        }
        socket.bind(&SockAddr::from(address))?;
        socket.listen(BACKLOG)?;
        let socket = TcpListener::from(socket);
        let accepting = socket.try_clone()?;
        let accepts = thread::spawn(move || accept(&accepting, &Arc::new(serve)));
        Ok(Self { socket, accepts: Some(accepts) })
    }

    /// Address of the port.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

fn accept(
    listener: &TcpListener,
    serve: &Arc<impl Fn(TcpStream, SocketAddr) + Send + Sync + 'static>,
) {
    loop {
        match listener.accept() {
            Ok((stream, from)) => {
                let serve = Arc::clone(serve);
                thread::spawn(move || serve(stream, from));
            }
            // The client has closed the connection already.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            // `drop` causes this error: EINVAL on Linux.
            Err(_) => return,
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = SockRef::from(&self.socket).shutdown(Shutdown::Both);
        if let Some(accepts) = self.accepts.take() {
            let _ = accepts.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_listener_refuses_connections_and_frees_its_port() {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::start(any, None, |_, _| {}).unwrap();
        let address = listener.address().unwrap();
        TcpStream::connect(address).unwrap();
        drop(listener);
        assert!(TcpStream::connect(address).is_err());
        // Possible at once, although the server closed a connection there.
        Listener::start(address, None, |_, _| {}).unwrap();
    }
}
