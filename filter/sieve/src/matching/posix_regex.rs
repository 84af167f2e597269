//! `:regex` (draft-ietf-sieve-regex-01): POSIX extended expressions, translated for the `regex`
//! crate.
//!
//! Expressions match bytes and know GNU's escapes (`\w`, `\s`, `\b`, `\<`), as in Pigeonhole. Two
//! things differ: there are no back references, and of two alternatives that both match, the first
//! is captured rather than the longer.

use std::ops::Range;

use regex::bytes::{Regex, RegexBuilder};
use regex_automata::{hybrid::dfa::DFA, nfa::thompson, util::syntax};

use crate::budget::{Budget, Fallible, OPERATION_STEPS, REGEX_BYTE_STEPS};
use crate::bytes::lossy;
use crate::limits::{CAPTURES_MAX, NESTING_MAX, REGEX_ATOMS_MAX};

/// Limit on the compiled automaton; [`REGEX_ATOMS_MAX`] is normally reached first.
const AUTOMATON_BYTES_MAX: usize = 2 << 20;

/// Values longer than this are searched with scratch memory that is freed afterwards, so that
/// cached scripts stay small.
const SHORT_VALUE_BYTES: usize = 1 << 10;

/// Limit on the states of a metered search, which are freed afterwards.
const METERED_CACHE_BYTES_MAX: usize = 2 << 20;

/// Steps for a byte whose transition a metered search has already computed.
const METERED_BYTE_STEPS: usize = 2;

/// Number of bytes that a metered search is charged for at once.
const METERED_CHUNK_BYTES: usize = 4 << 10;

const NEST_LIMIT: u32 = 2 * NESTING_MAX as u32;

const CLASSES: &[&str] = &[
    "alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
    "upper", "xdigit",
];

#[derive(Clone, Debug)]
pub(super) struct PosixRegex {
    regex: Regex,
    ignore_case: bool,
    /// Size with repetitions written out. Matching takes at most time proportional to this for
    /// each byte.
    atoms: usize,
}

impl PosixRegex {
    pub fn new(pattern: &[u8], ignore_case: bool) -> Result<Self, String> {
        let mut translator = Translator { rest: pattern, output: String::new(), groups: 0 };
        let atoms = translator.alternatives(0)?;
        let regex = RegexBuilder::new(&translator.output)
            .unicode(false)
            .case_insensitive(ignore_case)
            .dot_matches_new_line(true)
            .nest_limit(NEST_LIMIT)
            .size_limit(AUTOMATON_BYTES_MAX)
            .dfa_size_limit(cache_bytes_max(atoms))
            .build()
            .map_err(|_| TOO_COMPLEX)?;
        Ok(Self { regex, ignore_case, atoms })
    }

    /// Estimates the memory held, with full caches for both directions of search.
    pub fn memory_bytes(&self) -> usize {
        (8 << 10) + self.atoms * 100 + 2 * cache_bytes_max(self.atoms)
    }

    /// Searches a value. Returns the ranges of the match and its groups, if `capture` is set.
    pub fn find(
        &self,
        value: &[u8],
        capture: bool,
        budget: &Budget,
    ) -> Fallible<Option<Vec<Range<usize>>>> {
        let scratch = (value.len() > SHORT_VALUE_BYTES).then(|| self.regex.clone());
        let regex = scratch.as_ref().unwrap_or(&self.regex);
        // A search by `regex` cannot be interrupted, so it is charged for its worst case. It is
        // used if that is not much more than the least that a metered search costs.
        let steps = (value.len() + 1).saturating_mul(self.atoms + 1);
        let compile_steps = self.memory_bytes() * REGEX_BYTE_STEPS;
        let is_match = if steps / 2 <= compile_steps + value.len() * METERED_BYTE_STEPS {
            budget.charge(steps.saturating_add(OPERATION_STEPS))?;
            regex.is_match(value)
        } else {
            budget.charge(compile_steps)?;
            self.is_match_metered(value, budget)?
        };
        if !is_match {
            return Ok(None);
        }
        if !capture {
            return Ok(Some(Vec::new()));
        }
        budget.charge(steps.saturating_mul(self.regex.captures_len()))?;
        Ok(regex.captures(value).map(|groups| {
            groups.iter().map(|group| group.map_or(0..0, |group| group.range())).collect()
        }))
    }

