//! An IMAP session of a mock. It knows the commands that [`ImapClient`](mailrook_imap_client::ImapClient) sends.

use std::{collections::BTreeSet, io, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use mailrook_types::{Uid, UidSet};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{APP_PASSWORD, Breakage, MockAccount, MockMessage, Provider, State};
use crate::{
    connection::Connection,
    reader::{Reader, announced_length, decode_text, uid_set},
};

const GMAIL_BEFORE_LOGIN: &str = "IMAP4rev1 UNSELECT IDLE NAMESPACE QUOTA ID XLIST CHILDREN \
    X-GM-EXT-1 XYZZY SASL-IR AUTH=XOAUTH2 AUTH=PLAIN AUTH=PLAIN-CLIENTTOKEN AUTH=OAUTHBEARER";
const GMAIL: &str = "IMAP4rev1 UNSELECT IDLE NAMESPACE QUOTA ID XLIST CHILDREN X-GM-EXT-1 UIDPLUS \
    COMPRESS=DEFLATE ENABLE MOVE CONDSTORE ESEARCH UTF8=ACCEPT LIST-EXTENDED LIST-STATUS LITERAL- \
    SPECIAL-USE APPENDLIMIT=35651584";
const MICROSOFT: &str = "IMAP4 IMAP4rev1 AUTH=PLAIN AUTH=XOAUTH2 SASL-IR UIDPLUS MOVE ID UNSELECT \
    CHILDREN IDLE NAMESPACE LITERAL+";

const OVER_LIMIT: &str = "Account exceeded command or bandwidth limits.";
const NO_SUCH_FOLDER: &str = "NO [NONEXISTENT] Unknown Mailbox (Failure)";
const OK: &str = "OK Success";

#[derive(Default)]
struct Session {
    user: Option<String>,
    token: Option<String>,
    /// Key of the selected folder, and true if it is writable.
    selected: Option<(u32, bool)>,
    /// The account's MODSEQ at the last report.
    reported: u64,
    output: Vec<u8>,
    /// True if the client must answer a challenge before the completion.
    challenged: bool,
    closing: bool,
}

pub(super) async fn serve(mut connection: Connection, state: Arc<Mutex<State>>) -> io::Result<()> {
    let provider = state.lock().provider;
    let greeting = match provider {
        Provider::Gmail => "* OK Gimap ready for requests from 127.0.0.1",
        Provider::Microsoft => "* OK The Microsoft Exchange IMAP4 service is ready. [TQBPAEMASwA=]",
    };
    connection.write_line(greeting).await?;
    let mut session = Session::default();
    while !session.closing {
        let command = read_command(&mut connection).await?;
        let mut reader = Reader(&command);
        let tag = decode_text(reader.atom());
        let completion = session.execute(&mut state.lock(), &mut reader);
        connection.write(&std::mem::take(&mut session.output)).await?;
        if std::mem::take(&mut session.challenged) {
            connection.read_line(8192).await?;
        }
        if !session.closing {
            let completion = completion.as_deref().unwrap_or("BAD Could not parse command");
            connection.write_line(&format!("{tag} {completion}")).await?;
        }
    }
    connection.flush().await
}

async fn read_command(connection: &mut Connection) -> io::Result<Vec<u8>> {
    let mut command = Vec::new();
    loop {
        // Exchange's default limit of a command line.
        let line = connection.read_line(10_240).await?;
        command.extend_from_slice(&line);
        let Some(length) = announced_length(&line) else {
            return Ok(command);
        };
        if !line.ends_with(b"+}") {
            connection.write_line("+ go ahead").await?;
        }
        command.extend_from_slice(b"\r\n");
        command.extend(connection.read_exact(length).await?);
    }
}

impl Session {
    /// Returns the completion without its tag, or `None` for a syntax error.
    fn execute(&mut self, state: &mut State, reader: &mut Reader<'_>) -> Option<String> {
        let verb = reader.keyword();
        match (&*verb, self.user.clone()) {
            ("CAPABILITY", _) => self.capabilities(state.provider),
            ("LOGOUT", _) => self.close("LOGOUT Requested"),
            ("AUTHENTICATE", None) => return self.authenticate(state, reader),
            (_, None) => return None,
            (_, Some(user)) => {
                if let Some(refusal) = self.admit(state) {
                    return Some(refusal);
                }
                let subcommand = (verb == "UID").then(|| reader.keyword());
                return match subcommand.as_deref() {
                    Some("FETCH") => self.fetch(state, &user, reader),
                    Some(verb) => {
                        self.message_command(state.accounts.get_mut(&user)?, verb, reader)
                    }
                    None => self.folder_command(state.accounts.get_mut(&user)?, &verb, reader),
                };
            }
        }
        Some(OK.to_owned())
    }

    fn say(&mut self, line: &str) {
        self.output.extend_from_slice(format!("* {line}\r\n").as_bytes());
    }

    fn close(&mut self, text: &str) {
        self.say(&format!("BYE {text}"));
        self.closing = true;
    }

    fn capabilities(&mut self, provider: Provider) {
        let list = match (provider, &self.user) {
            (Provider::Gmail, None) => GMAIL_BEFORE_LOGIN,
            (Provider::Gmail, Some(_)) => GMAIL,
            (Provider::Microsoft, _) => MICROSOFT,
        };
        self.say(&format!("CAPABILITY {list}"));
    }

    fn authenticate(&mut self, state: &mut State, reader: &mut Reader<'_>) -> Option<String> {
        let (mechanism, is_gmail) = (reader.keyword(), state.provider == Provider::Gmail);
        let message = decode_text(&BASE64_STANDARD.decode(reader.atom()).ok()?);
        let (user, token, valid) = if mechanism == "XOAUTH2" {
            let fields = message.strip_prefix("user=")?.strip_suffix("\x01\x01")?;
            let (user, token) = fields.split_once("\x01auth=Bearer ")?;
            let owner = state.tokens.get(token);
            let valid = owner.is_some_and(|owner| owner.as_ref().is_none_or(|owner| owner == user));
            (user, Some(token.to_owned()), valid)
        } else {
            let (user, password) = message.strip_prefix('\0')?.split_once('\0')?;
            (user, None, is_gmail && password == APP_PASSWORD)
        };
        if !valid || !state.accounts.contains_key(user) {
            if is_gmail && token.is_some() {
                let error =
                    r#"{"status":"400","schemes":"Bearer","scope":"https://mail.google.com/"}"#;
                let challenge = format!("+ {}\r\n", BASE64_STANDARD.encode(error));
                self.output.extend_from_slice(challenge.as_bytes());
                self.challenged = true;
            }
            return Some(match is_gmail {
                true => "NO [AUTHENTICATIONFAILED] Invalid credentials (Failure)".to_owned(),
                false => "NO AUTHENTICATE failed.".to_owned(),
            });
        }
        if state.download_bytes_left == Some(0) {
            state.counters.throttled += 1;
            return Some(format!("NO [ALERT] {OVER_LIMIT} (Failure)"));
        }
        state.counters.logins += 1;
        (self.user, self.token) = (Some(user.to_owned()), token);
        if is_gmail {
            self.capabilities(state.provider);
        }
        Some(format!("OK {user} authenticated (Success)"))
    }

    /// Returns the refusal of a command whose token has expired, or that is throttled.
    fn admit(&mut self, state: &mut State) -> Option<String> {
        if (self.token.as_ref()).is_some_and(|token| !state.tokens.contains_key(token)) {
            self.close("Session invalidated - AccessTokenExpired");
            return Some(String::new());
        }
        let (now, commands) = (Instant::now(), state.counters.commands);
        state.counters.commands += 1;
        if let Some((_, wait)) = state.throttle.take_if(|(start, _)| commands >= *start) {
            state.throttled_until = Some(now + wait);
        }
        let until = state.throttled_until.filter(|until| now < *until)?;
        state.counters.throttled += 1;
        let wait = (until - now).as_micros().div_ceil(1000);
        Some(format!("BAD Request is throttled. Suggested Backoff Time: {wait} milliseconds"))
    }

    fn folder_command(
        &mut self,
        account: &mut MockAccount,
        verb: &str,
        reader: &mut Reader<'_>,
    ) -> Option<String> {
        let name = decode_text(&reader.string().unwrap_or_default());
        let key = account.find(&name).filter(|key| account.folders[key].attribute != "\\Noselect");
        let is_gmail = account.provider == Provider::Gmail;
        match (verb, key) {
            ("NAMESPACE", _) => self.say("NAMESPACE ((\"\" \"/\")) NIL NIL"),
            ("LIST" | "LSUB", _) => self.list(account, verb),
            ("UNSELECT", _) => self.selected = None,
            ("NOOP", _) => {
                let folder = self.selected.and_then(|(key, _)| account.folders.get(&key));
                if let Some(folder) = folder.filter(|_| self.reported != account.modseq) {
                    self.say(&format!("{} EXISTS", folder.entries.len()));
                    self.reported = account.modseq;
                }
            }
            ("CREATE", Some(_)) if is_gmail => {
                return Some(format!("NO [ALREADYEXISTS] Duplicate folder name {name} (Failure)"));
            }
            ("CREATE", Some(_)) => return Some("NO Mailbox already exists.".to_owned()),
            ("CREATE", None) => {
                account.create_folder(&name);
            }
            ("SELECT" | "EXAMINE", None) => {
                self.selected = None;
                return Some(NO_SUCH_FOLDER.to_owned());
            }
            ("APPEND", None) => return Some("NO [TRYCREATE] Folder doesn't exist.".to_owned()),
            (_, None) => return Some(NO_SUCH_FOLDER.to_owned()),
            ("SELECT" | "EXAMINE", Some(key)) => {
                (is_gmail || reader.peek().is_none()).then_some(())?;
                self.open(account, key, verb == "SELECT");
            }
            ("STATUS", Some(key)) => {
                let folder = &account.folders[&key];
                let (count, next) = (folder.entries.len(), folder.uid_next);
                let mut items = format!("MESSAGES {count} UIDNEXT {next} UIDVALIDITY {key}");
                if reader.flags()?.iter().any(|item| item == "HIGHESTMODSEQ") {
                    is_gmail.then_some(())?;
                    items = format!("HIGHESTMODSEQ {} {items}", account.modseq);
                }
                // Exchange ends the line with a space.
                let space = if is_gmail { "" } else { " " };
                self.say(&format!("STATUS {} ({items}){space}", quoted(&name)));
            }
            ("DELETE", Some(_)) => account.delete_folder(&name),
            ("RENAME", Some(_)) => {
                let new = decode_text(&reader.string()?);
                for folder in account.folders.values_mut() {
                    let rest = folder.name.strip_prefix(&name);
                    if let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with('/'))
                    {
                        folder.name = format!("{new}{rest}");
                    }
                }
            }
            ("SUBSCRIBE" | "UNSUBSCRIBE", Some(key)) => {
                account.folder_mut(key).subscribed = verb == "SUBSCRIBE";
            }
            ("APPEND", Some(key)) => return append(account, key, &name, reader),
            _ => return None,
        }
        Some(OK.to_owned())
    }

    fn list(&mut self, account: &MockAccount, verb: &str) {
        let folders = account.folders.values();
        for folder in folders.filter(|folder| verb == "LIST" || folder.subscribed) {
            let prefix = format!("{}/", folder.name);
            let is_parent = account.folders.values().any(|other| other.name.starts_with(&prefix));
            let children = if is_parent { "\\HasChildren" } else { "\\HasNoChildren" };
            let attributes = format!("{children} {}", folder.attribute);
            let (attributes, name) = (attributes.trim_end(), quoted(&folder.name));
            self.say(&format!("{verb} ({attributes}) \"/\" {name}"));
        }
    }

    fn open(&mut self, account: &MockAccount, key: u32, writable: bool) {
        (self.selected, self.reported) = (Some((key, writable)), account.modseq);
        let folder = &account.folders[&key];
        let system = "\\Answered \\Flagged \\Draft \\Deleted \\Seen";
        self.say(&format!("{} EXISTS", folder.entries.len()));
        self.say(&format!("OK [UIDVALIDITY {key}] UIDs valid."));
        self.say(&format!("OK [UIDNEXT {}] Predicted next UID.", folder.uid_next));
        if account.provider == Provider::Gmail {
            self.say(&format!("OK [PERMANENTFLAGS ({system} \\*)] Flags permitted."));
            self.say(&format!("OK [HIGHESTMODSEQ {}]", account.modseq));
        } else {
            self.say(&format!("OK [PERMANENTFLAGS ({system} $MDNSent)] Permanent flags"));
        }
    }

    /// Reads a UID set, and returns the selected folder's key and the messages in the set, each with
    /// its sequence number, UID and id.
    fn matches(&self, account: &MockAccount, text: &[u8]) -> Option<(u32, Vec<Match>)> {
        let (key, _) = self.selected?;
        let (entries, set) = (&account.folders.get(&key)?.entries, uid_set(text)?);
        let last = entries.keys().next_back().filter(|_| text.ends_with(b"*"));
        let found = (1..).zip(entries).filter(|(_, (uid, _))| {
            last == Some(*uid) || Uid::new(**uid).is_some_and(|uid| set.contains(uid))
        });
        let found = found.map(|(number, (uid, id))| (number, *uid, *id));
        Some((key, found.collect()))
    }

    fn fetch(&mut self, state: &mut State, user: &str, reader: &mut Reader<'_>) -> Option<String> {
        let account = state.accounts.get(user)?;
        let (key, found) = self.matches(account, reader.atom())?;
        let items = reader.flags()?;
        let modifiers = reader.flags().unwrap_or_default();
        let since = modifiers.get(1).map_or(Some(0), |number| number.parse::<u64>().ok())?;
        let wants = |name: &str| items.iter().any(|item| item == name);
        let is_gmail = state.provider == Provider::Gmail;
        (is_gmail || (since == 0 && !wants("MODSEQ") && !wants("X-GM-MSGID"))).then_some(())?;
        let mut completion = OK;
        for (number, uid, id) in found {
            let message = &account.messages[&id];
            let breakage = message.breakage.filter(|_| wants("BODY.PEEK[]"));
            if message.modseq <= since {
                continue;
            }
            if breakage == Some(Breakage::Refuse) {
                completion = "NO Some messages could not be FETCHed (Failure)";
                continue;
            }
            if let Some(left) = state.download_bytes_left.as_mut().filter(|_| wants("BODY.PEEK[]"))
            {
                let rest = left.checked_sub(message.body.len() as u64);
                *left = rest.unwrap_or(0);
                if rest.is_none() {
                    state.counters.throttled += 1;
                    self.close(&format!("[OVERQUOTA] {OVER_LIMIT}"));
                    break;
                }
            }
            let mut parts: Vec<_> = items
                .iter()
                .filter_map(|item| fetch_item(account, key, uid, message, item))
                .collect();
            // Exchange sends the UID after the literal.
            if !is_gmail {
                parts.rotate_left(1);
            }
            self.output.extend_from_slice(format!("* {number} FETCH (").as_bytes());
            let parts = parts.join(&b' ');
            if breakage == Some(Breakage::Disconnect) {
                self.output.extend_from_slice(
                    &parts[..parts.len().saturating_sub(message.body.len() / 2)],
                );
                self.closing = true;
                break;
            }
            self.output.extend_from_slice(&parts);
            self.output.extend_from_slice(b")\r\n");
            state.counters.bodies += u64::from(wants("BODY.PEEK[]") && breakage.is_none());
        }
        Some(completion.to_owned())
    }

    fn message_command(
        &mut self,
        account: &mut MockAccount,
        verb: &str,
        reader: &mut Reader<'_>,
    ) -> Option<String> {
        let is_gmail = account.provider == Provider::Gmail;
        let set: &[u8] = if verb == "SEARCH" { b"1:*" } else { reader.atom() };
        let (key, found) = self.matches(account, set)?;
        match verb {
            "SEARCH" => {
                let uids: UidSet = found.iter().filter_map(|(_, uid, _)| Uid::new(*uid)).collect();
                let each: Vec<_> = uids.iter().map(|uid| uid.to_string()).collect();
                self.say(&match (reader.keyword() == "RETURN", uids.is_empty()) {
                    (true, _) if !is_gmail => return None,
                    (true, true) => "ESEARCH (TAG \"m\") UID".to_owned(),
                    (true, false) => format!("ESEARCH (TAG \"m\") UID ALL {uids}"),
                    (false, _) => format!("SEARCH {}", each.join(" ")),
                });
            }
            "COPY" => return copy(account, &found, &decode_text(&reader.string()?)),
            _ if !self.selected?.1 => {
                return Some("NO STORE attempt on READ-ONLY folder".to_owned());
            }
            "STORE" => {
                let item = reader.keyword();
                let values: Vec<_> =
                    reader.strings()?.iter().map(|value| decode_text(value)).collect();
                for (_, uid, id) in found {
                    match item.contains("X-GM-LABELS") {
                        true => store_labels(account, key, id, &item, &values),
                        false => store_flags(account, key, (uid, id), &item, &values),
                    }
                }
            }
            "EXPUNGE" => {
                for (number, uid, id) in found.into_iter().rev() {
                    if account.folder_mut(key).deleted.remove(&uid) {
                        account.remove_from(id, key);
                        if !account.folders[&key].entries.contains_key(&uid) {
                            self.say(&format!("{number} EXPUNGE"));
                        }
                    }
                }
            }
            _ => return None,
        }
        Some(OK.to_owned())
    }
}

