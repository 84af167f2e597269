//! Tests with a match type: their options, their source of values and their keys.

use super::arguments::Arguments;
use super::lints::check_regex_escapes;
use super::strings::check_literals;
use super::{Compiled, Compiler};
use crate::address::AddressPart;
use crate::bytes::quoted;
use crate::capability::UNICODE_CASEMAP;
use crate::date::{format_part, parse_zone};
use crate::field::check_field_name;
use crate::flags;
use crate::limits::REGEX_BYTES_TOTAL_MAX;
use crate::matching::{Comparator, MatchRule, MatchType, Pattern, Relation};
use crate::program::{
    BodyTransform, Fields, Index, Keys, Matcher, MimeOption, Source, Text, Variable, Zone,
};

const TESTS: &[&str] = &[
    "address",
    "body",
    "currentdate",
    "date",
    "envelope",
    "environment",
    "hasflag",
    "header",
    "notify_method_capability",
    "spamtest",
    "string",
];

/// Groups of mutually exclusive tags.
const EXCLUSIVE_TAGS: &[&[&str]] = &[
    &["all", "localpart", "domain", "user", "detail"],
    &["type", "subtype", "contenttype", "param"],
    &["raw", "text", "content"],
    &["zone", "originalzone"],
];

/// Match type and comparator, if given.
#[derive(Clone, Copy, Default)]
pub(super) struct MatchOptions {
    match_type: Option<MatchType>,
    comparator: Option<Comparator>,
}

/// Options shared by all tests with a match type.
#[derive(Default)]
struct Options {
    matching: MatchOptions,
    address_part: Option<AddressPart>,
    index: Option<u64>,
    mime: Option<MimeOption>,
    transform: Option<BodyTransform>,
    zone: Option<Zone>,
}

impl Compiler {
    pub(super) fn comparison(
        &mut self,
        arguments: &mut Arguments<'_>,
    ) -> Compiled<(Source, Matcher)> {
        let name = arguments.name();
        if !TESTS.contains(&name) {
            return Err(arguments.at.problem(format!("unknown test '{name}'")));
        }
        let mut options = Options::default();
        while let Some(tag) = arguments.tag()? {
            self.option(tag, arguments, &mut options)?;
            EXCLUSIVE_TAGS.iter().try_for_each(|tags| arguments.exclusive(tags))?;
        }
        let matching = options.matching;
        let source = self.source(arguments, options)?;
        Ok((source, self.matcher(arguments, matching)?))
    }

    fn option(
        &mut self,
        tag: &str,
        arguments: &mut Arguments<'_>,
        options: &mut Options,
    ) -> Compiled<()> {
        let name = arguments.name();
        let extension = match (name, tag) {
            ("address" | "envelope", "user" | "detail") => Some("subaddress"),
            ("header" | "address" | "date", "index" | "last") => Some("index"),
            ("header" | "address", "mime" | "anychild")
            | ("header", "type" | "subtype" | "contenttype" | "param") => Some("mime"),
            ("spamtest", "percent") => Some("spamtestplus"),
            ("address" | "envelope", "all" | "localpart" | "domain")
            | ("body", "raw" | "text" | "content")
            | ("date", "zone" | "originalzone")
            | ("currentdate", "zone") => None,
            _ => return self.match_option(tag, arguments, &mut options.matching),
        };
        if let Some(extension) = extension {
            self.script.uses_subaddress |= extension == "subaddress";
            self.need_for_tag(extension, arguments)?;
        }
        match tag {
            "localpart" => options.address_part = Some(AddressPart::LocalPart),
            "domain" => options.address_part = Some(AddressPart::Domain),
            "user" => options.address_part = Some(AddressPart::User),
            "detail" => options.address_part = Some(AddressPart::Detail),
            "index" => options.index = Some(arguments.number("the index")?),
            "type" => options.mime = Some(MimeOption::Type),
            "subtype" => options.mime = Some(MimeOption::Subtype),
            "contenttype" => options.mime = Some(MimeOption::ContentType),
            "param" => {
                options.mime =
                    Some(MimeOption::Parameters(self.texts(arguments, "the parameters")?))
            }
            "raw" => options.transform = Some(BodyTransform::Raw),
            "content" => {
                options.transform =
                    Some(BodyTransform::Content(self.texts(arguments, "the types")?))
            }
            "originalzone" => options.zone = Some(Zone::Original),
            "zone" => {
                let zone = self.text(arguments, "the time zone")?;
                self.warn_unless(arguments.at, std::slice::from_ref(&zone), parse_zone);
                options.zone = Some(Zone::Given(zone));
            }
            // A default, or a tag that `Arguments::has_tag` is asked about.
            _ => {}
        }
        Ok(())
    }

