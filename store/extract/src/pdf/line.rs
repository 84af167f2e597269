//! Text of one line of glyphs. A PDF need not draw spaces, and has Arabic and Hebrew in visual order.

use std::mem;

use unicode_bidi::{BidiClass, Level, ParagraphBidiInfo, bidi_class};
use unicode_normalization::UnicodeNormalization;

use super::{encoding::ACCENTS, flow::is_chinese_or_japanese};

/// Smallest gap between words, in ems. Kerning stays below it, and a shrunk space above.
const WORD_GAP: f32 = 0.15;
/// Smallest gap that is neither letter spacing nor justification of Chinese or Japanese.
const COLUMN_GAP: f32 = 0.7;
/// Largest shift of the baseline within a line, as for a superscript.
const BASELINE_SHIFT_MAX: f32 = 0.7;
const GLYPHS_MAX: usize = 10_000;

/// A glyph or cluster. Its coordinates are rotated so that the baseline is horizontal.
pub(super) struct Glyph {
    pub(super) text: String,
    pub(super) start: f32,
    pub(super) end: f32,
    pub(super) baseline: f32,
    pub(super) size: f32,
}

#[derive(Default)]
pub(super) struct Line {
    glyphs: Vec<Glyph>,
}

impl Line {
    pub(super) fn accepts(&self, glyph: &Glyph) -> bool {
        let is_near = |last: &Glyph| {
            (glyph.baseline - last.baseline).abs() <= BASELINE_SHIFT_MAX * glyph.size.max(last.size)
        };
        self.glyphs.len() < GLYPHS_MAX
            && (glyph.is_mark() || self.glyphs.last().is_none_or(is_near))
    }

    pub(super) fn push(&mut self, mut glyph: Glyph) {
        let Some(last) = self.glyphs.last_mut() else {
            return self.glyphs.push(glyph);
        };
        let overlaps = last.start < glyph.middle() && glyph.middle() < last.end;
        if glyph.text.is_empty() {
            // The rest of a cluster, whose first glyph may have been a raised mark.
            if glyph.end - glyph.start > last.end - last.start {
                last.baseline = glyph.baseline;
            }
            (last.start, last.end) = (last.start.min(glyph.start), last.end.max(glyph.end));
        } else if overlaps && let Some(accent) = ACCENTS.iter().find(|a| a.1 == last.text) {
            // TeX draws an accent, and then the letter below it.
            glyph.text = format!("{}{}", glyph.text.replace('ı', "i"), accent.2);
            *last = glyph;
        } else if !(overlaps && glyph.text == last.text) {
            // Otherwise it is overprinted to look bold.
            if glyph.is_mark() {
                glyph.baseline = last.baseline;
            }
            self.glyphs.push(glyph);
        }
    }

    /// Empties the line, and returns its text in logical order.
    pub(super) fn take_text(&mut self) -> String {
        let glyphs = mem::take(&mut self.glyphs);
        let is_right_to_left =
            |glyph: &&Glyph| matches!(glyph.class(), BidiClass::R | BidiClass::AL);
        let right_to_left = glyphs.iter().filter(is_right_to_left).count();
        if right_to_left == 0 {
            return normalize(with_spaces(&glyphs).concat());
        }
        let left_to_right = glyphs.iter().filter(|glyph| glyph.class() == BidiClass::L).count();
        let level = if right_to_left >= left_to_right { Level::rtl() } else { Level::ltr() };
        normalize(logical_order(&with_spaces(&visual_order(glyphs)), level))
    }
}

impl Glyph {
    fn middle(&self) -> f32 {
        self.start.midpoint(self.end)
    }

    fn class(&self) -> BidiClass {
        match self.text.as_bytes() {
            [b'a'..=b'z' | b'A'..=b'Z', ..] => BidiClass::L,
            _ => bidi_class(first_character(&self.text)),
        }
    }

    fn is_mark(&self) -> bool {
        !self.text.is_ascii() && self.text.chars().all(|c| bidi_class(c) == BidiClass::NSM)
    }

    /// Distance to the next glyph, in ems.
    fn gap(&self, next: &Glyph) -> f32 {
        (next.start - self.end) / self.size.max(next.size)
    }
}

fn first_character(text: &str) -> char {
    text.chars().next().unwrap_or(' ')
}

/// Sorts from left to right, and attaches each mark to the letter at its position.
fn visual_order(glyphs: Vec<Glyph>) -> Vec<Glyph> {
    let (marks, mut bases): (Vec<_>, Vec<_>) = glyphs.into_iter().partition(Glyph::is_mark);
    bases.sort_by(|a, b| a.middle().total_cmp(&b.middle()));
    for mark in marks {
        let after = bases.partition_point(|base| base.start <= mark.start + WORD_GAP * mark.size);
        if let Some(base) = bases.get_mut(after.saturating_sub(1)) {
            base.text += &mark.text;
        }
    }
    bases
}

/// Returns the text of each glyph, and a space for each gap between words.
fn with_spaces(glyphs: &[Glyph]) -> Vec<&str> {
    let is_close = |a: &Glyph, b: &Glyph| {
        // A footnote's number is not part of the word before it.
        let is_raised =
            (b.baseline - a.baseline).abs() > 0.25 * a.size.max(b.size) && a.size != b.size;
        a.text != " "
            && b.text != " "
            && (a.is_mark() || !is_raised && (-1.5..COLUMN_GAP).contains(&a.gap(b)))
    };
    let mut texts = Vec::new();
    for run in glyphs.chunk_by(is_close) {
        let word_gap = letter_spacing(run) + WORD_GAP;
        let (mut end, mut was_padded) = (run[0].end, false);
        for glyph in run {
            // Justification pads these scripts, and so does Latin text next to them.
            let is_padded = glyph.text.starts_with(is_chinese_or_japanese);
            if glyph.start - end > word_gap * glyph.size
                && !glyph.is_mark()
                && !is_padded
                && !was_padded
            {
                texts.push(" ");
            }
            texts.push(&glyph.text);
            (end, was_padded) = (end.max(glyph.end), is_padded);
        }
        texts.push(" ");
    }
    texts
}

/// Returns the median gap, if no two glyphs touch.
fn letter_spacing(run: &[Glyph]) -> f32 {
    let gaps = run.windows(2).map(|pair| pair[0].gap(&pair[1]));
    if run.len() < 2 || gaps.clone().any(|gap| gap < 0.02) {
        return 0.0;
    }
    let mut gaps: Vec<f32> = gaps.collect();
    gaps.sort_by(f32::total_cmp);
    gaps[(gaps.len() - 1) / 2]
}

/// Reorders by UAX #9, which is nearly its own inverse. The text within a cluster is logical already.
fn logical_order(clusters: &[&str], level: Level) -> String {
    let outline: String = clusters.iter().copied().map(first_character).collect();
    let outline = outline.replace(char::is_control, " ");
    let levels =
        ParagraphBidiInfo::new(&outline, Some(level)).reordered_levels_per_char(0..outline.len());
    let order = ParagraphBidiInfo::reorder_visual(&levels);
    order.into_iter().map(|index| clusters[index]).collect()
}

/// Replaces the radicals, ligatures and presentation forms to which fonts map ordinary letters.
fn normalize(text: String) -> String {
    if text.is_ascii() {
        return text;
    }
    let mut plain = String::new();
    for character in text.chars() {
        match character {
            '\u{2e80}'..='\u{2fdf}' | '\u{fb00}'..='\u{fefc}' => plain.extend(character.nfkc()),
            _ => plain.push(character),
        }
    }
    plain.nfc().collect()
}
