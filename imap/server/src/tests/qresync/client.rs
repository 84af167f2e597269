//! Model of a QRESYNC client with a cache of INBOX (RFC 7162 §6). It does no I/O, and uses no code of
//! the server, so that the tests of the binary can share it.

use std::collections::{BTreeMap, BTreeSet};

/// Tag of every command, with its space.
pub const TAG: &str = "m ";

/// Flags by UID.
pub type Cache = BTreeMap<u64, BTreeSet<String>>;

/// Seeded generator, with the constants of Knuth's MMIX.
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }
}

/// Seeds to run: `MAILROOK_QRESYNC_SEED`, or as many as the tier allows.
pub fn seeds(quick: u64, long: u64) -> Vec<u64> {
    match std::env::var("MAILROOK_QRESYNC_SEED") {
        Ok(seed) => vec![seed.parse().expect("a seed is a number")],
        Err(_) if std::env::var_os("MAILROOK_LONG").is_some() => (0..long).collect(),
        Err(_) => (0..quick).collect(),
    }
}

#[derive(Default)]
pub struct QresyncClient {
    pub cache: Cache,
    /// True if NOTIFY has turned off some reports on this connection.
    pub is_muted: bool,
    uid_validity: u64,
    mod_seq: u64,
    /// Highest UID up to which the cache has every message.
    complete_to: u64,
    transcript: Vec<String>,
}

impl QresyncClient {
    /// Command that resynchronises the cached messages.
    pub fn select(&self) -> String {
        let (validity, mod_seq) = (self.uid_validity.max(1), self.mod_seq.max(1));
        format!("SELECT INBOX (QRESYNC ({validity} {mod_seq}))")
    }

    /// Command that fetches only new messages, and so repairs nothing.
    pub fn fetch_new(&self) -> String {
        format!("UID FETCH {}:{} FLAGS", self.complete_to + 1, u32::MAX)
    }

    pub fn random_command(&self, random: &mut Random) -> String {
        let (uid, set) = self.random_set(random);
        let since = self.mod_seq.max(1);
        match random.below(20) {
            _ if self.cache.len() < 8 => {
                format!("APPEND INBOX{}", " {12+}\r\nSubject: x\r\n".repeat(4))
            }
            0 => format!("{uid}FETCH {set} (UID MODSEQ)"),
            1 | 2 => format!("{uid}FETCH {set} (UID BODY[TEXT])"),
            3 => format!("{uid}FETCH {set} (UID FLAGS) (CHANGEDSINCE {since})"),
            4 => format!("{uid}SEARCH MODSEQ 1"),
            5 => format!("{uid}SORT (SIZE) UTF-8 MODSEQ 1"),
            6 => "STATUS INBOX (HIGHESTMODSEQ)".to_owned(),
            7 => format!("{uid}MOVE {set} Archive"),
            8 => format!("{uid}COPY {set} {}", random.pick(&["INBOX", "Archive"])),
            9 => "EXPUNGE".to_owned(),
            10 => random.pick(&["NOOP", "IDLE\r\nDONE"]).to_owned(),
            11 => random.pick(&NOTIFY_COMMANDS).to_owned(),
            kind => {
                let condition = match kind {
                    12 => format!(" (UNCHANGEDSINCE {})", since + random.below(3) as u64),
                    _ => String::new(),
                };
                let sign = random.pick(&["+", "+", "-", "-", ""]);
                let silent = random.pick(&["", ".SILENT", ".SILENT"]);
                let flag = random.pick(&["\\Seen", "\\Flagged", "\\Deleted", "Work"]);
                format!("{uid}STORE {set}{condition} {sign}FLAGS{silent} ({flag})")
            }
        }
    }

