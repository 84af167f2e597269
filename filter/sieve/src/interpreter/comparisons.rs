//! Tests with a match type: each offers its values to a [`Search`].

use std::borrow::Cow;

use mailrook_mime::{decode_header, parse_content_type, parse_date, parse_disposition};

use super::Interpreter;
use super::header::lookup_steps;
use crate::address::{Address, AddressPart};
use crate::budget::{Fallible, OPERATION_STEPS, REGEX_BYTE_STEPS};
use crate::bytes::quoted;
use crate::date::{format_part, offset_minutes, parse_zone};
use crate::field::Field;
use crate::flags;
use crate::limits::REGEX_BYTES_TOTAL_MAX;
use crate::mailto::parse_method;
use crate::matching::{Pattern, Search, Verdict};
use crate::program::{BodyTransform, Fields, Keys, Matcher, MimeOption, Source, Text, Zone};

/// Defaults for environment items (RFC 5183 §4.1).
const ENVIRONMENT: &[(&str, &str)] = &[
    ("name", "Mailrook"),
    ("version", env!("CARGO_PKG_VERSION")),
    ("location", "MDA"),
    ("phase", "during"),
];

impl<'i> Interpreter<'i, '_> {
    pub(super) fn compare(&mut self, source: &Source, matcher: &Matcher) -> Fallible<bool> {
        let mut search = self.search(matcher, matches!(source, Source::Flags(_)))?;
        // RFC 5173 §6: `body` sets no match variables.
        search.capture = self.script.has_variables && !matches!(source, Source::Body(_));
        search.explain = self.is_tracing();
        let verdict = match self.offer_values(source, &mut search)? {
            true => search.finish()?,
            false => Verdict { reason: "unknown item".into(), ..Verdict::default() },
        };
        if !verdict.captures.is_empty() {
            self.variables.scope.captures = verdict.captures;
        }
        self.trace(Some(verdict.matched), || format!("{}: {}", describe(source), verdict.reason));
        Ok(verdict.matched)
    }

    /// Starts a search. With `split`, each key is a list of flags (RFC 5232 §4).
    pub(super) fn search<'m>(&self, matcher: &'m Matcher, split: bool) -> Fallible<Search<'m>>
    where
        'i: 'm,
    {
        let texts = match &matcher.keys {
            Keys::Fixed(patterns) => {
                return Ok(Search::new(matcher.rule, patterns.into(), self.budget));
            }
            Keys::Variable(texts) => self.expand_list(texts)?,
        };
        let keys: Vec<&[u8]> = match split {
            true => texts.iter().flat_map(|text| flags::words(text)).collect(),
            false => texts.iter().map(|text| &text[..]).collect(),
        };
        let (mut patterns, mut regex_bytes) = (Vec::new(), 0);
        for key in keys {
            self.budget.charge_parsing(key.len())?;
            let pattern = Pattern::new(matcher.rule, key)?;
            self.budget.charge(pattern.regex_bytes() * REGEX_BYTE_STEPS)?;
            regex_bytes += pattern.regex_bytes();
            if regex_bytes > REGEX_BYTES_TOTAL_MAX {
                return Err("the test has too many regular expressions".into());
            }
            patterns.push(pattern);
        }
        Ok(Search::new(matcher.rule, patterns.into(), self.budget))
    }

    /// Passes the test's values to the search. Returns false if the test fails regardless of its
    /// keys, even with `:count`.
    fn offer_values(&self, source: &Source, search: &mut Search<'_>) -> Fallible<bool> {
        let environment = &self.round.input.environment;
        match source {
            Source::Header(fields, option) => self.offer_header(fields, option.as_ref(), search)?,
            Source::Address(fields, part) => {
                self.visit_fields(fields, &self.expand_list(&fields.names)?, |field| {
                    for address in field.addresses() {
                        self.offer_address(address, *part, search)?;
                    }
                    Ok(search.is_done())
                })?;
            }
            Source::Envelope(names, part) => self.offer_envelope(names, *part, search)?,
            Source::Body(transform) => self.offer_body(transform, search)?,
            Source::Date { fields, zone, part } => {
                self.offer_date(fields.as_ref(), zone, part, search)?
            }
            Source::String(texts) => {
                for text in self.expand_list(texts)? {
                    search.offer_string(&text)?;
                }
            }
            Source::Flags(variables) => {
                for variable in variables {
                    let list = self.normalize_flags(self.variables.get(variable), b"")?;
                    flags::words(&list).try_for_each(|flag| search.offer(flag))?;
                }
            }
            Source::Environment(name) => {
                let name = self.expand(name)?;
                let mut items = environment.items.iter().chain(ENVIRONMENT);
                match items.find(|(item, _)| item.as_bytes().eq_ignore_ascii_case(&name)) {
                    Some((_, value)) => search.offer_string(value.as_bytes())?,
                    None => return Ok(false),
                }
            }
            // RFC 5235 §3.1, §3.2: an untested message has the value 0 and the count 0.
            Source::Spam { percent } => {
                match environment.spam_percent.map(|value| u32::from(value.min(100))) {
                    None if search.is_counting() => {}
                    None => search.offer(b"0")?,
                    Some(value) if *percent => search.offer(value.to_string().as_bytes())?,
                    Some(value) => search.offer((1 + value * 9 / 100).to_string().as_bytes())?,
                }
            }
            // RFC 5436 §2.2.
            Source::NotifyCapability { method, capability } => {
                let method = self.expand(method)?;
                self.budget.charge_parsing(method.len())?;
                if parse_method(&method).is_err()
                    || !self.expand(capability)?.eq_ignore_ascii_case(b"online")
                {
                    return Ok(false);
                }
                search.offer(b"maybe")?;
            }
        }
        Ok(true)
    }

    /// Calls `visit` for the selected fields with these names, until it returns true.
    pub(super) fn visit_fields(
        &self,
        selection: &Fields,
        names: &[Cow<'_, [u8]>],
        mut visit: impl FnMut(&Field<'_>) -> Fallible<bool>,
    ) -> Fallible<()> {
        let message = self.round.input.message;
        let first = self.part.filter(|_| selection.mime).unwrap_or(0);
        let end = if selection.any_child { message.parts()[first].end } else { first + 1 };
        for index in first..end {
            let is_done = if index == 0 {
                self.visit_header(|| self.round.header.fields(), selection, names, &mut visit)?
            } else {
                // Parts are rarely tested, so their fields are not kept.
                let header = message.parts()[index].header(message.raw);
                self.budget.charge_parsing(header.len().saturating_mul(2))?;
                let fields = Field::parse_all(header);
                self.visit_header(|| fields.iter(), selection, names, &mut visit)?
            };
            if is_done {
                break;
            }
        }
        Ok(())
    }

    fn visit_header<'f, 'm: 'f, I: ExactSizeIterator<Item = &'f Field<'m>>>(
        &self,
        fields: impl Fn() -> I,
        selection: &Fields,
        names: &[Cow<'_, [u8]>],
        visit: &mut impl FnMut(&Field<'_>) -> Fallible<bool>,
    ) -> Fallible<bool> {
        for name in names {
            self.budget.charge(lookup_steps(fields().len() + 1, name))?;
        }
        // RFC 5260 §6: fields are counted name by name, in the order of the list.
        let named =
            || names.iter().flat_map(|name| fields().filter(move |field| field.has_name(name)));
        if let Some(index) = selection.index {
            let field = index.position(named().count()).and_then(|at| named().nth(at));
            return field.map_or(Ok(false), visit);
        }
        for field in named() {
            if visit(field)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn offer_header(
        &self,
        fields: &Fields,
        option: Option<&MimeOption>,
        search: &mut Search<'_>,
    ) -> Fallible<()> {
        self.visit_fields(fields, &self.expand_list(&fields.names)?, |field| {
            match option {
                None => search.offer(field.text())?,
                Some(option) => self.offer_mime_option(field, option, search)?,
            }
            Ok(search.is_done())
        })
    }

    /// Passes the selected part of a MIME field to the search (RFC 5703 §4.1).
    fn offer_mime_option(
        &self,
        field: &Field<'_>,
        option: &MimeOption,
        search: &mut Search<'_>,
    ) -> Fallible<()> {
        self.budget.charge_parsing(field.raw().len().saturating_mul(2))?;
        let (token, parameters) = parse_disposition(field.value()).unwrap_or_default();
        let content_type =
            parse_content_type(field.value()).filter(|_| field.has_name(b"content-type"));
        let value = match (option, content_type) {
            (MimeOption::Parameters(names), _) => {
                let names = self.expand_list(names)?;
                for (name, value) in parameters {
                    // A value of RFC 2231 is decoded already; many clients use RFC 2047 instead.
                    let name = name.trim_end_matches('*').as_bytes();
                    self.budget.charge(lookup_steps(names.len(), name))?;
                    if names.iter().any(|wanted| wanted.eq_ignore_ascii_case(name)) {
                        search.offer(decode_header(&value).as_bytes())?;
                    }
                }
                return Ok(());
            }
            (MimeOption::Type, Some((media_type, ..))) => media_type,
            (MimeOption::Subtype, Some((_, subtype, _))) => subtype,
            (MimeOption::ContentType, Some((media_type, subtype, _))) => {
                format!("{media_type}/{subtype}").into()
            }
            (MimeOption::Type | MimeOption::ContentType, None)
                if field.has_name(b"content-disposition") =>
            {
                token
            }
            _ => Box::default(),
        };
        search.offer(value.as_bytes())
    }

    fn offer_address(
        &self,
        address: &Address,
        part: AddressPart,
        search: &mut Search<'_>,
    ) -> Fallible<()> {
        let len = |part| address.part(part, "", "").map_or(0, <[u8]>::len);
        let is_split = matches!(part, AddressPart::User | AddressPart::Detail);
        self.budget
            .charge(OPERATION_STEPS / 10 + if is_split { len(AddressPart::All) * 4 } else { 0 })?;
        let environment = &self.round.input.environment;
        match address.part(part, environment.subaddress_separators, environment.recipient_user) {
            Some(value) => search.offer(value),
            None => Ok(()),
        }
    }

    fn offer_envelope(
        &self,
        names: &[Text],
        part: AddressPart,
        search: &mut Search<'_>,
    ) -> Fallible<()> {
        let envelope = &self.round.input.envelope;
        for name in self.expand_list(names)? {
            let (first, others) = match name.to_ascii_lowercase().as_slice() {
                b"from" => (Some(envelope.from), &[][..]),
                b"to" => (Some(envelope.to), envelope.other_to),
                b"auth" => (envelope.auth, &[][..]),
                _ => continue,
            };
            // RFC 5231 §4.2: the null sender counts as no address.
            let first = first.filter(|address| !(address.is_empty() && search.is_counting()));
            for address in first.into_iter().chain(others.iter().map(String::as_str)) {
                self.budget.charge_parsing(address.len())?;
                self.offer_address(&Address::parse_envelope(address), part, search)?;
            }
        }
        Ok(())
    }

    /// Passes the body to the search (RFC 5173 §4, §5).
    fn offer_body(&self, transform: &BodyTransform, search: &mut Search<'_>) -> Fallible<()> {
        let message = self.round.input.message;
        let types = match transform {
            _ if !message.has_body() => return Ok(()),
            BodyTransform::Raw => return search.offer(message.body()),
            BodyTransform::Text => None,
            BodyTransform::Content(types) => Some(self.expand_list(types)?),
        };
        for part in message.parts() {
            self.budget.charge(OPERATION_STEPS * types.as_ref().map_or(1, Vec::len))?;
            match &types {
                _ if search.is_done() => break,
                None if part.is_text() => search.offer(part.text(message.raw))?,
                Some(types) if types.iter().any(|wanted| part.has_type(wanted)) => {
                    part.contents(message.raw).try_for_each(|content| search.offer(content))?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Passes a date part to the search (RFC 5260 §4, §5). An invalid zone is treated as the local
    /// one, as in Pigeonhole.
    fn offer_date(
        &self,
        fields: Option<&Fields>,
        zone: &Zone,
        part: &Text,
        search: &mut Search<'_>,
    ) -> Fallible<()> {
        let environment = &self.round.input.environment;
        let part = self.expand(part)?;
        let given = match zone {
            Zone::Given(zone) => parse_zone(&self.expand(zone)?).ok(),
            Zone::Local | Zone::Original => None,
        };
        let mut offer = |seconds, original: Option<i32>| {
            self.budget.charge(OPERATION_STEPS * 5)?;
            let minutes = given
                .or(original.filter(|_| matches!(zone, Zone::Original)))
                .unwrap_or_else(|| offset_minutes(environment.zone, seconds));
            let value = format_part(&part, seconds, minutes);
            value.map_or(Ok(()), |value| search.offer(value.as_bytes()))
        };
        let Some(fields) = fields else {
            return offer(environment.now, None);
        };
        self.visit_fields(fields, &self.expand_list(&fields.names)?, |field| {
            self.budget.charge_parsing(field.raw().len())?;
            // In `Received`, the date follows the last semicolon.
            let last = field.value().rsplit(|&byte| byte == b';').next();
            if let Some(date) = last.and_then(parse_date).or_else(|| parse_date(field.value())) {
                offer(date.at.as_secs(), Some(date.zone_minutes.into()))?;
            }
            Ok(true)
        })
    }
}

/// Describes a test for the trace, including those header names that contain no variables.
fn describe(source: &Source) -> String {
    let (test, names) = match source {
        Source::Header(fields, _) => ("header", &fields.names[..]),
        Source::Address(fields, _) => ("address", &fields.names[..]),
        Source::Envelope(names, _) => ("envelope", &names[..]),
        Source::Date { fields: Some(fields), .. } => ("date", &fields.names[..]),
        Source::Environment(name) => ("environment", std::slice::from_ref(name)),
        Source::Date { .. } => return "currentdate".into(),
        Source::Body(_) => return "body".into(),
        Source::String(_) => return "string".into(),
        Source::Flags(_) => return "hasflag".into(),
        Source::Spam { .. } => return "spamtest".into(),
        Source::NotifyCapability { .. } => return "notify_method_capability".into(),
    };
    let names: Vec<String> = names.iter().filter_map(Text::literal).take(8).map(quoted).collect();
    format!("{test} {}", names.join(", ")).trim_end().into()
}