/// Sequence number, UID and id of a message.
type Match = (u32, u32, u64);

fn fetch_item(
    account: &MockAccount,
    key: u32,
    uid: u32,
    message: &MockMessage,
    item: &str,
) -> Option<Vec<u8>> {
    let literal = |name: &str, bytes: &[u8]| {
        Some([format!("{name} {{{}}}\r\n", bytes.len()).as_bytes(), bytes].concat())
    };
    let value = match (item, message.breakage) {
        ("UID", _) => uid.to_string(),
        ("FLAGS", _) => {
            let deleted = account.folders[&key].deleted.contains(&uid).then_some("\\Deleted");
            let flags: Vec<_> = message.flags.iter().map(String::as_str).chain(deleted).collect();
            format!("({})", flags.join(" "))
        }
        ("MODSEQ", _) => format!("({})", message.modseq),
        ("INTERNALDATE", _) => quoted(message.date.as_ref()?),
        ("RFC822.SIZE", _) if account.provider == Provider::Gmail => message.body.len().to_string(),
        ("RFC822.SIZE", _) => (3 * message.body.len()).to_string(),
        ("X-GM-MSGID" | "X-GM-THRID", _) => message.id.to_string(),
        ("X-GM-LABELS", _) => {
            let labels = account.labels(message.id, key);
            let labels: Vec<_> = labels.iter().map(|label| quoted(label)).collect();
            format!("({})", labels.join(" "))
        }
        ("BODY.PEEK[HEADER]", _) => {
            let end = memchr::memmem::find(&message.body, b"\r\n\r\n");
            return literal(
                "BODY[HEADER]",
                &message.body[..end.map_or(message.body.len(), |end| end + 4)],
            );
        }
        ("BODY.PEEK[]", Some(Breakage::Nil)) => return Some(b"BODY[] NIL".to_vec()),
        ("BODY.PEEK[]", Some(Breakage::Empty)) => return literal("BODY[]", b""),
        ("BODY.PEEK[]", _) => return literal("BODY[]", &message.body),
        _ => return None,
    };
    Some(format!("{item} {value}").into_bytes())
}

