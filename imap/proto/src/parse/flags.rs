//! Flags and keywords (RFC 9051 §9, `flag`).

use mailrook_types::{Flags, Keyword, SystemFlags};

use super::input::{Input, ParseResult};
use crate::error::ParseError;

/// Maximum number of keywords: more than any client sets at once. It also bounds the search for
/// duplicates.
const KEYWORDS_MAX: usize = 256;

impl Input<'_> {
    /// Parses `(flag flag …)`, which may be empty.
    pub(super) fn flag_list(&mut self) -> ParseResult<Flags> {
        let mut flags = Flags::default();
        self.list("flags in parentheses", true, |input| input.flag(&mut flags))?;
        Ok(flags)
    }

    /// Parses one flag into `flags`. `\Recent` is ignored, because clients that copy a message send
    /// back the flags that they received.
    pub(super) fn flag(&mut self, flags: &mut Flags) -> ParseResult<()> {
        if self.eat(b'\\') {
            let name = format!("\\{}", self.atom("a flag")?);
            match SystemFlags::parse(&name) {
                Some(flag) => flags.system |= flag,
                None if name.eq_ignore_ascii_case("\\Recent") => {}
                None => return Err(ParseError::Unknown("system flag")),
            }
            return Ok(());
        }
        if flags.keywords.len() == KEYWORDS_MAX {
            return Err(ParseError::TooMany { what: "keywords", max: KEYWORDS_MAX });
        }
        flags.insert_keyword(self.keyword()?);
        Ok(())
    }

    pub(super) fn keyword(&mut self) -> ParseResult<Keyword> {
        let atom = self.atom("a keyword")?;
        Keyword::parse(atom).map_err(|error| ParseError::BadKeyword(error.to_string()))
    }
}
