//! Checked form of a script, which the compiler builds and the interpreter walks.

use crate::ScriptRef;
use crate::address::AddressPart;
use crate::matching::{MatchRule, Pattern};
use crate::modifier::Modifier;

pub(crate) type Block = Vec<Command>;

#[derive(Debug)]
pub(crate) struct Command {
    pub line: u32,
    pub kind: CommandKind,
}

#[derive(Debug)]
pub(crate) enum CommandKind {
    /// `if` with its `elsif`s; `else` is a branch whose test is true.
    If(Vec<(Test, Block)>),
    Stop,
    Return,
    Include {
        script: ScriptRef,
        once: bool,
        optional: bool,
    },
    ForEveryPart(Block),
    /// Breaks out of the innermost loop and this number of enclosing loops.
    Break(usize),
    Error(Text),
    Change(Box<Change>),
    Action(Box<ActionCommand>),
}

/// Command that changes variables, flags or the header.
#[derive(Debug)]
pub(crate) enum Change {
    Set { variable: Variable, modifiers: Vec<Modifier>, value: Text },
    ExtractText { variable: Variable, modifiers: Vec<Modifier>, first: Option<usize> },
    Flags { operation: FlagOperation, variable: Variable, flags: Vec<Text> },
    AddHeader { name: Text, value: Text, last: bool },
    DeleteHeader { name: Text, index: Option<Index>, matcher: Option<Matcher> },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum FlagOperation {
    Set,
    Add,
    Remove,
}

#[derive(Debug)]
pub(crate) enum ActionCommand {
    Store(StoreCommand),
    Discard,
    Redirect { address: Text, copy: bool },
    Reject { reason: Text, extended: bool },
    Vacation(VacationCommand),
    Notify(NotifyCommand),
    OldNotify(OldNotifyCommand),
    Denotify { id: Option<Matcher>, importance: Option<u8> },
}

#[derive(Debug, Default)]
pub(crate) struct StoreCommand {
    /// `None` for `keep`.
    pub mailbox: Option<Text>,
    pub flags: Option<Vec<Text>>,
    pub special_use: Option<Text>,
    pub copy: bool,
    pub create: bool,
}

#[derive(Debug, Default)]
pub(crate) struct VacationCommand {
    pub reason: Text,
    pub mime: bool,
    pub subject: Option<Text>,
    pub from: Option<Text>,
    pub addresses: Vec<Text>,
    pub period_seconds: Option<u64>,
    pub handle: Text,
}

#[derive(Debug, Default)]
pub(crate) struct NotifyCommand {
    pub method: Text,
    pub from: Option<Text>,
    pub importance: Option<Text>,
    pub message: Option<Text>,
}

/// `notify` of draft-martin-sieve-notify-01.
#[derive(Debug, Default)]
pub(crate) struct OldNotifyCommand {
    pub id: Text,
    pub recipients: Vec<Text>,
    pub importance: Option<u8>,
    pub message: Option<Text>,
}

#[derive(Debug)]
pub(crate) struct Test {
    pub line: u32,
    pub kind: TestKind,
}

#[derive(Debug)]
pub(crate) enum TestKind {
    Constant(bool),
    Not(Box<Test>),
    AllOf(Vec<Test>),
    AnyOf(Vec<Test>),
    /// Test with a match type: true if a value of the source matches a key.
    Compare(Box<(Source, Matcher)>),
    Check(Box<Check>),
}

impl Test {
    /// Returns the result if it is the same for every message.
    pub fn constant(&self) -> Option<bool> {
        let list = |tests: &[Test], decisive: bool| {
            let mut result = Some(!decisive);
            for test in tests {
                match test.constant() {
                    Some(value) if value == decisive => return Some(decisive),
                    Some(_) => {}
                    None => result = None,
                }
            }
            result
        };
        match &self.kind {
            TestKind::Constant(value) => Some(*value),
            TestKind::Not(test) => test.constant().map(|value| !value),
            TestKind::AllOf(tests) => list(tests, false),
            TestKind::AnyOf(tests) => list(tests, true),
            TestKind::Compare(_) | TestKind::Check(_) => None,
        }
    }
}

/// Test without a match type.
#[derive(Debug)]
pub(crate) enum Check {
    Exists(Fields),
    Size { over: bool, limit: u64 },
    MailboxExists(Vec<Text>),
    SpecialUseExists { mailbox: Option<Text>, attributes: Vec<Text> },
    Duplicate(DuplicateTest),
    ValidNotifyMethod(Vec<Text>),
}

#[derive(Debug, Default)]
pub(crate) struct DuplicateTest {
    pub handle: Text,
    pub header: Option<Text>,
    pub unique_id: Option<Text>,
    pub seconds: u64,
    pub last: bool,
}

/// Origin of the values that a test compares.
#[derive(Debug)]
pub(crate) enum Source {
    Header(Fields, Option<MimeOption>),
    Address(Fields, AddressPart),
    Envelope(Vec<Text>, AddressPart),
    Body(BodyTransform),
    /// `currentdate` if there are no `fields`.
    Date {
        fields: Option<Fields>,
        zone: Zone,
        part: Text,
    },
    String(Vec<Text>),
    Flags(Vec<Variable>),
    Environment(Text),
    Spam {
        percent: bool,
    },
    NotifyCapability {
        method: Text,
        capability: Text,
    },
}

/// Selection of header fields.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    pub names: Vec<Text>,
    pub index: Option<Index>,
    /// `:mime`: the header of the current MIME part instead of the message's.
    pub mime: bool,
    /// `:anychild`: the headers of its descendants too.
    pub any_child: bool,
}

