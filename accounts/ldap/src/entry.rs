//! Entries as a server sends them. `ldap3::SearchEntry` is not used: it panics on malformed input,
//! is sensitive to the case of attribute names, and classifies values as binary or text by their
//! content.

use ldap3::asn1::StructureTag;

/// Maximum length of server-supplied text in a message or display name, in characters.
const TEXT_CHARS_MAX: usize = 256;

/// Entry with its attributes in the server's order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub dn: String,
    pub attributes: Vec<Attribute>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attribute {
    /// Attribute name with its options, such as `member;range=0-1499`.
    pub description: String,
    pub values: Vec<Vec<u8>>,
}

impl Entry {
    /// Decodes a SearchResultEntry (RFC 4511 §4.5.2); `None` if it is malformed.
    pub fn decode(tag: StructureTag) -> Option<Entry> {
        let text = |tag: StructureTag| String::from_utf8(tag.expect_primitive()?).ok();
        let attribute = |tag: StructureTag| {
            let mut fields = tag.expect_constructed()?.into_iter();
            let description = text(fields.next()?)?;
            let values = fields.next()?.expect_constructed()?.into_iter();
            let values = values.map(StructureTag::expect_primitive);
            Some(Attribute { description, values: values.collect::<Option<_>>()? })
        };
        let mut fields = tag.expect_constructed()?.into_iter();
        let dn = text(fields.next()?)?;
        let attributes = fields.next()?.expect_constructed()?.into_iter();
        Some(Entry { dn, attributes: attributes.map(attribute).collect::<Option<_>>()? })
    }

    /// Values of an attribute, including all ranges retrieved.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        let named = move |attribute: &&Attribute| attribute.name().eq_ignore_ascii_case(name);
        let attributes = self.attributes.iter().filter(named);
        attributes.flat_map(|attribute| attribute.values.iter().map(Vec::as_slice))
    }

    /// Values of an attribute that are text and not blank, trimmed.
    pub fn texts<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let texts = self.values(name).flat_map(std::str::from_utf8);
        texts.map(str::trim).filter(|text| !text.is_empty())
    }

    /// First value of an attribute, as a number.
    pub fn number(&self, name: &str) -> Option<i64> {
        self.texts(name).next()?.parse().ok()
    }

    /// Approximate size in memory.
    pub fn size_bytes(&self) -> usize {
        let values = self.attributes.iter().flat_map(|attribute| &attribute.values);
        let sizes = values.map(|value| value.len() + size_of::<Vec<u8>>());
        self.dn.len() + sizes.sum::<usize>()
    }
}

impl Attribute {
    /// Attribute description without the range option.
    pub fn name(&self) -> &str {
        self.split_range().map_or(&self.description, |(name, _)| name)
    }

    /// Last index of the range, if Active Directory has more values to retrieve.
    pub fn partial_range_end(&self) -> Option<&str> {
        let (_, range) = self.split_range()?;
        let end = range.split_once('-').map_or(range, |(_, end)| end);
        (end != "*").then_some(end)
    }

    /// True if the attribute description has the `range` option.
    pub fn is_range(&self) -> bool {
        self.split_range().is_some()
    }

    fn split_range(&self) -> Option<(&str, &str)> {
        let (name, option) = self.description.rsplit_once(';')?;
        let (key, range) = option.split_once('=')?;
        key.eq_ignore_ascii_case("range").then_some((name, range))
    }
}

/// Truncates server-supplied text, and replaces control characters with spaces.
pub(crate) fn printable(text: &str) -> String {
    let chars = text.chars().take(TEXT_CHARS_MAX);
    let text: String = chars.map(|c| if c.is_control() { ' ' } else { c }).collect();
    text.trim().to_owned()
}
