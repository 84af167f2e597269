//! The socket interface, for IPv4 and Unix sockets.

use std::{
    ffi::{CStr, OsStr, c_int, c_void},
    net::{Ipv4Addr, SocketAddrV4},
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    ptr::{null, null_mut},
    slice,
    time::Duration,
};

use libc::{SOL_SOCKET, iovec, msghdr, sockaddr, sockaddr_in, sockaddr_un, socklen_t, ssize_t};

use super::enter_for;
use crate::{
    descriptor::{Kind, ObjectId},
    kernel::{Call, Outcome},
    socket::{Address, Protocol, Socket, State},
};

define! {
    fn socket(domain: c_int, kind: c_int, _protocol: c_int) -> c_int {
        let mut call = Call::enter()?;
        let protocol = match (domain, kind & 0xf) {
            (libc::AF_INET, libc::SOCK_STREAM) => Protocol::Tcp,
            (libc::AF_INET, libc::SOCK_DGRAM) => Protocol::Udp,
            (libc::AF_UNIX, libc::SOCK_STREAM) => Protocol::Unix,
            _ => return Some(Err(libc::EAFNOSUPPORT)),
        };
        let is_nonblocking = kind & libc::SOCK_NONBLOCK != 0;
        let socket = Socket { is_nonblocking, ..Socket::new(call.machine(), protocol) };
        Some(Ok(call.create(Kind::Socket(Box::new(socket)))))
    }

    fn bind(descriptor: c_int, address: *const sockaddr, _len: socklen_t) -> c_int {
        on_socket(descriptor, |call, id| {
            // Programs look for the socket's file.
            if (*address).sa_family == libc::AF_UNIX as u16 {
                let path = (*address.cast::<sockaddr_un>()).sun_path.as_ptr();
                if libc::mknod(path, libc::S_IFSOCK | 0o600, 0) != 0 {
                    return Err(libc::EADDRINUSE);
                }
            }
            call.bind(id, read_address(address)?).map(|()| 0)
        })
    }

    fn listen(descriptor: c_int, _backlog: c_int) -> c_int {
        on_socket(descriptor, |call, id| {
            call.socket(id).state = State::Listening;
            Ok(0)
        })
    }

    fn connect(descriptor: c_int, address: *const sockaddr, _len: socklen_t) -> c_int {
        on_socket(descriptor, |call, id| call.connect(id, read_address(address)?).map(|()| 0))
    }

    fn accept4(descriptor: c_int, address: *mut sockaddr, len: *mut socklen_t, flags: c_int) -> c_int {
        on_socket(descriptor, |call, id| {
            let accepted = call.accept(id)?;
            let socket = call.socket(accepted);
            socket.is_nonblocking = flags & libc::SOCK_NONBLOCK != 0;
            write_address(socket.remote.as_ref(), address, len);
            Ok(call.open(accepted))
        })
    }

    fn getsockname(descriptor: c_int, address: *mut sockaddr, len: *mut socklen_t) -> c_int {
        on_socket(descriptor, |call, id| {
            let socket = call.socket(id);
            let unbound = match socket.protocol {
                Protocol::Unix => Address::Unix(PathBuf::new()),
                _ => Address::Inet(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)),
            };
            write_address(socket.local.as_ref().or(Some(&unbound)), address, len);
            Ok(0)
        })
    }

    fn getpeername(descriptor: c_int, address: *mut sockaddr, len: *mut socklen_t) -> c_int {
        on_socket(descriptor, |call, id| {
            write_address(Some(&call.socket(id).peer_address()?), address, len);
            Ok(0)
        })
    }

    fn getsockopt(descriptor: c_int, level: c_int, name: c_int, value: *mut c_void, len: *mut socklen_t) -> c_int {
        on_socket(descriptor, |call, id| {
            value.cast::<u8>().write_bytes(0, *len as usize);
            match (level, name) {
                (SOL_SOCKET, libc::SO_ERROR) => *value.cast() = call.socket(id).error.take().unwrap_or(0),
                (SOL_SOCKET, libc::SO_PEERCRED) => (*value.cast::<libc::ucred>()).uid = libc::geteuid(),
                _ => {}
            }
            Ok(0)
        })
    }

    fn setsockopt(descriptor: c_int, level: c_int, name: c_int, value: *const c_void, _len: socklen_t) -> c_int {
        on_socket(descriptor, |call, id| {
            let unless_zero = |time: Duration| (!time.is_zero()).then_some(time);
            match (level, name) {
                (SOL_SOCKET, libc::SO_RCVTIMEO) => {
                    let time = *value.cast::<libc::timeval>();
                    let time = Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1_000);
                    call.socket(id).read_timeout = unless_zero(time);
                }
                (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => {
                    let time = Duration::from_millis((*value.cast::<u32>()).into());
                    call.socket(id).outbox.user_timeout = unless_zero(time);
                }
                _ => {}
            }
            Ok(0)
        })
    }

    fn shutdown(descriptor: c_int, how: c_int) -> c_int {
        on_socket(descriptor, |call, id| match how {
            libc::SHUT_RD => Ok(0),
            _ => call.shut_down_writing(id).map(|()| 0),
        })
    }

    fn send(descriptor: c_int, data: *const c_void, len: usize, _flags: c_int) -> ssize_t {
        send_to(descriptor, || bytes(data, len).to_vec(), null())
    }

    fn sendto(descriptor: c_int, data: *const c_void, len: usize, _flags: c_int, to: *const sockaddr, _to_len: socklen_t) -> ssize_t {
        send_to(descriptor, || bytes(data, len).to_vec(), to)
    }

    fn sendmsg(descriptor: c_int, message: *const msghdr, _flags: c_int) -> ssize_t {
        let message = &*message;
        send_to(descriptor, || gather(message.msg_iov, message.msg_iovlen), message.msg_name.cast())
    }

    fn recv(descriptor: c_int, buffer: *mut c_void, len: usize, flags: c_int) -> ssize_t {
        receive_from(descriptor, (buffer, len), flags, (null_mut(), null_mut()))
    }

    fn recvfrom(descriptor: c_int, buffer: *mut c_void, len: usize, flags: c_int, from: *mut sockaddr, from_len: *mut socklen_t) -> ssize_t {
        receive_from(descriptor, (buffer, len), flags, (from, from_len))
    }
}