fn append(
    account: &mut MockAccount,
    key: u32,
    name: &str,
    reader: &mut Reader<'_>,
) -> Option<String> {
    let flags = if reader.peek()? == b'(' { reader.flags()? } else { Vec::new() };
    let date = if reader.peek()? == b'"' { reader.string() } else { None };
    let id = account.add(&[name], &reader.string()?, &[]);
    account.add_to(id, key);
    if let Some(date) = date {
        account.change(id, |message| message.date = Some(decode_text(&date)));
    }
    let uid = account.folders[&key].uid_of(id)?;
    store_flags(account, key, (uid, id), "+", &flags);
    Some(format!("OK [APPENDUID {key} {uid}] (Success)"))
}

fn copy(account: &mut MockAccount, found: &[Match], name: &str) -> Option<String> {
    let Some(key) = account.find(name) else {
        return Some("NO [TRYCREATE] No folder (Failure)".to_owned());
    };
    let (mut source, mut destination) = (Vec::new(), Vec::new());
    for (_, uid, id) in found {
        let mut id = *id;
        if account.provider == Provider::Microsoft {
            let original = account.messages[&id].clone();
            id = account.add(&[name], &original.body, &[]);
            account.change(id, |copy| (copy.flags, copy.date) = (original.flags, original.date));
        }
        account.add_to(id, key);
        source.push(uid.to_string());
        destination.push(account.folders[&key].uid_of(id)?.to_string());
    }
    Some(match found.is_empty() {
        true => OK.to_owned(),
        false => {
            format!("OK [COPYUID {key} {} {}] (Success)", source.join(","), destination.join(","))
        }
    })
}

