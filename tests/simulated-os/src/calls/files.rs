//! Files, standard output, and the functions that work on any descriptor.

use std::{
    ffi::{CStr, OsStr, c_char, c_int, c_uint, c_ulong, c_void},
    fs::File,
    io::Seek,
    mem::ManuallyDrop,
    os::{
        fd::FromRawFd,
        unix::{
            ffi::OsStrExt,
            fs::{FileExt, MetadataExt},
        },
    },
    path::Path,
    ptr::{null, null_mut},
    time::UNIX_EPOCH,
};

use libc::{iovec, off64_t, ssize_t};

use super::{
    enter_for, fail,
    sockets::{bytes, gather, on_socket, receive_from, send_to},
};
use crate::{
    DiskCondition,
    descriptor::{FIRST_DESCRIPTOR, Kind},
    kernel::{Call, Outcome},
};

/// Directories that describe the real machine. Their files appear to be missing.
const HIDDEN: [&str; 3] = ["/etc", "/proc", "/sys"];

/// Name of the working directory that is the same in each run.
const WORKING_DIRECTORY: &str = "/proc/self/cwd";

const BLOCK_BYTES: u64 = 4096;

define! {
    fn read(descriptor: c_int, buffer: *mut c_void, len: usize) -> ssize_t {
        receive_from(descriptor, (buffer, len), 0, (null_mut(), null_mut()))
    }

    fn write(descriptor: c_int, data: *const c_void, len: usize) -> ssize_t {
        write_at(descriptor, bytes(data, len), None)
    }

    fn writev(descriptor: c_int, parts: *const iovec, count: c_int) -> ssize_t {
        write_at(descriptor, &gather(parts, count as usize), None)
    }

    fn pwrite(descriptor: c_int, data: *const c_void, len: usize, offset: off64_t) -> ssize_t {
        write_at(descriptor, bytes(data, len), Some(offset as u64))
    }

    fn pwrite64(descriptor: c_int, data: *const c_void, len: usize, offset: off64_t) -> ssize_t {
        write_at(descriptor, bytes(data, len), Some(offset as u64))
    }

    fn fsync(descriptor: c_int) -> c_int {
        sync(descriptor, false)
    }

    fn fdatasync(descriptor: c_int) -> c_int {
        sync(descriptor, false)
    }

    fn syncfs(descriptor: c_int) -> c_int {
        sync(descriptor, true)
    }

    fn close(descriptor: c_int) -> c_int {
        let mut call = Call::enter()?;
        call.disks.note_close(descriptor);
        (descriptor >= FIRST_DESCRIPTOR).then(|| call.close(descriptor).map(|()| 0))
    }

    fn statvfs64(path: *const c_char, result: *mut libc::statvfs64) -> c_int {
        let call = Call::enter()?;
        let condition = call.disks.condition(as_path(path)).unwrap_or(&DiskCondition::HEALTHY);
        result.write_bytes(0, 1);
        let (result, free) = (&mut *result, condition.free_bytes / BLOCK_BYTES);
        (result.f_bsize, result.f_frsize) = (BLOCK_BYTES, BLOCK_BYTES);
        (result.f_bfree, result.f_bavail) = (free, free);
        result.f_blocks = DiskCondition::TOTAL_BYTES / BLOCK_BYTES;
        Some(Ok(0))
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn open(path: *const c_char, flags: c_int, mut rest: ...) -> c_int {
    open64(path, flags, if has_mode(flags) { rest.next_arg::<c_uint>() } else { 0 })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn open64(name: *const c_char, flags: c_int, mut rest: ...) -> c_int {
    let real = real!(open64: unsafe extern "C" fn(*const c_char, c_int, ...) -> c_int);
    let (path, mode) = (as_path(name), if has_mode(flags) { rest.next_arg::<c_uint>() } else { 0 });
    // A backtrace needs the real files.
    let Some(mut call) = Call::enter().filter(|_| !std::thread::panicking()) else {
        return real(name, flags, mode);
    };
    if HIDDEN.iter().any(|it| path.starts_with(it)) && !path.starts_with(WORKING_DIRECTORY) {
        return fail(libc::ENOENT);
    }
    if call.disks.condition(path).is_some_and(|disk| disk.is_failing) {
        return fail(libc::EIO);
    }
    let (descriptor, process) = (real(name, flags, mode), call.process());
    if descriptor >= 0 {
        call.disks.note_open(descriptor, process, path);
        if flags & (libc::O_TRUNC | libc::O_EXCL) != 0 {
            touch(&call, &borrow(descriptor));
        }
    }
    descriptor
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fcntl(descriptor: c_int, command: c_int, mut rest: ...) -> c_int {
    let has_argument = !matches!(command, libc::F_GETFD | libc::F_GETFL);
    let argument = if has_argument { rest.next_arg::<usize>() } else { 0 };
    let outcome = match command {
        libc::F_GETFL => on_socket(descriptor, |call, id| {
            Ok(if call.socket(id).is_nonblocking { libc::O_NONBLOCK } else { 0 })
        }),
        libc::F_SETFL => set_nonblocking(descriptor, argument as c_int & libc::O_NONBLOCK != 0),
        _ => enter_for(descriptor).map(|mut call| {
            let object = call.descriptors.object(descriptor)?;
            Ok(if command == libc::F_DUPFD_CLOEXEC { call.open(object) } else { 0 })
        }),
    };
    match outcome {
        Some(outcome) => outcome.unwrap_or_else(|errno| fail(errno)),
        None => real!(fcntl: unsafe extern "C" fn(c_int, c_int, ...) -> c_int)(
            descriptor, command, argument,
        ),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ioctl(descriptor: c_int, request: c_ulong, mut rest: ...) -> c_int {
    let argument = rest.next_arg::<*const c_int>();
    match (request == libc::FIONBIO).then(|| set_nonblocking(descriptor, *argument != 0)).flatten()
    {
        Some(outcome) => outcome.unwrap_or_else(|errno| fail(errno)),
        None => real!(ioctl: unsafe extern "C" fn(c_int, c_ulong, ...) -> c_int)(
            descriptor, request, argument,
        ),
    }
}

fn has_mode(flags: c_int) -> bool {
    flags & libc::O_CREAT != 0 || flags & libc::O_TMPFILE == libc::O_TMPFILE
}

fn set_nonblocking(descriptor: c_int, is_nonblocking: bool) -> Option<Outcome<c_int>> {
    on_socket(descriptor, |call, id| {
        call.socket(id).is_nonblocking = is_nonblocking;
        Ok(0)
    })
}

unsafe fn as_path<'a>(path: *const c_char) -> &'a Path {
    Path::new(OsStr::from_bytes(CStr::from_ptr(path).to_bytes()))
}

unsafe fn borrow(descriptor: c_int) -> ManuallyDrop<File> {
    ManuallyDrop::new(File::from_raw_fd(descriptor))
}

/// Gives a file the simulated time as its time of modification.
fn touch(call: &Call, file: &File) {
    // Only the owner may, so this fails for /dev/null.
    let _ = file.set_modified(UNIX_EPOCH + call.time_of_day());
}

/// Writes to any kind of descriptor; a file's own offset is the default.
unsafe fn write_at(
    descriptor: c_int,
    data: &[u8],
    offset: Option<u64>,
) -> Option<Outcome<ssize_t>> {
    let mut call = Call::enter()?;
    let (process, written) = (call.process(), Some(Ok(data.len() as ssize_t)));
    if let Ok(object) = call.descriptors.object(descriptor) {
        let Kind::Event { is_set } = call.descriptors.kind(object) else {
            drop(call);
            return send_to(descriptor, || data.to_vec(), null());
        };
        *is_set = true;
        call.notify(object);
        return written;
    }
    if matches!(descriptor, 1 | 2) {
        call.print(process, descriptor as usize - 1, data);
        return written;
    }
    let (disk, file) = (call.disks.of_file(descriptor)?, borrow(descriptor));
    let appends = libc::fcntl(descriptor, libc::F_GETFL) & libc::O_APPEND != 0;
    let start = match offset {
        _ if appends => file.metadata().ok()?.len(),
        Some(offset) => offset,
        None => (&*file).stream_position().ok()?,
    };
    if let Err(errno) = call.prepare_write(disk, (&file, descriptor), start, data.len()) {
        return Some(Err(errno));
    }
    file.write_all_at(data, start).expect("the real disk works");
    if offset.is_none() {
        libc::lseek64(descriptor, (start + data.len() as u64) as off64_t, libc::SEEK_SET);
    }
    touch(&call, &file);
    written
}

unsafe fn sync(descriptor: c_int, whole_disk: bool) -> Option<Outcome<c_int>> {
    let mut call = Call::enter()?;
    let (disk, inode) =
        (call.disks.of_file(descriptor)?, borrow(descriptor).metadata().ok()?.ino());
    Some(call.sync(disk, (!whole_disk).then_some(inode)).map(|()| 0))
}
