//! `mailq`: lists a user's own mail in the spool. For root and the server's user, lists the whole
//! spool and the queue.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Duration,
};

use mailrook_admin_api::{AdminRequest, Pages, QueueFilter, QueuedJobInfo};
use mailrook_admin_cli::{Context, Output, one_line};
use mailrook_sendmail::{FAILED_SUFFIX, all_spooled, own_spooled};
use rustix::process::geteuid;

/// Timeout for fetching one page of the queue listing; Nagios allows `check_mailq` 15 seconds.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of characters shown of a remote server's reply.
const REPLY_CHARS_MAX: usize = 200;

/// Prints the queued mail. An error explains why the list is incomplete.
pub fn run(config: PathBuf, spool: &Path) -> Result<(), String> {
    let user = geteuid();
    if user.is_root() || fs::metadata(spool).is_ok_and(|data| data.uid() == user.as_raw()) {
        return list_all(config, spool);
    }
    let mails = own_spooled(spool);
    print_spooled(&mails);
    match mails.iter().filter(|(name, _)| !name.ends_with(FAILED_SUFFIX)).count() {
        0 => print(
            "You have no mail in the spool. Run mailq as root to see the whole spool and the queue.",
        ),
        count => print(&format!("You have {count} message(s) in the spool.")),
    }
    Ok(())
}

/// Prints the spool and the queue, ending with the Postfix summary line that monitoring tools
/// expect.
fn list_all(config: PathBuf, spool: &Path) -> Result<(), String> {
    let mails = match all_spooled(spool) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !spool.exists() => Vec::new(),
        listed => listed.map_err(|error| format!("cannot read {}: {error}", spool.display()))?,
    };
    print_spooled(&mails);
    let mut count = mails.len();
    let mut bytes: u64 = mails.iter().map(|(_, bytes)| bytes).sum();
    let (sender, pages) = mpsc::sync_channel(1);
    thread::spawn(move || {
        if let Err(error) = read_queue(config, |jobs| _ = sender.send(Ok(jobs))) {
            let _ = sender.send(Err(error));
        }
    });
    loop {
        let jobs = match pages.recv_timeout(PAGE_TIMEOUT) {
            Ok(page) => page?,
            Err(mpsc::RecvTimeoutError::Disconnected) => break,
            Err(mpsc::RecvTimeoutError::Timeout) => {
                return Err("the server is not responding".to_owned());
            }
        };
        count += jobs.len();
        bytes += jobs.iter().map(|job| job.bytes).sum::<u64>();
        jobs.iter().for_each(print_job);
    }
    match count {
        0 => print("Mail queue is empty"),
        1 => print(&format!("-- {} Kbytes in 1 Request.", bytes / 1024)),
        _ => print(&format!("-- {} Kbytes in {count} Requests.", bytes / 1024)),
    }
    Ok(())
}

/// Passes each page of the queue to `take`. Fails at the end if a shard did not respond.
fn read_queue(config: PathBuf, take: impl Fn(Vec<QueuedJobInfo>)) -> Result<(), String> {
    let context = Context::new(config, Output::new(false));
    let mut pages = Pages::new(AdminRequest::queue_list(QueueFilter::default(), None, None));
    let mut is_complete = true;
    while let Some(page) = (context.next_page(&mut pages)).map_err(|error| error.to_string())? {
        take(page.queued);
        is_complete &= page.unreached.is_empty();
    }
    match is_complete {
        true => Ok(()),
        false => Err("a shard is not responding; see `mailrook queue list`".to_owned()),
    }
}

fn print_spooled(mails: &[(String, u64)]) {
    for (name, bytes) in mails {
        match name.ends_with(FAILED_SUFFIX) {
            true => print(&format!("{name}  {bytes} bytes  (rejected, kept in the spool)")),
            false => print(&format!("{name}  {bytes} bytes")),
        }
    }
}

fn print_job(job: &QueuedJobInfo) {
    let sender =
        job.sender.as_ref().map_or_else(|| "MAILER-DAEMON".to_owned(), ToString::to_string);
    print(&format!("{}  {} bytes  {}  {sender}", job.id, job.bytes, job.received));
    for recipient in &job.recipients {
        let last =
            recipient.last.as_ref().map(|last| format!("  ({})", one_line(last, REPLY_CHARS_MAX)));
        print(&format!("    {}{}", recipient.address, last.unwrap_or_default()));
    }
}

/// Prints a line, ignoring a closed pipe.
fn print(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}