fn store_flags(
    account: &mut MockAccount,
    key: u32,
    (uid, id): (u32, u64),
    item: &str,
    values: &[String],
) {
    let mut flags = account.messages[&id].flags.clone();
    let keeps_keywords = account.provider == Provider::Gmail;
    let deleted = &mut account.folder_mut(key).deleted;
    flags.extend(deleted.remove(&uid).then(|| "\\Deleted".to_owned()));
    apply(&mut flags, item, values.iter().cloned().collect());
    deleted.extend(flags.remove("\\Deleted").then_some(uid));
    flags.retain(|flag| keeps_keywords || flag.starts_with('\\') || flag == "$MDNSent");
    account.change(id, |message| message.flags = flags);
}

fn store_labels(account: &mut MockAccount, key: u32, id: u64, item: &str, values: &[String]) {
    let before: BTreeSet<_> = account.labels(id, key).into_iter().collect();
    let mut after = before.clone();
    apply(&mut after, item, values.iter().cloned().collect());
    for label in before.symmetric_difference(&after) {
        let folder = account.create_folder(label);
        match after.contains(label) {
            true => account.add_to(id, folder),
            false => account.remove_from(id, folder),
        }
    }
}

/// Applies a STORE, whose item starts with `+`, `-` or neither.
fn apply(set: &mut BTreeSet<String>, item: &str, values: BTreeSet<String>) {
    match item.as_bytes().first() {
        Some(b'+') => set.extend(values),
        Some(b'-') => set.retain(|value| !values.contains(value)),
        _ => *set = values,
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
