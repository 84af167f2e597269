//! Properties of searches in random messages.

use mailrook_mime::{SearchScope, collect_searchable_text, parse_message};
use mailrook_search::{TextMatcher, fold_for_search};
use proptest::prelude::*;
use unicode_normalization::char::canonical_combining_class;

use crate::{signature, support::message};

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 300 } else { 3000 }, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_stands_in_the_text_is_found_and_not_excluded(raw in message(), place in any::<prop::sample::Index>(), length in 1_usize..12) {
        let derived = parse_message(&raw);
        let signature = signature(&raw);
        for scope in [SearchScope::Header, SearchScope::Body] {
            for text in collect_searchable_text(&raw, &derived.structure, scope) {
                let characters: Vec<char> = text.chars().collect();
                if characters.is_empty() {
                    continue;
                }
                let start = place.index(characters.len());
                // A mark belongs to the character that it stands on.
                let begins = |place: usize| characters.get(place).is_none_or(|&next| {
                    canonical_combining_class(next) == 0 && !('\u{1100}'..'\u{1200}').contains(&next)
                });
                if !(begins(start) && begins(start + length)) {
                    continue;
                }
                let needle: String = characters[start..].iter().take(length).collect();
                for needle in [needle.to_uppercase(), needle.to_lowercase(), needle] {
                    // Upper and lower case may change more than folding equals: ŉ, İ.
                    if fold_for_search(&needle) != fold_for_search(&characters[start..].iter().take(length).collect::<String>()) {
                        continue;
                    }
                    let matcher = TextMatcher::new(&needle);
                    prop_assert!(matcher.matches_text(&raw, &derived.structure), "{:?}", needle);
                    prop_assert!(signature.may_contain(scope, matcher.ngrams()));
                    prop_assert!(signature.may_contain(SearchScope::Text, matcher.ngrams()));
                    if scope == SearchScope::Body {
                        prop_assert!(matcher.matches_body(&raw, &derived.structure));
                    }
                }
            }
        }
    }

    #[test]
    fn found_and_excluded_agree_with_the_plain_way(raw in message(), needle in "[a-zäß=?:<@ ]{0,4}") {
        let derived = parse_message(&raw);
        let matcher = TextMatcher::new(&needle);
        let folded = fold_for_search(&needle);
        let holds = |scope| {
            let texts = collect_searchable_text(&raw, &derived.structure, scope);
            needle.is_empty() || texts.iter().any(|text| {
                let text = fold_for_search(text);
                text.windows(folded.len()).any(|window| window == folded)
            })
        };
        prop_assert_eq!(matcher.matches_text(&raw, &derived.structure), holds(SearchScope::Text));
        prop_assert_eq!(matcher.matches_body(&raw, &derived.structure), holds(SearchScope::Body));
    }
}
