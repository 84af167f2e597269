//! Text in the XML of Office (ECMA-376 part 1) and OpenDocument (ODF 1.3 part 3).
//!
//! Elements are known by local name, which covers all versions and applications. Entities from a DTD
//! are never expanded.

use std::io::{BufReader, Read};

use quick_xml::{
    Reader,
    escape::unescape,
    events::{BytesStart, Event},
};

use crate::{
    TEXT_BYTES_MAX,
    output::{ReadError, ReadResult, TextOutput},
};

/// Maximum nesting of elements.
const DEPTH_MAX: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Office,
    OpenDocument,
}

/// Meaning of an element for the text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Forms a line of its own, so that a note or text box does not split the words around it.
    Paragraph,
    /// A spreadsheet's header or footer.
    PageHeader,
    /// Its character data belongs to the innermost paragraph.
    Text,
    Character(char),
    /// Has a name in an attribute.
    Sheet,
    /// Ignored with all descendants.
    Hidden,
    Structure,
}

struct Collector {
    dialect: Dialect,
    elements: Vec<Role>,
    paragraphs: Vec<String>,
}

pub(crate) fn read(
    xml: &mut dyn Read,
    dialect: Dialect,
    output: &mut TextOutput<'_>,
) -> ReadResult {
    let mut collector = Collector { dialect, elements: Vec::new(), paragraphs: Vec::new() };
    let result = collector.read(xml, output);
    for unfinished in &collector.paragraphs {
        output.line(unfinished)?;
    }
    result
}

/// Removes codes such as `&C`, `&12` and `&"Arial,Bold"` from a spreadsheet's header (ECMA-376
/// part 1 §18.3.1.46).
pub(crate) fn without_header_codes(header: &str) -> String {
    let (mut text, mut characters) = (String::new(), header.chars().peekable());
    while let Some(character) = characters.next() {
        if character != '&' {
            text.push(character);
            continue;
        }
        match characters.next() {
            Some('&') => text.push('&'),
            Some('"') => _ = characters.find(|&c| c == '"'),
            Some('K') => _ = characters.nth(5),
            Some('0'..='9') => while characters.next_if(char::is_ascii_digit).is_some() {},
            _ => text.push(' '),
        }
    }
    text
}

impl Collector {
    fn read(&mut self, xml: &mut dyn Read, output: &mut TextOutput<'_>) -> ReadResult {
        let mut reader = Reader::from_reader(BufReader::new(xml).take(0));
        reader.config_mut().expand_empty_elements = true;
        let mut buffer = Vec::new();
        while self.elements.len() <= DEPTH_MAX {
            buffer.clear();
            // Bounds the buffer. Only the images of a flat document need more.
            let is_hidden = self.elements.last() == Some(&Role::Hidden);
            reader.get_mut().set_limit(if is_hidden { u64::MAX } else { TEXT_BYTES_MAX as u64 });
            match reader.read_event_into(&mut buffer) {
                Ok(Event::Start(element)) => self.start(&element, output)?,
                Ok(Event::End(_)) => self.end(output)?,
                Ok(Event::Text(text)) => self.text(&text),
                Ok(Event::CData(text)) => self.text(&text),
                Ok(Event::GeneralRef(name)) => {
                    let reference = format!("&{};", &*name);
                    self.text(&unescape(&reference).unwrap_or_default());
                }
                Ok(Event::Eof) if self.elements.is_empty() => return Ok(()),
                Ok(Event::Eof) | Err(_) => break,
                Ok(_) => {}
            }
            if self.paragraphs.last().is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
                return Err(ReadError::OutputFull);
            }
        }
        Err(ReadError::Damaged)
    }

    fn start(&mut self, element: &BytesStart<'_>, output: &mut TextOutput<'_>) -> ReadResult {
        let role = match self.dialect {
            _ if self.elements.last() == Some(&Role::Hidden) => Role::Hidden,
            Dialect::Office => office_role(element),
            Dialect::OpenDocument => open_document_role(element, self.elements.last()),
        };
        self.elements.push(role);
        match (role, self.paragraphs.last_mut()) {
            (Role::Paragraph | Role::PageHeader, _) => self.paragraphs.push(String::new()),
            (Role::Character(character), Some(paragraph)) => paragraph.push(character),
            (Role::Sheet, _) => output.line(&attribute(element, "name").unwrap_or_default())?,
            _ => {}
        }
        Ok(())
    }

    fn end(&mut self, output: &mut TextOutput<'_>) -> ReadResult {
        let role = self.elements.pop();
        let is_line = matches!(role, Some(Role::Paragraph | Role::PageHeader));
        match self.paragraphs.pop_if(|_| is_line) {
            Some(text) if role == Some(Role::PageHeader) => {
                output.line(&without_header_codes(&text))
            }
            // Excel's escape for a carriage return.
            Some(text) if !text.is_empty() => output.line(&text.replace("_x000D_", " ")),
            _ => Ok(()),
        }
    }

    fn text(&mut self, text: &str) {
        let is_visible = match self.elements.last() {
            Some(Role::Text | Role::PageHeader) => true,
            Some(Role::Paragraph) => self.dialect == Dialect::OpenDocument,
            _ => false,
        };
        if is_visible && let Some(paragraph) = self.paragraphs.last_mut() {
            paragraph.push_str(text);
        }
    }
}

fn office_role(element: &BytesStart<'_>) -> Role {
    match element.local_name().as_ref() {
        // The value of such a cell is an index of a shared string, or a Boolean.
        "c" if matches!(attribute(element, "t").as_deref(), Some("s" | "b")) => Role::Hidden,
        "p" | "si" | "c" | "comment" | "cm" | "pt" | "rt" => Role::Paragraph,
        "oddHeader" | "oddFooter" | "evenHeader" | "evenFooter" | "firstHeader" | "firstFooter" => {
            Role::PageHeader
        }
        "t" | "v" | "text" => Role::Text,
        "br" | "cr" | "tab" | "ptab" => Role::Character(' '),
        "noBreakHyphen" => Role::Character('-'),
        "sheet" => Role::Sheet,
        "Fallback" | "del" | "moveFrom" | "rPh" => Role::Hidden,
        _ => Role::Structure,
    }
}

fn open_document_role(element: &BytesStart<'_>, parent: Option<&Role>) -> Role {
    match element.local_name().as_ref() {
        "p" | "h" | "ruby-text" => Role::Paragraph,
        "s" | "tab" | "line-break" => Role::Character(' '),
        "spreadsheet" => Role::Sheet,
        "table" if parent == Some(&Role::Sheet) => Role::Sheet,
        "tracked-changes" | "binary-data" | "note-citation" | "page-number" | "page-count"
        | "sheet-name" => Role::Hidden,
        // Spans, links and fields, unlike the metadata of a comment or a frame.
        _ if element.name().as_ref().starts_with("text:") => Role::Text,
        "span" | "a" => Role::Text,
        _ => Role::Structure,
    }
}

fn attribute(element: &BytesStart<'_>, name: &str) -> Option<String> {
    let mut attributes = element.attributes().map_while(Result::ok);
    let found = attributes.find(|attribute| attribute.key.local_name().as_ref() == name)?;
    Some(unescape(&found.value).ok()?.into_owned())
}