    fn source(&mut self, arguments: &mut Arguments<'_>, options: Options) -> Compiled<Source> {
        let address_part = options.address_part.unwrap_or(AddressPart::All);
        Ok(match arguments.name() {
            "header" => Source::Header(self.fields(arguments, options.index)?, options.mime),
            "address" => Source::Address(self.fields(arguments, options.index)?, address_part),
            "envelope" => {
                let parts = self.texts(arguments, "the envelope parts")?;
                check_literals(arguments.at, &parts, check_envelope_part)?;
                Source::Envelope(parts, address_part)
            }
            "body" => {
                self.read_body();
                Source::Body(options.transform.unwrap_or(BodyTransform::Text))
            }
            "date" | "currentdate" => self.date(arguments, options)?,
            "string" => Source::String(self.texts(arguments, "the source")?),
            "hasflag" if arguments.remaining() < 2 => Source::Flags(vec![Variable::Flags]),
            "hasflag" => {
                let names = arguments.strings("the variable names")?;
                self.need("variables", arguments.at, "a variable name")?;
                let variables = names.into_iter().map(|(at, name)| self.variable(at, name));
                Source::Flags(variables.collect::<Compiled<_>>()?)
            }
            "environment" => Source::Environment(self.text(arguments, "the item")?),
            "spamtest" => Source::Spam { percent: arguments.has_tag("percent") },
            _ => Source::NotifyCapability {
                method: self.text(arguments, "the method")?,
                capability: self.text(arguments, "the capability")?,
            },
        })
    }

    /// Reads the header names of a test whose tags have been read.
    pub(super) fn fields(
        &mut self,
        arguments: &mut Arguments<'_>,
        index: Option<u64>,
    ) -> Compiled<Fields> {
        for tag in ["anychild", "type", "subtype", "contenttype", "param"] {
            arguments.depends(tag, "mime")?;
        }
        let index = Self::index(arguments, index)?;
        let names = match arguments.name() {
            "date" => vec![self.text(arguments, "the header name")?],
            _ => self.texts(arguments, "the header names")?,
        };
        self.warn_unless(arguments.at, &names, check_field_name);
        let any_child = arguments.has_tag("anychild");
        if any_child {
            self.read_body();
        }
        Ok(Fields { names, index, mime: arguments.has_tag("mime"), any_child })
    }

    pub(super) fn index(arguments: &Arguments<'_>, number: Option<u64>) -> Compiled<Option<Index>> {
        arguments.depends("last", "index")?;
        if number == Some(0) {
            return Err(arguments.at.problem("':index' counts from 1"));
        }
        Ok(number.map(|number| Index {
            skip: (number - 1).try_into().unwrap_or(usize::MAX),
            from_end: arguments.has_tag("last"),
        }))
    }

    fn date(&mut self, arguments: &mut Arguments<'_>, options: Options) -> Compiled<Source> {
        // RFC 5260 §4: only one field is tested, by default the first.
        let fields = match arguments.name() {
            "date" => Some(self.fields(arguments, options.index.or(Some(1)))?),
            _ => None,
        };
        let part = self.text(arguments, "the date part")?;
        self.warn_unless(arguments.at, std::slice::from_ref(&part), |part| {
            format_part(part, 0, 0).ok_or_else(|| format!("unknown date part {}", quoted(part)))
        });
        let zone = options.zone.unwrap_or(Zone::Local);
        Ok(Source::Date { fields, zone, part })
    }