    /// Returns a command's prefix, and a few of the first messages, so that clients often collide.
    fn random_set(&self, random: &mut Random) -> (&'static str, String) {
        let first = random.below(3);
        let last = first + random.below(4);
        let uid = |index| self.cache.keys().nth(index).unwrap_or(&1);
        match random.below(2) {
            0 => ("UID ", format!("{}:{}", uid(first), uid(last))),
            _ => ("", format!("{}:{}", first + 1, last + 1)),
        }
    }

    /// Processes the responses to a command, which lack the tagged one if the connection broke.
    /// Returns true after OK.
    pub fn receive(&mut self, command: &str, lines: &[String]) -> bool {
        self.transcript.push(format!("C: {command}"));
        self.transcript.extend_from_slice(lines);
        self.is_muted &= !command.starts_with("SELECT");
        self.is_muted |= command.starts_with("NOTIFY") && !command.contains("FlagChange");
        let mut highest = self.mod_seq;
        for line in lines {
            self.uid_validity = number_after(line, "[UIDVALIDITY ").unwrap_or(self.uid_validity);
            if let Some(code) = number_after(line, "[HIGHESTMODSEQ ") {
                (self.mod_seq, highest) = (code, code);
            }
            // More trusting than the RFC, which takes no MODSEQ from SEARCH, SORT or STATUS.
            highest = highest.max(number_after(line, "MODSEQ ").unwrap_or(0));
            if line.starts_with("* VANISHED") {
                self.remove(line.rsplit(' ').next().unwrap_or_default());
            } else if line.contains(" FETCH (") {
                self.update(command, line);
            }
        }
        let Some(status) = lines.last().and_then(|line| line.strip_prefix(TAG)) else {
            return false;
        };
        self.mod_seq = highest;
        let is_ok = status.starts_with("OK");
        if is_ok && command == self.fetch_new() {
            self.complete_to = self.cache.keys().fold(self.complete_to, |all, uid| all.max(*uid));
        }
        is_ok
    }

    fn remove(&mut self, set: &str) {
        for range in set.split(',') {
            let (first, last) = range.split_once(':').unwrap_or((range, range));
            let [first, last] = [first, last].map(|uid| uid.parse::<u64>().expect(set));
            self.cache.retain(|uid, _| !(first..=last).contains(uid));
        }
    }

    fn update(&mut self, command: &str, line: &str) {
        let uid = number_after(line, "UID ").expect(line);
        if let Some(flags) = flags_after(line, "FLAGS (") {
            self.cache.insert(uid, flags);
        } else if let Some(stored) = flags_after(command, ".SILENT (")
            && let Some(flags) = self.cache.get_mut(&uid)
            // Only notifications have this item.
            && !line.contains("RFC822.SIZE")
        {
            *flags = match (command.contains("+FLAGS"), command.contains("-FLAGS")) {
                (true, _) => &*flags | &stored,
                (_, true) => &*flags - &stored,
                _ => stored,
            };
        }
    }

    /// Checks the cache. A failure prints the conversation since the last check.
    pub fn assert_cache(&mut self, server: &Cache, seed: u64) {
        let transcript = std::mem::take(&mut self.transcript).join("\n");
        assert_eq!(&self.cache, server, "MAILROOK_QRESYNC_SEED={seed}\n{transcript}");
    }
}

const NOTIFY_COMMANDS: [&str; 4] = [
    "NOTIFY NONE",
    "NOTIFY SET (selected (MessageNew MessageExpunge))",
    "NOTIFY SET (selected-delayed (MessageNew MessageExpunge FlagChange))",
    "NOTIFY SET (selected (MessageNew (MODSEQ RFC822.SIZE) MessageExpunge FlagChange))",
];

fn number_after(line: &str, name: &str) -> Option<u64> {
    let rest = line.split_once(name)?.1.trim_start_matches('(');
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn flags_after(line: &str, name: &str) -> Option<BTreeSet<String>> {
    let flags = line.split_once(name)?.1.split_once(')')?.0.split_whitespace();
    Some(flags.filter(|flag| *flag != "\\Recent").map(str::to_owned).collect())
}