    /// Searches with a lazy DFA, and charges for each byte and for each transition that has to be
    /// computed. The DFA starts empty, so the charge does not depend on earlier searches.
    fn is_match_metered(&self, value: &[u8], budget: &Budget) -> Fallible<bool> {
        let dfa = self.lazy_dfa()?;
        let mut cache = dfa.create_cache();
        let start = dfa.start_state_forward(&mut cache, &value.into());
        let mut state = start.map_err(search_failure)?;
        for chunk in value.chunks(METERED_CHUNK_BYTES) {
            budget.charge(chunk.len() * METERED_BYTE_STEPS)?;
            for &byte in chunk {
                // In this configuration, only a match and the dead state are tagged.
                if state.is_tagged() {
                    return Ok(state.is_match());
                }
                let known = dfa.next_state_untagged(&cache, state, byte);
                state = if known.is_unknown() {
                    budget.charge(self.atoms + 1)?;
                    let next = dfa.next_state(&mut cache, state, byte);
                    next.map_err(search_failure)?
                } else {
                    known
                };
            }
        }
        // The DFA reports a match one byte late.
        let end = dfa.next_eoi_state(&mut cache, state);
        Ok(state.is_match() || end.map_err(search_failure)?.is_match())
    }

    /// Compiles the expression again, with the options of [`PosixRegex::new`].
    fn lazy_dfa(&self) -> Fallible<DFA> {
        let syntax = syntax::Config::new()
            .unicode(false)
            .utf8(false)
            .case_insensitive(self.ignore_case)
            .dot_matches_new_line(true)
            .nest_limit(NEST_LIMIT);
        let nfa = thompson::Config::new().utf8(false).which_captures(thompson::WhichCaptures::None);
        let cache =
            DFA::config().cache_capacity(METERED_CACHE_BYTES_MAX).skip_cache_capacity_check(true);
        DFA::builder()
            .syntax(syntax)
            .thompson(nfa)
            .configure(cache)
            .build(self.regex.as_str())
            .map_err(search_failure)
    }
}

fn search_failure(error: impl std::fmt::Display) -> String {
    format!("cannot search with a regular expression: {error}")
}

/// Returns the limit on the states that an expression caches while it matches.
fn cache_bytes_max(atoms: usize) -> usize {
    (16 << 10) + atoms * 200
}

const TOO_COMPLEX: &str = "it is too large or nests too deeply";
const OPEN_BRACKET: &str = "'[' has no closing ']'";

/// Translator from POSIX syntax. Each method appends to `output` and, where applicable, returns the
/// size in atoms.
struct Translator<'p> {
    rest: &'p [u8],
    output: String,
    groups: usize,
}

