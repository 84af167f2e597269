//! Folding of characters that readers confuse: a small subset of UTS #39 §4.

use mailrook_directory::display_name::fold;
use mailrook_mime::is_invisible;

/// Cyrillic and Greek letters, in the order of their counterparts in [`LATIN`].
const HOMOGLYPHS: &str = "авсԁеһніјкӏморԛѕтԝхуαβεικνορτυχ";
const LATIN: &str = "abcdehhijklmopqstwxyabeikvoptux";

/// Removes case, accents and invisible characters, and replaces homoglyphs with Latin letters.
pub(crate) fn fold_confusables(text: &str) -> String {
    let folded = fold(text);
    if folded.is_ascii() {
        return folded;
    }
    let to_latin = |c: char| {
        let mut pairs = HOMOGLYPHS.chars().zip(LATIN.chars());
        pairs.find(|pair| pair.0 == c).map_or(c, |pair| pair.1)
    };
    let visible = folded.chars().filter(|c| !is_invisible(*c));
    visible.map(to_latin).collect()
}

/// Like [`fold_confusables`], and also merges similar ASCII characters and drops hyphens.
pub(crate) fn skeleton(text: &str) -> String {
    let mut skeleton = String::with_capacity(2 * text.len());
    for character in fold_confusables(text).chars() {
        match character {
            '-' => {}
            '0' => skeleton.push('o'),
            '1' | 'i' => skeleton.push('l'),
            '3' => skeleton.push('e'),
            '5' => skeleton.push('s'),
            'm' => skeleton.push_str("rn"),
            'w' => skeleton.push_str("vv"),
            other => skeleton.push(other),
        }
    }
    skeleton
}
