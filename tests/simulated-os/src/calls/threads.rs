//! Threads, futexes and sleeping. Rust's locks and channels, and those of its libraries, all end here.

use std::{
    ffi::{c_int, c_long, c_void},
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use libc::{clockid_t, pthread_attr_t, pthread_key_t, pthread_t, timespec};

use super::{fail, system::UPTIME_AT_START};
use crate::{
    descriptor::FIRST_DESCRIPTOR,
    kernel::{Call, NewThread, Outcome},
    scheduler::Condition,
};

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    thread: NewThread,
    routine: Routine,
    argument: *mut c_void,
}

define! {
    fn pthread_create(handle: *mut pthread_t, attributes: *const pthread_attr_t, routine: Routine, argument: *mut c_void) -> c_int {
        let mut call = Call::enter()?;
        let parent = call.process();
        let process = call.processes[parent.0].starting.take().unwrap_or(parent);
        let (id, thread) = call.add_thread(process);
        let start = Box::into_raw(Box::new(Start { thread, routine, argument }));
        let error = libc::pthread_create(handle, attributes, run_thread, start.cast());
        assert_eq!(error, 0, "the real system has no room for a thread");
        call.scheduler.by_handle.insert(*handle as usize, id);
        Some(Ok(0))
    }

    fn pthread_join(handle: pthread_t, _result: *mut *mut c_void) -> c_int {
        let mut call = Call::enter()?;
        let thread = *call.scheduler.by_handle.get(&(handle as usize))?;
        if !call.scheduler.has_ended(thread) {
            call.wait(&[Condition::ThreadEnd(thread)], None);
        }
        None
    }

    fn nanosleep(time: *const timespec, _left: *mut timespec) -> c_int {
        Call::enter()?.sleep(duration(time)?);
        Some(Ok(0))
    }

    fn clock_nanosleep(_clock: clockid_t, flags: c_int, time: *const timespec, _left: *mut timespec) -> c_int {
        let mut call = Call::enter()?;
        let deadline = deadline(&call, time, flags & libc::TIMER_ABSTIME != 0);
        call.wait(&[], deadline);
        Some(Ok(0))
    }
}

extern "C" fn run_thread(start: *mut c_void) -> *mut c_void {
    /// Key whose destructor runs after those of the thread's Rust thread-locals.
    static END: OnceLock<pthread_key_t> = OnceLock::new();
    extern "C" fn end_thread(_: *mut c_void) {
        let mut call = Call::of_simulation();
        call.end_running_thread();
        call.switch_and_leave();
    }
    // SAFETY: `pthread_create` above passes a box, once. The key's value is never dereferenced.
    let start = unsafe {
        let key = END.get_or_init(|| {
            let mut key = 0;
            assert_eq!(libc::pthread_key_create(&mut key, Some(end_thread)), 0);
            key
        });
        libc::pthread_setspecific(*key, start);
        Box::from_raw(start.cast::<Start>())
    };
    start.thread.begin();
    (start.routine)(start.argument)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(number: c_long, mut rest: ...) -> c_long {
    // Like the real function, this reads six registers, however many the caller has set.
    let [a, b, c, d, e, f] = std::array::from_fn(|_| rest.next_arg::<usize>());
    if number == libc::SYS_futex
        && let Some(call) = Call::enter()
    {
        let outcome = futex(call, a, b as c_int, c as u32, d as *const timespec);
        return outcome.unwrap_or_else(|errno| fail(errno).into());
    }
    // rustix makes these two calls itself.
    match number {
        libc::SYS_fchmod if a as c_int >= FIRST_DESCRIPTOR => return 0,
        libc::SYS_syncfs if Call::enter().is_some() => return libc::syncfs(a as c_int).into(),
        _ => {}
    }
    real!(syscall: unsafe extern "C" fn(c_long, ...) -> c_long)(number, a, b, c, d, e, f)
}

/// See futex(2).
unsafe fn futex(
    mut call: Call,
    address: usize,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> Outcome<c_long> {
    let condition = Condition::Futex(address);
    match operation & libc::FUTEX_CMD_MASK {
        libc::FUTEX_WAKE => Ok(call.scheduler.wake(condition, value as usize) as c_long),
        operation @ (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => {
            if AtomicU32::from_ptr(address as *mut u32).load(Ordering::SeqCst) != value {
                return Err(libc::EAGAIN);
            }
            let deadline = deadline(&call, timeout, operation == libc::FUTEX_WAIT_BITSET);
            if call.wait(&[condition], deadline) { Ok(0) } else { Err(libc::ETIMEDOUT) }
        }
        operation => panic!("futex operation {operation} is not simulated"),
    }
}

unsafe fn duration(time: *const timespec) -> Option<Duration> {
    time.as_ref().map(|time| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// Converts a timeout, or a time of the monotonic clock.
unsafe fn deadline(call: &Call, time: *const timespec, is_absolute: bool) -> Option<Duration> {
    duration(time).map(|time| match is_absolute {
        true => time.saturating_sub(UPTIME_AT_START),
        false => call.now.saturating_add(time),
    })
}
