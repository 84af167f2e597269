//! The operators of a content stream that place text (§9.3, §9.4).

use std::{collections::HashMap, mem, rc::Rc};

use hayro_syntax::{
    content::UntypedIter,
    object::{Dict, Name, Object, ObjectIdentifier, Stream},
    page::Resources,
};

use super::{
    decode,
    flow::TextFlow,
    font::Font,
    line::{Glyph, Line},
    text_string,
};
use crate::output::{ReadResult, TextOutput};

/// Maximum nesting of form XObjects.
const FORM_DEPTH_MAX: usize = 16;
/// Maximum number of cached fonts. A merged document may have new ones on every page.
const FONTS_MAX: usize = 64;

/// Affine transformation, `[a b c d e f]` (§8.3.3).
#[derive(Clone, Copy)]
struct Matrix([f32; 6]);

/// The part of the graphics state that matters for text.
#[derive(Clone, Default)]
struct State {
    transformation: Matrix,
    text_matrix: Matrix,
    line_matrix: Matrix,
    font: Option<Rc<Font>>,
    font_size: f32,
    character_spacing: f32,
    word_spacing: f32,
    horizontal_scale: Option<f32>,
    leading: f32,
}

/// Marked content whose glyphs stand for other text (§14.9.4), such as a reordered Indic syllable.
struct Replacement {
    depth: usize,
    /// Taken by the first glyph.
    text: String,
}

#[derive(Default)]
pub(super) struct Interpreter<'a> {
    /// Fonts by the source of their dictionary.
    fonts: HashMap<&'a [u8], Rc<Font>>,
    state: State,
    open_forms: Vec<ObjectIdentifier>,
    marked_depth: usize,
    replacement: Option<Replacement>,
    line: Line,
    flow: TextFlow,
}

impl<'a> Interpreter<'a> {
    pub(super) fn read_page(
        &mut self,
        content: &[u8],
        resources: &Resources<'a>,
        output: &mut TextOutput<'_>,
    ) -> ReadResult {
        (self.state, self.replacement) = (State::default(), None);
        self.run(content, resources, output)?;
        self.flow.push(&self.line.take_text(), output)?;
        self.flow.end_page(output)
    }

