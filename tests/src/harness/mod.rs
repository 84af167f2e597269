//! Processes, ports and `/proc`: tools to start, watch and remove a server.

mod binary;
mod cgroup;
mod node;
mod proc;
mod shared;

pub use binary::mailrook_bin;
pub use cgroup::{CpuCgroups, MemoryCgroups};
pub use mailrook_test_wait::wait_until;
pub use node::{Account, DevInfo, Guard, Node, NodeInfo, NodeOptions, Ports, trust_loopback};
pub use proc::{
    ProcessTree, ResidentMemory, Usage, cpu_ns, cpu_of_self_ms, pss_kib, raise_file_limit,
};
pub use shared::{Fixture, Shared, mail};

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

/// Timeout of a health check.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// True in a long run.
pub fn is_long() -> bool {
    std::env::var_os("MAILROOK_LONG").is_some()
}

/// Finds different ports that are free. They are held until the last is known.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let listeners: io::Result<Vec<_>> =
        (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect();
    listeners?.iter().map(|l| Ok(l.local_addr()?.port())).collect()
}

/// Consecutive ports, reserved while this value lives, for servers that take a base port: a port
/// that was free a moment ago may be another test's already.
#[derive(Debug)]
pub struct HeldPorts {
    /// First port.
    pub base: u16,
    _held: Vec<Socket>,
}

impl HeldPorts {
    /// Reserves `count` ports of 127.0.0.1.
    pub fn take(count: u16) -> io::Result<HeldPorts> {
        for _ in 0..200 {
            // Below the ephemeral ports (32768 and up on Linux), so that no client gets one of
            // them.
            let base = 10_000 + (rand::random::<u16>() % 200) * 100;
            let held: io::Result<Vec<Socket>> = (base..base + count).map(hold).collect();
            if let Ok(held) = held {
                return Ok(HeldPorts { base, _held: held });
            }
        }
        Err(io::Error::other("no run of free ports found"))
    }
}

/// Binds without SO_REUSEADDR, so that only one process can, and then sets it, so that a server can
/// bind, too. As the socket does not listen, clients are refused until the server does.
fn hold(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
    socket.set_reuse_address(true)?;
    Ok(socket)
}

/// Returns the whole response of a health check at a local port.
pub fn http_get(port: u16, path: &str) -> io::Result<String> {
    let mut stream =
        TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), HEALTH_TIMEOUT)?;
    stream.set_read_timeout(Some(HEALTH_TIMEOUT))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Waits until a server listens on the port.
pub fn wait_for_port(port: u16, timeout: Duration) -> io::Result<()> {
    wait_until(timeout, &format!("port {port} to answer"), || {
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
    })
}

/// Runs `work(index)` in this many threads; returns the results in order, or the first error.
pub fn in_parallel<T: Send>(
    threads: usize,
    work: impl Fn(usize) -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    thread::scope(|scope| {
        let handles: Vec<_> = (0..threads)
            .map(|index| {
                scope.spawn({
                    let work = &work;
                    move || work(index)
                })
            })
            .collect();
        handles
            .into_iter()
            .map(|h| h.join().unwrap_or_else(|_| Err(io::Error::other("a load thread panicked"))))
            .collect()
    })
}
