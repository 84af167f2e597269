//! String arguments: encoded characters (RFC 5228 §2.4.2.4), then variables (RFC 5229 §3).

use super::arguments::Arguments;
use super::lints::check_utf8;
use super::{Compiled, Compiler};
use crate::bytes::{is_identifier, is_word_byte, lossy, quoted};
use crate::diagnostic::Position;
use crate::limits::VARIABLES_MAX;
use crate::program::{Piece, Text, Variable};

/// Maximum length of a variable's name, as in Pigeonhole.
const NAME_BYTES_MAX: usize = 64;

impl Compiler {
    pub(super) fn text(&mut self, arguments: &mut Arguments<'_>, role: &str) -> Compiled<Text> {
        let source = arguments.string(role)?;
        self.template(arguments.at, source)
    }

    pub(super) fn texts(
        &mut self,
        arguments: &mut Arguments<'_>,
        role: &str,
    ) -> Compiled<Vec<Text>> {
        let list = arguments.strings(role)?;
        list.into_iter().map(|(at, source)| self.template(at, source)).collect()
    }

    /// Reads a string, and checks it now unless it has variables.
    pub(super) fn checked_text<T>(
        &mut self,
        arguments: &mut Arguments<'_>,
        role: &str,
        check: impl Fn(&[u8]) -> Result<T, String>,
    ) -> Compiled<Text> {
        let text = self.text(arguments, role)?;
        check_literals(arguments.at, std::slice::from_ref(&text), check)?;
        Ok(text)
    }

    /// Reads a string that cannot have variables.
    pub(super) fn constant(
        &mut self,
        arguments: &mut Arguments<'_>,
        role: &str,
    ) -> Compiled<Vec<u8>> {
        match self.text(arguments, role)? {
            Text::Literal(bytes) => Ok(bytes),
            Text::Template(_) => {
                Err(arguments.at.problem(format!("{role} cannot contain a variable")))
            }
        }
    }

    /// Warns of the first string without variables that fails a check.
    pub(super) fn warn_unless<T>(
        &mut self,
        at: Position,
        texts: &[Text],
        check: impl Fn(&[u8]) -> Result<T, String>,
    ) {
        if let Err(problem) = check_literals(at, texts, check) {
            self.warn(problem);
        }
    }

    pub(super) fn template(&mut self, at: Position, source: &[u8]) -> Compiled<Text> {
        if let Err(cause) = check_utf8(source) {
            self.warn(at.problem(cause));
        }
        let bytes = match self.has("encoded-character") {
            true => decode_characters(source).map_err(|cause| at.problem(cause))?,
            false => source.to_vec(),
        };
        if !self.has("variables") {
            return Ok(Text::Literal(bytes));
        }
        let mut pieces = Vec::new();
        let mut literal_start = 0;
        for start in memchr::memmem::find_iter(&bytes, b"${") {
            let Some(name) = reference(&bytes[start + 2..]) else {
                continue;
            };
            if start > literal_start {
                pieces.push(Piece::Literal(bytes[literal_start..start].to_vec()));
            }
            pieces.push(match name[0].is_ascii_digit() {
                true => Piece::Capture(lossy(name).parse().unwrap_or(usize::MAX)),
                false => Piece::Variable(self.variable(at, name)?),
            });
            literal_start = start + name.len() + "${}".len();
        }
        if pieces.is_empty() {
            return Ok(Text::Literal(bytes));
        }
        pieces.push(Piece::Literal(bytes[literal_start..].to_vec()));
        Ok(Text::Template(pieces))
    }

    /// Resolves a variable's name, which declares it if it is new.
    pub(super) fn variable(&mut self, at: Position, name: &[u8]) -> Compiled<Variable> {
        let lower = name.to_ascii_lowercase();
        if let Some(global) = lower.strip_prefix(b"global.") {
            self.need("include", at, "global.")?;
            return Ok(Variable::Global(variable_name(at, global)?.into()));
        }
        let name = variable_name(at, name)?;
        if let Some(variable) = self.variables.get(&name) {
            return Ok(variable.clone());
        }
        let variable = Variable::Local(self.variables.len());
        self.declare(at, name, variable.clone())?;
        Ok(variable)
    }