    /// Reads a match type or a comparator; any other tag is an error.
    pub(super) fn match_option(
        &mut self,
        tag: &str,
        arguments: &mut Arguments<'_>,
        options: &mut MatchOptions,
    ) -> Compiled<()> {
        options.match_type = Some(match tag {
            "is" => MatchType::Is,
            "contains" => MatchType::Contains,
            "matches" => MatchType::Matches,
            "regex" => self.need_for_tag("regex", arguments).map(|()| MatchType::Regex)?,
            "value" => MatchType::Value(self.relation(arguments)?),
            "count" => MatchType::Count(self.relation(arguments)?),
            "comparator" => {
                options.comparator = Some(self.comparator(arguments)?);
                return Ok(());
            }
            _ => return Err(arguments.unknown_tag()),
        });
        arguments.exclusive(&["is", "contains", "matches", "regex", "value", "count"])
    }

    fn relation(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Relation> {
        self.need_for_tag("relational", arguments)?;
        let name = self.constant(arguments, "the relation")?;
        Relation::from_name(&name).ok_or_else(|| {
            let name = quoted(&name);
            arguments
                .at
                .problem(format!("unknown relation {name}: expected gt, ge, lt, le, eq or ne"))
        })
    }

    fn comparator(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Comparator> {
        let name = self.constant(arguments, "the comparator")?;
        let unknown = || arguments.at.problem(format!("unknown comparator {}", quoted(&name)));
        let comparator = Comparator::from_name(&name.to_ascii_lowercase()).ok_or_else(unknown)?;
        if comparator == Comparator::AsciiNumeric {
            self.need("comparator-i;ascii-numeric", arguments.at, "i;ascii-numeric")?;
        }
        if comparator == Comparator::UnicodeCasemap {
            self.need(UNICODE_CASEMAP, arguments.at, "i;unicode-casemap")?;
        }
        Ok(comparator)
    }

    /// Reads the keys, and prepares them unless they have variables.
    pub(super) fn matcher(
        &mut self,
        arguments: &mut Arguments<'_>,
        options: MatchOptions,
    ) -> Compiled<Matcher> {
        let rule = MatchRule {
            match_type: options.match_type.unwrap_or(MatchType::Is),
            comparator: options.comparator.unwrap_or(Comparator::AsciiCasemap),
        };
        let is_substring =
            matches!(rule.match_type, MatchType::Contains | MatchType::Matches | MatchType::Regex);
        if is_substring && rule.comparator == Comparator::AsciiNumeric {
            return Err(arguments
                .at
                .problem("\"i;ascii-numeric\" works only with ':is', ':value' and ':count'"));
        }
        if rule.match_type == MatchType::Regex && rule.comparator == Comparator::UnicodeCasemap {
            return Err(arguments
                .at
                .problem("':regex' works only with \"i;octet\" and \"i;ascii-casemap\""));
        }
        let texts = self.texts(arguments, "the keys")?;
        if rule.match_type == MatchType::Regex {
            self.warn_unless(arguments.at, &texts, check_regex_escapes);
        }
        let Some(mut keys) = texts.iter().map(Text::literal).collect::<Option<Vec<_>>>() else {
            let keys = Keys::Variable(texts);
            return Ok(Matcher { rule, keys });
        };
        if arguments.name() == "hasflag" {
            keys = keys.into_iter().flat_map(flags::words).collect();
        }
        let mut patterns = Vec::with_capacity(keys.len());
        for key in keys {
            if rule.match_type == MatchType::Regex && self.regex_bytes > REGEX_BYTES_TOTAL_MAX {
                return Err(arguments.at.problem("the script has too many regular expressions"));
            }
            let pattern = Pattern::new(rule, key).map_err(|cause| arguments.at.problem(cause))?;
            self.regex_bytes += pattern.regex_bytes();
            patterns.push(pattern);
        }
        let keys = Keys::Fixed(patterns);
        Ok(Matcher { rule, keys })
    }
}

fn check_envelope_part(part: &[u8]) -> Result<(), String> {
    match part.to_ascii_lowercase().as_slice() {
        b"from" | b"to" | b"auth" => Ok(()),
        _ => Err(format!(
            "unknown envelope part {}: expected \"from\", \"to\" or \"auth\"",
            quoted(part)
        )),
    }
}
