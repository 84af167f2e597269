//! The parts of a card that queries filter and sort by.

use mailrook_jmap::UtcDate;
use mailrook_search::fold_for_search;
use serde_json::Value;

use crate::ids::card_key;

/// Maximum size of a card's searchable text, as a multiple of its content. A name is indexed twice,
/// and folding expands a few characters tenfold.
const TEXT_GROWTH_MAX: usize = 4;

/// Searchable part of a card.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Name,
    Given,
    Surname,
    Surname2,
    Nickname,
    Organization,
    Email,
    Phone,
    OnlineService,
    Address,
    Note,
    /// Any other text of the card, which only the filter condition `text` searches.
    Other,
}

/// Card properties that map ids to entries, each with its search field and the strings to index.
const ENTRY_TEXTS: &[(Field, &str, &[&str])] = &[
    (Field::Nickname, "nicknames", &["name"]),
    (Field::Organization, "organizations", &["name"]),
    (Field::Email, "emails", &["address", "label"]),
    (Field::Phone, "phones", &["number", "label"]),
    (Field::OnlineService, "onlineServices", &["service", "uri", "user", "label"]),
    (Field::Address, "addresses", &["full"]),
    (Field::Note, "notes", &["note"]),
    (Field::Other, "titles", &["name"]),
    (Field::Other, "links", &["uri", "label"]),
    (Field::Other, "personalInfo", &["value"]),
];

/// Card without the properties that queries ignore.
pub(crate) struct IndexedCard {
    pub(crate) kind: String,
    pub(crate) created: Option<UtcDate>,
    pub(crate) updated: Option<UtcDate>,
    /// Card keys of a group's members, in ascending order.
    pub(crate) members: Vec<u64>,
    /// The card's non-empty searchable texts, with case and accents folded.
    texts: Vec<(Field, Box<str>)>,
}

impl IndexedCard {
    /// Indexes a card's content. A damaged card has no texts, so that the other cards stay
    /// searchable.
    pub(crate) fn new(content: &str) -> IndexedCard {
        let card: Value = serde_json::from_str(content).unwrap_or_default();
        let date = |name: &str| card[name].as_str().and_then(UtcDate::parse);
        let mut members = Vec::from_iter(keys(&card["members"]).map(card_key));
        members.sort_unstable();
        let mut bytes_left = content.len() * TEXT_GROWTH_MAX;
        let mut texts = Vec::new();
        visit_texts(&card, &mut |field, text| {
            let text = fold(text);
            let text = &text[..text.floor_char_boundary(bytes_left)];
            if !text.is_empty() {
                bytes_left -= text.len();
                texts.push((field, Box::from(text)));
            }
        });
        IndexedCard {
            kind: card["kind"].as_str().unwrap_or("individual").to_owned(),
            created: date("created"),
            updated: date("updated"),
            members,
            texts,
        }
    }

    /// True if a folded word occurs in a field, or in any field for `None`.
    pub(crate) fn contains(&self, field: Option<Field>, word: &str) -> bool {
        let mut texts = self.texts.iter();
        texts.any(|(of, text)| field.is_none_or(|field| field == *of) && text.contains(word))
    }

    /// Returns the first text of a field.
    pub(crate) fn first(&self, field: Field) -> Option<&str> {
        let found = self.texts.iter().find(|(of, _)| *of == field);
        found.map(|(_, text)| &**text)
    }

    /// Approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        let texts: usize = self.texts.iter().map(|(_, text)| text.len() + 48).sum();
        2 * size_of::<IndexedCard>() + self.kind.len() + 8 * self.members.len() + texts
    }
}

/// Folds a text so that it matches and sorts regardless of case and accents.
pub(crate) fn fold(text: &str) -> String {
    let folded = fold_for_search(text);
    let mut folded = String::from_utf8_lossy(&folded).trim().to_owned();
    folded.retain(|c| !matches!(c, '\u{300}'..='\u{36f}'));
    folded
}

/// Calls `visit` with each searchable text of a card (RFC 9610 §3.3.1).
fn visit_texts(card: &Value, visit: &mut dyn FnMut(Field, &str)) {
    let name = &card["name"];
    visit(Field::Name, name["full"].as_str().unwrap_or_default());
    for (field, kind) in [
        (Field::Name, None),
        (Field::Given, Some("given")),
        (Field::Surname, Some("surname")),
        (Field::Surname2, Some("surname2")),
    ] {
        visit(field, &join_components(name, kind));
    }
    for (field, property, names) in ENTRY_TEXTS {
        for entry in entries(&card[*property]) {
            for name in *names {
                visit(*field, entry[*name].as_str().unwrap_or_default());
            }
        }
    }
    for address in entries(&card["addresses"]) {
        visit(Field::Address, &join_components(address, None));
    }
    for phone in entries(&card["phones"]) {
        // A number is also found without its spaces and punctuation.
        let mut number = phone["number"].as_str().unwrap_or_default().to_owned();
        number.retain(|c| c.is_ascii_digit() || c == '+');
        visit(Field::Phone, &number);
    }
    for organization in entries(&card["organizations"]) {
        for unit in organization["units"].as_array().into_iter().flatten() {
            visit(Field::Other, unit["name"].as_str().unwrap_or_default());
        }
    }
    for keyword in keys(&card["keywords"]) {
        visit(Field::Other, keyword);
    }
}

/// Joins the components of a name or an address: those of one kind, or all but separators.
fn join_components(object: &Value, kind: Option<&str>) -> String {
    let components = object["components"].as_array().into_iter().flatten();
    let selected = components.filter(|of| match kind {
        Some(kind) => of["kind"] == kind,
        None => of["kind"] != "separator",
    });
    Vec::from_iter(selected.filter_map(|of| of["value"].as_str())).join(" ")
}

fn entries(map: &Value) -> impl Iterator<Item = &Value> {
    map.as_object().into_iter().flat_map(|map| map.values())
}

fn keys(map: &Value) -> impl Iterator<Item = &str> {
    let pairs = map.as_object().into_iter().flatten();
    pairs.map(|(key, _)| key.as_str())
}
