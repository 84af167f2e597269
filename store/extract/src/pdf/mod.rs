//! PDF. Section numbers in these modules refer to ISO 32000-1.
//!
//! hayro parses, repairs and decrypts the file. `content` finds the glyphs of a page, `font` their
//! text, `line` the spaces and the reading order, and `flow` the words that span lines.

mod content;
mod encoding;
mod flow;
mod font;
mod line;

use std::io::Read;

use flate2::bufread::ZlibDecoder;
use hayro_syntax::{
    Filter, LoadPdfError, Pdf,
    object::{self, Array, Dict, Object, Stream},
};

use crate::output::{ReadError, ReadResult, TextOutput};

/// Size at which a compressed stream, or the content of a page, is cut off.
const STREAM_BYTES_MAX: usize = 8_000_000;

pub(crate) fn read(document: Vec<u8>, output: &mut TextOutput<'_>) -> ReadResult {
    let pdf = Pdf::new(document).map_err(|error| match error {
        LoadPdfError::Decryption(_) => ReadError::Encrypted,
        LoadPdfError::Invalid => ReadError::Damaged,
    })?;
    let mut interpreter = content::Interpreter::default();
    for page in pdf.pages().iter() {
        interpreter.read_page(&page_content(page.raw()), page.resources(), output)?;
        for annotation in array_items(page.raw(), "Annots").filter_map(Object::into_dict) {
            // A comment, or the value of a form field.
            let field = annotation.get::<Dict<'_>>("Parent").unwrap_or_default();
            let value = text_string(&annotation, "V").or_else(|| text_string(&field, "V"));
            for text in [text_string(&annotation, "Contents"), value].iter().flatten() {
                output.line(text)?;
            }
        }
    }
    Ok(())
}

/// hayro's own method would keep the content of all pages in memory.
fn page_content(page: &Dict<'_>) -> Vec<u8> {
    let mut content = stream_data(page, "Contents").unwrap_or_default();
    for stream in array_items(page, "Contents").filter_map(Object::into_stream) {
        if content.len() < STREAM_BYTES_MAX {
            content.push(b'\n');
            content.extend(decode(&stream));
        }
    }
    content
}

/// Skips references to deleted objects (§7.3.10), at which hayro's iterator would end.
fn array_items<'a>(dictionary: &Dict<'a>, key: &str) -> impl Iterator<Item = Object<'a>> + use<'a> {
    let array = dictionary.get::<Array<'a>>(key).unwrap_or_default();
    let (count, mut items) = (array.raw_iter().count(), array.flex_iter());
    (0..count).filter_map(move |_| items.next::<Object<'a>>())
}

fn stream_data(dictionary: &Dict<'_>, key: &str) -> Option<Vec<u8>> {
    dictionary.get(key).as_ref().map(decode)
}

/// hayro's filters have no bound. With one for the usual filter, a huge page does not cost the others.
fn decode(stream: &Stream<'_>) -> Vec<u8> {
    let mut data = Vec::new();
    if stream.filters()[..] == [Filter::FlateDecode] && !stream.dict().contains_key("DecodeParms") {
        let compressed = stream.raw_data();
        let mut decoder = ZlibDecoder::new(&compressed[..]).take(STREAM_BYTES_MAX as u64);
        if decoder.read_to_end(&mut data).is_ok() {
            return data;
        }
    }
    stream.decoded_data().map_or(data, Into::into)
}

/// Reads a text string (§7.9.2.2).
fn text_string(dictionary: &Dict<'_>, key: &str) -> Option<String> {
    Some(encoding::decode_text_string(&dictionary.get::<object::String<'_>>(key)?))
}
