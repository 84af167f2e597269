//! Decoding of stored values with a fixed layout.

use mailrook_kv::KvError;

/// Description of a damaged key or value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damage(pub &'static str);

impl From<Damage> for KvError {
    fn from(damage: Damage) -> KvError {
        KvError::Damaged(damage.0.to_owned())
    }
}

/// Reader that takes fields from the front of a value.
pub(crate) struct FieldReader<'a>(&'a [u8]);

macro_rules! number {
    ($($name:ident)*) => {
        $(pub(crate) fn $name(&mut self) -> Result<$name, Damage> {
            self.array().map($name::from_le_bytes)
        })*
    };
}

impl<'a> FieldReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> FieldReader<'a> {
        FieldReader(bytes)
    }

    number!(u8 u16 u32 u64 i64);

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Damage> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or(Damage("a value is truncated"))?;
        self.0 = rest;
        Ok(*head)
    }

    pub(crate) fn bytes(&mut self, len: usize) -> Result<&'a [u8], Damage> {
        let (head, rest) = self.0.split_at_checked(len).ok_or(Damage("a value is truncated"))?;
        self.0 = rest;
        Ok(head)
    }

    /// Returns all remaining bytes.
    pub(crate) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    /// Fails if bytes remain.
    pub(crate) fn end(self) -> Result<(), Damage> {
        if self.0.is_empty() { Ok(()) } else { Err(Damage("a value is longer than its layout")) }
    }

    /// Fails unless the value has version 1, the only one so far.
    pub(crate) fn version_1(&mut self) -> Result<(), Damage> {
        self.version_up_to(1).map(drop)
    }

    /// Returns the version of the value. Fails if it is above `last`.
    pub(crate) fn version_up_to(&mut self, last: u8) -> Result<u8, Damage> {
        let version = self.u8()?;
        if (1..=last).contains(&version) {
            Ok(version)
        } else {
            Err(Damage("a value has an unsupported format version"))
        }
    }
}