impl Translator<'_> {
    /// Translates up to the end, or to the `)` of a group.
    fn alternatives(&mut self, depth: usize) -> Result<usize, String> {
        let mut atoms = 0;
        while let Some(&byte) = self.rest.first().filter(|&&byte| byte != b')' || depth == 0) {
            self.rest = &self.rest[1..];
            let start = self.output.len();
            let size = self.atom(byte, depth)?;
            atoms += if matches!(byte, b'|' | b'^' | b'$') {
                size
            } else {
                self.repetitions(start, size)?
            };
            if atoms > REGEX_ATOMS_MAX {
                return Err(TOO_COMPLEX.into());
            }
        }
        Ok(atoms)
    }

    fn atom(&mut self, byte: u8, depth: usize) -> Result<usize, String> {
        match byte {
            b'(' => return self.group(depth + 1),
            b'[' => return self.bracket(),
            b'\\' => self.escape()?,
            b'.' | b'|' | b'^' | b'$' => self.output.push(byte.into()),
            b'*' | b'+' | b'?' | b'{' => {
                return Err(format!("'{}' has nothing to repeat", char::from(byte)));
            }
            _ => self.literal(byte),
        }
        Ok(1)
    }

    fn group(&mut self, depth: usize) -> Result<usize, String> {
        if depth > NESTING_MAX {
            return Err(TOO_COMPLEX.into());
        }
        self.groups += 1;
        self.output.push_str(if self.groups < CAPTURES_MAX { "(" } else { "(?:" });
        let atoms = self.alternatives(depth)?;
        if !self.skip(b")") {
            return Err("'(' has no closing ')'".into());
        }
        self.output.push(')');
        Ok(atoms + 1)
    }

    /// Translates the repetitions of the atom at `start`. In POSIX, `a+?` means `(a+)?`.
    fn repetitions(&mut self, start: usize, mut atoms: usize) -> Result<usize, String> {
        for stacked in 0..NESTING_MAX {
            let (min, max) = match self.rest.first() {
                _ if atoms > REGEX_ATOMS_MAX => break,
                Some(b'*') => (0, None),
                Some(b'+') => (1, None),
                Some(b'?') => (0, Some(1)),
                Some(b'{') => self.interval()?,
                _ => return Ok(atoms),
            };
            self.rest = &self.rest[1..];
            if stacked > 0 {
                self.output.insert_str(start, "(?:");
                self.output.push(')');
            }
            let upper = max.map(|max| max.to_string()).unwrap_or_default();
            self.output.push_str(&format!("{{{min},{upper}}}"));
            atoms = atoms * usize::from(max.unwrap_or(min)).max(1) + 1;
        }
        Err(TOO_COMPLEX.into())
    }

    /// Parses `{m}`, `{m,}`, `{,n}` or `{m,n}`, up to but not including the `}`.
    fn interval(&mut self) -> Result<(u16, Option<u16>), String> {
        let end = memchr::memchr(b'}', self.rest).ok_or("'{' has no closing '}'")?;
        let text = lossy(&self.rest[1..end]);
        self.rest = &self.rest[end..];
        let invalid = "expected a repetition such as {2} or {2,5}";
        let bound = |digits: &str| match digits {
            "" => Ok(None),
            _ => digits.parse::<u16>().map(Some).map_err(|_| invalid),
        };
        let (min, max) = text.split_once(',').unwrap_or((&text, &text));
        let (min, max) = (bound(min)?.unwrap_or(0), bound(max)?);
        if text.is_empty() || max.is_some_and(|max| max < min) {
            return Err(invalid.into());
        }
        Ok((min, max))
    }

    fn escape(&mut self) -> Result<(), String> {
        match self.next().ok_or("it ends with a backslash")? {
            b'1'..=b'9' => return Err("back references are not supported".into()),
            byte @ (b'w' | b'W' | b's' | b'S' | b'b' | b'B' | b'<' | b'>') => {
                self.output.extend(['\\', byte.into()]);
            }
            b'`' => self.output.push('^'),
            b'\'' => self.output.push('$'),
            byte => self.literal(byte),
        }
        Ok(())
    }

    /// Translates a bracket expression, in which a backslash is literal and so is a leading `]`.
    fn bracket(&mut self) -> Result<usize, String> {
        let is_negated = self.skip(b"^");
        self.output.push_str(if is_negated { "[^" } else { "[" });
        let mut items = 0;
        while items == 0 || !self.skip(b"]") {
            items += 1;
            if self.skip(b"[:") {
                let class = CLASSES.iter().find(|class| self.skip(format!("{class}:]").as_bytes()));
                let class =
                    class.ok_or("unknown character class; expected one such as [:digit:]")?;
                self.output.push_str(&format!("[:{class}:]"));
                continue;
            }
            let low = self.bracket_byte()?;
            self.literal(low);
            if !self.rest.starts_with(b"-]") && self.skip(b"-") {
                let high = self.bracket_byte()?;
                if high < low {
                    return Err("a range in '[…]' ends before it starts".into());
                }
                self.output.push('-');
                self.literal(high);
            }
        }
        self.output.push(']');
        // A bracket is one state whose ranges are searched together.
        Ok(1 + items / 4)
    }

    fn bracket_byte(&mut self) -> Result<u8, String> {
        match *self.rest {
            [b'[', open @ (b'.' | b'='), byte, close, b']', ..] if open == close => {
                self.rest = &self.rest[5..];
                Ok(byte)
            }
            [b'[', b'.' | b'=', ..] => Err("a collating element must be one character".into()),
            _ => Ok(self.next().ok_or(OPEN_BRACKET)?),
        }
    }

    fn literal(&mut self, byte: u8) {
        match byte.is_ascii_alphanumeric() {
            true => self.output.push(byte.into()),
            false => self.output.push_str(&format!("\\x{byte:02x}")),
        }
    }

    fn next(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn skip(&mut self, prefix: &[u8]) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }
}