/// `:index` and `:last` (RFC 5260 §6).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Index {
    /// Position from 0.
    pub skip: usize,
    pub from_end: bool,
}

impl Index {
    /// Returns the selected position among `count` fields.
    pub fn position(self, count: usize) -> Option<usize> {
        (self.skip < count).then(|| if self.from_end { count - 1 - self.skip } else { self.skip })
    }
}

/// Piece of a MIME field (RFC 5703 §4.1).
#[derive(Debug)]
pub(crate) enum MimeOption {
    Type,
    Subtype,
    ContentType,
    Parameters(Vec<Text>),
}

/// Body transform of the `body` test (RFC 5173 §5).
#[derive(Debug)]
pub(crate) enum BodyTransform {
    Raw,
    Text,
    Content(Vec<Text>),
}

#[derive(Debug)]
pub(crate) enum Zone {
    Local,
    Original,
    Given(Text),
}

/// Match type, comparator and keys of a test.
#[derive(Debug)]
pub(crate) struct Matcher {
    pub rule: MatchRule,
    pub keys: Keys,
}

#[derive(Debug)]
pub(crate) enum Keys {
    /// Keys without variables, prepared by the compiler.
    Fixed(Vec<Pattern>),
    Variable(Vec<Text>),
}

/// String argument.
#[derive(Debug)]
pub(crate) enum Text {
    Literal(Vec<u8>),
    Template(Vec<Piece>),
}

impl Text {
    pub fn literal(&self) -> Option<&[u8]> {
        match self {
            Self::Literal(bytes) => Some(bytes),
            Self::Template(_) => None,
        }
    }
}

impl Default for Text {
    fn default() -> Self {
        Self::Literal(Vec::new())
    }
}

#[derive(Debug)]
pub(crate) enum Piece {
    Literal(Vec<u8>),
    Variable(Variable),
    /// Match variable (RFC 5229 §3.2).
    Capture(usize),
}

#[derive(Clone, Debug)]
pub(crate) enum Variable {
    /// Index among the script's own variables.
    Local(usize),
    /// Name in lower case (RFC 6609 §3.4).
    Global(Box<str>),
    /// Internal variable of RFC 5232 §3.
    Flags,
}
