//! Rich Text Format 1.9.1.

use std::{collections::HashMap, mem};

use encoding_rs::{Encoding, WINDOWS_1252};

use crate::output::{ReadError, ReadResult, TextOutput};

/// Maximum nesting of groups.
const DEPTH_MAX: usize = 1000;

/// Values of `\fcharset`, with their code pages.
const CHARSETS: [(i32, i32); 14] = [
    (77, 10000),
    (128, 932),
    (129, 949),
    (134, 936),
    (136, 950),
    (161, 1253),
    (162, 1254),
    (163, 1258),
    (177, 1255),
    (178, 1256),
    (186, 1257),
    (204, 1251),
    (222, 874),
    (238, 1250),
];

/// State that ends with its group.
#[derive(Clone, Copy, Default)]
struct Group {
    is_hidden: bool,
    is_deleted: bool,
    /// Start of a note or text box in the pending text.
    note_start: Option<usize>,
    font: i32,
    /// Number of characters after `\u` that are for readers without Unicode.
    fallback_length: i32,
}

#[derive(Default)]
struct Parser<'d> {
    rest: &'d [u8],
    group: Group,
    outer_groups: Vec<Group>,
    code_page: i32,
    font_code_pages: HashMap<i32, i32>,
    fallback_left: i32,
    /// Pending text, as UTF-16.
    text: Vec<u16>,
    /// Text after that, in the font's code page.
    bytes: Vec<u8>,
}

pub(crate) fn read(document: &[u8], output: &mut TextOutput<'_>) -> ReadResult {
    let mut parser = Parser { rest: document, ..Parser::default() };
    parser.group.fallback_length = 1;
    while let Some(&byte) = parser.rest.split_off_first() {
        match byte {
            b'{' if parser.outer_groups.len() == DEPTH_MAX => break,
            b'{' => parser.outer_groups.push(parser.group),
            b'}' => parser.end_group(output)?,
            b'\\' => parser.control(output)?,
            b'\r' | b'\n' => {}
            _ => parser.push_byte(byte),
        }
    }
    parser.end_line(0, output)?;
    parser.outer_groups.is_empty().then_some(()).ok_or(ReadError::Damaged)
}

impl<'d> Parser<'d> {
    fn control(&mut self, output: &mut TextOutput<'_>) -> ReadResult {
        let word = self.take_while(u8::is_ascii_alphabetic);
        if word.is_empty() {
            self.control_symbol();
            return Ok(());
        }
        let sign = self.take_while(|&byte| byte == b'-');
        let number = self.take_while(u8::is_ascii_digit).parse::<i32>().ok();
        let number = number.map_or(1, |n| if sign.is_empty() { n } else { -n });
        self.rest = self.rest.strip_prefix(b" ").unwrap_or(self.rest);
        self.decode_bytes();
        match word {
            "par" | "cell" | "nestcell" | "row" | "sect" | "page" if !self.group.is_hidden => {
                self.end_line(self.group.note_start.unwrap_or(0), output)?;
            }
            "u" => {
                // Code units above 32767 are written as negative numbers.
                self.push_unit(number as u16);
                self.fallback_left = self.group.fallback_length;
            }
            "uc" => self.group.fallback_length = number,
            "ansicpg" => self.code_page = number,
            "f" | "deff" => self.group.font = number,
            "fcharset" => {
                if let Some(&(_, page)) = CHARSETS.iter().find(|pair| pair.0 == number) {
                    self.font_code_pages.insert(self.group.font, page);
                }
            }
            "bin" => self.rest = self.rest.get(number.max(0) as usize..).unwrap_or_default(),
            "deleted" => self.group.is_deleted = number != 0,
            "fonttbl" | "colortbl" | "stylesheet" | "info" | "pict" | "fldinst" | "sp"
            | "shprslt" => self.group.is_hidden = true,
            "footnote" | "annotation" | "shpinst" | "header" | "footer" => {
                self.group.is_hidden =
                    self.outer_groups.last().is_some_and(|outer| outer.is_hidden);
                self.group.note_start = Some(self.text.len());
            }
            "line" | "tab" | "column" | "emspace" | "enspace" | "bullet" => self.push_byte(b' '),
            "emdash" | "endash" => self.push_byte(b'-'),
            "lquote" | "rquote" => self.push_byte(b'\''),
            "ldblquote" | "rdblquote" => self.push_byte(b'"'),
            _ => {}
        }
        Ok(())
    }

    fn control_symbol(&mut self) {
        match self.rest.split_off_first() {
            Some(b'\'') => {
                let digits = String::from_utf8_lossy(self.rest.split_off(..2).unwrap_or_default());
                self.push_byte(u8::from_str_radix(&digits, 16).unwrap_or(b' '));
            }
            Some(b'*') => self.group.is_hidden = true,
            Some(b'~' | b'\r' | b'\n') => self.push_byte(b' '),
            Some(b'_') => self.push_byte(b'-'),
            Some(&byte @ (b'\\' | b'{' | b'}')) => self.push_byte(byte),
            _ => {}
        }
    }

    fn end_group(&mut self, output: &mut TextOutput<'_>) -> ReadResult {
        self.decode_bytes();
        self.fallback_left = 0;
        let inner = mem::replace(&mut self.group, self.outer_groups.pop().unwrap_or_default());
        match inner.note_start {
            Some(start) if self.group.note_start != Some(start) => self.end_line(start, output),
            _ => Ok(()),
        }
    }

    fn end_line(&mut self, start: usize, output: &mut TextOutput<'_>) -> ReadResult {
        self.decode_bytes();
        let line = self.text.split_off(start.min(self.text.len()));
        output.line(&String::from_utf16_lossy(&line))
    }

    fn take_while(&mut self, is_wanted: fn(&u8) -> bool) -> &'d str {
        let length = self.rest.iter().take_while(|byte| is_wanted(byte)).count();
        str::from_utf8(self.rest.split_off(..length).unwrap_or_default()).unwrap_or_default()
    }

    fn push_byte(&mut self, byte: u8) {
        if self.fallback_left > 0 {
            self.fallback_left -= 1;
        } else if !self.group.is_hidden && !self.group.is_deleted {
            self.bytes.push(byte);
        }
    }

    fn push_unit(&mut self, unit: u16) {
        if !self.group.is_hidden && !self.group.is_deleted {
            self.text.push(unit);
        }
    }

    fn decode_bytes(&mut self) {
        if !self.bytes.is_empty() {
            let page = self.font_code_pages.get(&self.group.font);
            let encoding = encoding_of(*page.unwrap_or(&self.code_page));
            self.text.extend(encoding.decode_without_bom_handling(&self.bytes).0.encode_utf16());
            self.bytes.clear();
        }
    }
}

fn encoding_of(code_page: i32) -> &'static Encoding {
    match code_page {
        932 => encoding_rs::SHIFT_JIS,
        936 => encoding_rs::GBK,
        950 => encoding_rs::BIG5,
        10000 => encoding_rs::MACINTOSH,
        65001 => encoding_rs::UTF_8,
        _ => Encoding::for_label(format!("windows-{code_page}").as_bytes()).unwrap_or(WINDOWS_1252),
    }
}
