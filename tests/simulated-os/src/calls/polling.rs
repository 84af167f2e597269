//! epoll(7), poll(2) and eventfd(2). Real descriptors are never ready.

use std::{
    ffi::{c_int, c_short, c_uint},
    time::Duration,
};

use libc::{epoll_event, nfds_t, pollfd};

use super::enter_for;
use crate::{
    descriptor::{FIRST_DESCRIPTOR, Kind},
    kernel::Call,
    scheduler::Condition,
};

define! {
    fn epoll_create1(_flags: c_int) -> c_int {
        Some(Ok(Call::enter()?.create(Kind::Epoll(Vec::new()))))
    }

    fn eventfd(_count: c_uint, _flags: c_int) -> c_int {
        Some(Ok(Call::enter()?.create(Kind::Event { is_set: false })))
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, descriptor: c_int, event: *mut epoll_event) -> c_int {
        let mut call = enter_for(epoll)?;
        if descriptor < FIRST_DESCRIPTOR {
            return Some(Ok(0));
        }
        let interest = (operation != libc::EPOLL_CTL_DEL).then(|| ((*event).events as c_int, (*event).u64));
        Some(call.watch(epoll, descriptor, interest).map(|()| 0))
    }

    fn epoll_wait(epoll: c_int, buffer: *mut epoll_event, max: c_int, timeout_ms: c_int) -> c_int {
        let mut call = enter_for(epoll)?;
        let deadline = deadline(&call, timeout_ms);
        Some(call.wait_for_events(epoll, max as usize, deadline).map(|events| {
            for (index, &(events, data)) in events.iter().enumerate() {
                buffer.add(index).write(epoll_event { events: events as u32, u64: data });
            }
            events.len() as c_int
        }))
    }

    fn poll(entries: *mut pollfd, len: nfds_t, timeout_ms: c_int) -> c_int {
        let mut call = Call::enter().filter(|_| len == 1)?;
        let (entry, deadline) = (&mut *entries, deadline(&call, timeout_ms));
        let object = call.descriptors.object(entry.fd).ok()?;
        loop {
            // The flags of poll and epoll have the same values.
            let wanted = entry.events | libc::POLLERR | libc::POLLHUP;
            entry.revents = call.descriptors.readiness(object) as c_short & wanted;
            if entry.revents != 0 || !call.wait(&[Condition::Object(object)], deadline) {
                return Some(Ok((entry.revents != 0).into()));
            }
        }
    }
}

fn deadline(call: &Call, timeout_ms: c_int) -> Option<Duration> {
    u64::try_from(timeout_ms).ok().map(|ms| call.now + Duration::from_millis(ms))
}