    fn run(
        &mut self,
        content: &[u8],
        resources: &Resources<'a>,
        output: &mut TextOutput<'_>,
    ) -> ReadResult {
        let (mut instructions, mut saved) = (UntypedIter::new(content), Vec::new());
        while let Some(instruction) = instructions.next() {
            let operands: Vec<_> = instruction.operands().collect();
            let numbers: Vec<_> = operands.iter().copied().filter_map(number).collect();
            self.state.apply(instruction.operator, &numbers);
            match (&instruction.operator[..], &operands[..]) {
                (b"q", _) => saved.push(self.state.clone()),
                (b"Q", _) => self.state = saved.pop().unwrap_or_else(|| self.state.clone()),
                (b"Tf", [Object::Name(name), _]) => {
                    self.select_font(&resources.get_font(name).unwrap_or_default())
                }
                (b"Tj" | b"'" | b"\"", [.., string]) => self.show(string, output)?,
                (b"TJ", [Object::Array(items)]) => {
                    items.iter().try_for_each(|item| self.show(&item, output))?
                }
                (b"BDC", [_, Object::Dict(properties)]) => self.begin_marked(properties),
                (b"BDC", [_, Object::Name(name)]) => {
                    self.begin_marked(&resources.properties.get(name).unwrap_or_default())
                }
                (b"BDC" | b"BMC", _) => self.marked_depth += 1,
                (b"EMC", _) => {
                    self.replacement.take_if(|open| open.depth == self.marked_depth);
                    self.marked_depth = self.marked_depth.saturating_sub(1);
                }
                (b"Do", [Object::Name(name)]) => {
                    if let Some(form) = resources.get_x_object(name) {
                        self.run_form(&form, resources, output)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn run_form(
        &mut self,
        form: &Stream<'a>,
        inherited: &Resources<'a>,
        output: &mut TextOutput<'_>,
    ) -> ReadResult {
        if form.dict().get::<Name<'_>>("Subtype").as_deref() != Some(b"Form")
            || self.open_forms.len() == FORM_DEPTH_MAX
            || self.open_forms.contains(&form.obj_id())
        {
            return Ok(());
        }
        let outer = self.state.clone();
        if let Some(matrix) = form.dict().get::<[f32; 6]>("Matrix") {
            self.state.apply(b"cm", &matrix);
        }
        let own = form.dict().get("Resources").map(Resources::new);
        self.open_forms.push(form.obj_id());
        self.run(&decode(form), own.as_ref().unwrap_or(inherited), output)?;
        self.open_forms.pop();
        self.state = outer;
        Ok(())
    }

    fn select_font(&mut self, font: &Dict<'a>) {
        if self.fonts.len() == FONTS_MAX {
            self.fonts.clear();
        }
        let entry = self.fonts.entry(font.data());
        self.state.font = Some(entry.or_insert_with(|| Rc::new(Font::new(font))).clone());
    }

    fn begin_marked(&mut self, properties: &Dict<'_>) {
        self.marked_depth += 1;
        if self.replacement.is_none() {
            let depth = self.marked_depth;
            self.replacement =
                text_string(properties, "ActualText").map(|text| Replacement { depth, text });
        }
    }

    /// Shows a string, or moves back by a number.
    fn show(&mut self, item: &Object<'_>, output: &mut TextOutput<'_>) -> ReadResult {
        let (Object::String(string), Some(font)) = (item, self.state.font.clone()) else {
            self.state.advance(number(item).unwrap_or(0.0) / -1000.0 * self.state.font_size);
            return Ok(());
        };
        let mut codes = string.as_bytes();
        while let Some(character) = font.next_character(&mut codes) {
            let text = match &mut self.replacement {
                Some(replacement) => mem::take(&mut replacement.text),
                None => character.text,
            };
            let glyph = self.state.place(text, character.width);
            if character.takes_word_spacing {
                self.state.advance(self.state.word_spacing);
            }
            if !self.line.accepts(&glyph) {
                self.flow.push(&self.line.take_text(), output)?;
            }
            self.line.push(glyph);
        }
        Ok(())
    }
}

impl State {
    fn apply(&mut self, operator: &[u8], numbers: &[f32]) {
        match (operator, numbers) {
            (b"cm", &[a, b, c, d, e, f]) => {
                self.transformation = Matrix([a, b, c, d, e, f]).then(self.transformation)
            }
            (b"BT", _) => self.start_line(Matrix::default()),
            (b"Tm", &[a, b, c, d, e, f]) => self.start_line(Matrix([a, b, c, d, e, f])),
            (b"Td", &[x, y]) => self.start_line(self.line_matrix.translated(x, y)),
            (b"TD", &[_, y]) => {
                self.leading = -y;
                self.apply(b"Td", numbers);
            }
            (b"T*" | b"'", _) => self.apply(b"Td", &[0.0, -self.leading]),
            (b"\"", &[word, character]) => {
                (self.word_spacing, self.character_spacing) = (word, character);
                self.apply(b"T*", &[]);
            }
            (b"Tf", &[size]) => self.font_size = size,
            (b"Tc", &[spacing]) => self.character_spacing = spacing,
            (b"Tw", &[spacing]) => self.word_spacing = spacing,
            (b"Tz", &[percent]) => self.horizontal_scale = Some(percent / 100.0),
            (b"TL", &[leading]) => self.leading = leading,
            _ => {}
        }
    }

    fn start_line(&mut self, matrix: Matrix) {
        (self.text_matrix, self.line_matrix) = (matrix, matrix);
    }

    fn advance(&mut self, distance: f32) {
        let distance = distance * self.horizontal_scale.unwrap_or(1.0);
        self.text_matrix = self.text_matrix.translated(distance, 0.0);
    }

    /// Places a glyph that is `width` ems wide, and advances past it.
    fn place(&mut self, text: String, width: f32) -> Glyph {
        let [a, b, _, _, x, y] = self.text_matrix.then(self.transformation).0;
        self.advance(width * self.font_size + self.character_spacing);
        let scale = self.font_size * self.horizontal_scale.unwrap_or(1.0);
        let (a, b) = (a * scale, b * scale);
        let size = a.hypot(b).max(f32::EPSILON);
        let start = (x * a + y * b) / size;
        Glyph {
            text,
            start,
            end: start + width * size,
            baseline: (y * a - x * b) / size,
            size: size * self.font.as_ref().map_or(1.0, |font| font.em),
        }
    }
}

impl Matrix {
    fn then(self, Matrix([g, h, i, j, k, l]): Matrix) -> Matrix {
        let [a, b, c, d, e, f] = self.0;
        Matrix([
            a * g + b * i,
            a * h + b * j,
            c * g + d * i,
            c * h + d * j,
            e * g + f * i + k,
            e * h + f * j + l,
        ])
    }

    fn translated(self, x: f32, y: f32) -> Matrix {
        Matrix([1.0, 0.0, 0.0, 1.0, x, y]).then(self)
    }
}

impl Default for Matrix {
    fn default() -> Matrix {
        Matrix([1.0, 0.0, 0.0, 1.0, 0.0, 0.0])
    }
}

fn number(object: &Object<'_>) -> Option<f32> {
    match object {
        Object::Number(number) => Some(number.as_f32()),
        _ => None,
    }
}