/// Runs `action` if `descriptor` is a simulated one.
pub(super) fn on_socket<T>(
    descriptor: c_int,
    action: impl FnOnce(&mut Call, ObjectId) -> Outcome<T>,
) -> Option<Outcome<T>> {
    let mut call = enter_for(descriptor)?;
    Some(call.socket_of(descriptor).and_then(|id| action(&mut call, id)))
}

pub(super) unsafe fn bytes<'a>(data: *const c_void, len: usize) -> &'a [u8] {
    if len == 0 { &[] } else { slice::from_raw_parts(data.cast(), len) }
}

pub(super) unsafe fn gather(parts: *const iovec, count: usize) -> Vec<u8> {
    let part = |index| bytes((*parts.add(index)).iov_base, (*parts.add(index)).iov_len);
    Vec::from_iter((0..count).map(part)).concat()
}

/// `data` is lazy, as a real signal handler must get past here without allocating.
pub(super) unsafe fn send_to(
    descriptor: c_int,
    data: impl FnOnce() -> Vec<u8>,
    to: *const sockaddr,
) -> Option<Outcome<ssize_t>> {
    on_socket(descriptor, |call, id| {
        let to = if to.is_null() { None } else { Some(read_address(to)?) };
        call.send(id, data(), to).map(|len| len as ssize_t)
    })
}

pub(super) unsafe fn receive_from(
    descriptor: c_int,
    (buffer, len): (*mut c_void, usize),
    flags: c_int,
    (from, from_len): (*mut sockaddr, *mut socklen_t),
) -> Option<Outcome<ssize_t>> {
    on_socket(descriptor, |call, id| {
        let (data, sender) = call.receive(id, len, flags & libc::MSG_PEEK != 0)?;
        buffer.cast::<u8>().copy_from(data.as_ptr(), data.len());
        write_address(sender.as_ref(), from, from_len);
        Ok(data.len() as ssize_t)
    })
}

unsafe fn read_address(address: *const sockaddr) -> Outcome<Address> {
    match c_int::from((*address).sa_family) {
        libc::AF_INET => {
            let inet = address.cast::<sockaddr_in>().read_unaligned();
            let ip = Ipv4Addr::from_bits(u32::from_be(inet.sin_addr.s_addr));
            Ok(Address::Inet(SocketAddrV4::new(ip, u16::from_be(inet.sin_port))))
        }
        libc::AF_UNIX => {
            let path = CStr::from_ptr((*address.cast::<sockaddr_un>()).sun_path.as_ptr());
            Ok(Address::Unix(OsStr::from_bytes(path.to_bytes()).into()))
        }
        _ => Err(libc::EAFNOSUPPORT),
    }
}

/// Writes an address into a buffer that is large enough. Unix sockets appear unnamed.
unsafe fn write_address(address: Option<&Address>, buffer: *mut sockaddr, len: *mut socklen_t) {
    match address.filter(|_| !buffer.is_null()) {
        Some(Address::Inet(inet)) => {
            buffer.cast::<sockaddr_in>().write_unaligned(sockaddr_in {
                sin_family: libc::AF_INET as u16,
                sin_port: inet.port().to_be(),
                sin_addr: libc::in_addr { s_addr: inet.ip().to_bits().to_be() },
                sin_zero: [0; 8],
            });
            *len = size_of::<sockaddr_in>() as socklen_t;
        }
        Some(Address::Unix(_)) => {
            (*buffer).sa_family = libc::AF_UNIX as u16;
            *len = size_of::<libc::sa_family_t>() as socklen_t;
        }
        None => {}
    }
}