    /// Compiles a name of the `global` command (RFC 6609 §3.4.1).
    pub(super) fn declare_global(&mut self, at: Position, name: &[u8]) -> Compiled<()> {
        let name = variable_name(at, name)?;
        match self.variables.get(&name) {
            Some(Variable::Global(_)) => Ok(()),
            Some(_) => Err(at.problem(format!("\"{name}\" is used before it is declared global"))),
            None => self.declare(at, name.clone(), Variable::Global(name.into())),
        }
    }

    fn declare(&mut self, at: Position, name: String, variable: Variable) -> Compiled<()> {
        if self.variables.len() == VARIABLES_MAX {
            return Err(at.problem(format!("more than {VARIABLES_MAX} variables")));
        }
        self.variables.insert(name, variable);
        Ok(())
    }
}

/// Checks those strings that have no variables.
pub(super) fn check_literals<T>(
    at: Position,
    texts: &[Text],
    check: impl Fn(&[u8]) -> Result<T, String>,
) -> Compiled<()> {
    for literal in texts.iter().filter_map(Text::literal) {
        check(literal).map_err(|cause| at.problem(cause))?;
    }
    Ok(())
}

fn variable_name(at: Position, name: &[u8]) -> Compiled<String> {
    if is_identifier(name) && name.len() <= NAME_BYTES_MAX {
        return Ok(lossy(name).to_ascii_lowercase());
    }
    Err(at.problem(format!(
        "invalid variable name {}: expected a letter, then letters, digits or '_', \
         {NAME_BYTES_MAX} at most",
        quoted(name)
    )))
}

/// Returns the name of a well-formed reference, given the text after its `${`.
fn reference(text: &[u8]) -> Option<&[u8]> {
    let len = text.iter().position(|&byte| !is_word_byte(byte) && byte != b'.')?;
    let name = &text[..len];
    let is_number = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    let mut parts = name.split(|&byte| byte == b'.');
    let is_name = parts.next().is_some_and(is_identifier)
        && parts.all(|part| is_identifier(part) || is_number(part));
    (text[len] == b'}' && (is_name || is_number(name))).then_some(name)
}

/// Replaces `${hex:…}` and `${unicode:…}`. Malformed ones stay as they are.
fn decode_characters(source: &[u8]) -> Result<Vec<u8>, String> {
    let mut decoded = Vec::with_capacity(source.len());
    let mut literal_start = 0;
    for start in memchr::memmem::find_iter(source, b"${") {
        let Some((is_unicode, words, len)) = encoded_sequence(&source[start + 2..]) else {
            continue;
        };
        decoded.extend(&source[literal_start..start]);
        literal_start = start + 2 + len;
        for word in words {
            let number = u32::from_str_radix(&lossy(word), 16).unwrap_or(u32::MAX);
            match char::from_u32(number) {
                Some(character) if is_unicode => decoded.extend(character.to_string().bytes()),
                Some(_) => decoded.push(number as u8),
                None => return Err(format!("{} is not a Unicode character", quoted(word))),
            }
        }
    }
    decoded.extend(&source[literal_start..]);
    Ok(decoded)
}

/// Parses the text after `${`. Returns true for `unicode:`, the numbers and the length.
fn encoded_sequence(text: &[u8]) -> Option<(bool, Vec<&[u8]>, usize)> {
    let starts_with = |prefix: &&str| {
        text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    };
    let prefix = ["hex:", "unicode:"].into_iter().find(starts_with)?;
    let is_unicode = prefix == "unicode:";
    let rest = &text[prefix.len()..];
    let len =
        rest.iter().position(|byte| !byte.is_ascii_hexdigit() && !byte.is_ascii_whitespace())?;
    let words: Vec<&[u8]> =
        rest[..len].split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
    let is_valid = rest[len] == b'}'
        && !words.is_empty()
        && (is_unicode || words.iter().all(|word| word.len() <= 2));
    is_valid.then_some((is_unicode, words, prefix.len() + len + 1))
}
