//! Filter conditions of `ContactCard/query` (RFC 9610 §3.3.1).

use mailrook_jmap::{Filter, FilterOperator, MethodError, MethodErrorType, UtcDate};
use mailrook_jmap_mail::parse_words;
use mailrook_store_api::shard::CardId;

use crate::{
    Object,
    address_book::ADDRESS_BOOK_ID,
    ids::card_key,
    indexed_card::{Field, IndexedCard, fold},
};

/// Maximum number of words and phrases in a filter. Each may be searched for in all cards.
const WORDS_MAX: usize = 250;

/// Maximum length of a text to search for.
const TEXT_BYTES_MAX: usize = 1_000;

/// Names of the text search conditions, each with the field it searches; `None` for all fields.
const TEXT_CONDITIONS: &[(&str, Option<Field>)] = &[
    ("text", None),
    ("name", Some(Field::Name)),
    ("name/given", Some(Field::Given)),
    ("name/surname", Some(Field::Surname)),
    ("name/surname2", Some(Field::Surname2)),
    ("nickname", Some(Field::Nickname)),
    ("organization", Some(Field::Organization)),
    ("email", Some(Field::Email)),
    ("phone", Some(Field::Phone)),
    ("onlineService", Some(Field::OnlineService)),
    ("address", Some(Field::Address)),
    ("note", Some(Field::Note)),
];

/// Test of one property of a card.
pub(crate) enum CardTest {
    Constant(bool),
    Key(u64),
    Member(u64),
    Kind(String),
    CreatedBefore(UtcDate),
    CreatedSince(UtcDate),
    UpdatedBefore(UtcDate),
    UpdatedSince(UtcDate),
    /// Matches if all these words occur in the field, ignoring case and accents.
    Words(Option<Field>, Vec<String>),
}

impl CardTest {
    /// True if a card passes the test.
    pub(crate) fn holds(&self, id: CardId, card: &IndexedCard) -> bool {
        match self {
            CardTest::Constant(result) => *result,
            CardTest::Key(key) => id.key == *key,
            CardTest::Member(key) => card.members.binary_search(key).is_ok(),
            CardTest::Kind(kind) => card.kind == *kind,
            CardTest::CreatedBefore(date) => card.created < Some(*date),
            CardTest::CreatedSince(date) => card.created >= Some(*date),
            CardTest::UpdatedBefore(date) => card.updated < Some(*date),
            CardTest::UpdatedSince(date) => card.updated >= Some(*date),
            CardTest::Words(field, words) => words.iter().all(|word| card.contains(*field, word)),
        }
    }
}

/// Converts a client's filter to tests.
pub(crate) fn compile(filter: Option<Filter<Object>>) -> Result<Filter<CardTest>, MethodError> {
    let filter = filter.unwrap_or_else(|| Filter::Condition(Object::new()));
    let mut words_left = WORDS_MAX;
    compile_part(filter, &mut words_left)
}

fn compile_part(
    filter: Filter<Object>,
    words_left: &mut usize,
) -> Result<Filter<CardTest>, MethodError> {
    let mut tests = Vec::new();
    let operator = match filter {
        Filter::Operator(operator, parts) => {
            for part in parts {
                tests.push(compile_part(part, words_left)?);
            }
            operator
        }
        Filter::Condition(condition) => {
            for (name, value) in condition.iter().filter(|(_, value)| !value.is_null()) {
                let test = parse_test(name, value.as_str(), words_left)?;
                tests.push(Filter::Condition(test));
            }
            FilterOperator::And
        }
    };
    Ok(Filter::Operator(operator, tests))
}

/// Parses a property of a condition, whose value must be a string.
fn parse_test(
    name: &str,
    value: Option<&str>,
    words_left: &mut usize,
) -> Result<CardTest, MethodError> {
    let invalid = || MethodError::invalid_arguments(format_args!("invalid condition \"{name}\""));
    let unsupported = |text: String| MethodError::new(MethodErrorType::UnsupportedFilter, text);
    let text = || value.ok_or_else(invalid);
    let date = || value.and_then(UtcDate::parse).ok_or_else(invalid);
    Ok(match name {
        "inAddressBook" => CardTest::Constant(text()? == ADDRESS_BOOK_ID),
        "uid" => CardTest::Key(card_key(text()?)),
        "hasMember" => CardTest::Member(card_key(text()?)),
        "kind" => CardTest::Kind(text()?.to_owned()),
        "createdBefore" => CardTest::CreatedBefore(date()?),
        "createdAfter" => CardTest::CreatedSince(date()?),
        "updatedBefore" => CardTest::UpdatedBefore(date()?),
        "updatedAfter" => CardTest::UpdatedSince(date()?),
        _ => {
            let known = TEXT_CONDITIONS.iter().find(|(known, _)| *known == name);
            let (_, field) =
                known.ok_or_else(|| unsupported(format!("unknown filter condition \"{name}\"")))?;
            if text()?.len() > TEXT_BYTES_MAX {
                return Err(unsupported(format!("\"{name}\" is too long")));
            }
            let words = parse_words(text()?);
            let left = words_left.checked_sub(words.len());
            *words_left = left.ok_or_else(|| {
                unsupported(format!("the filter has more than {WORDS_MAX} words"))
            })?;
            CardTest::Words(*field, words.iter().map(|word| fold(word)).collect())
        }
    })
}
