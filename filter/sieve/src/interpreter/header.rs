//! One recipient's view of the header, which scripts can edit (RFC 5293).

use std::sync::Arc;

use crate::Message;
use crate::budget::{Budget, Fallible};
use crate::field::Field;
use crate::limits::ADDED_FIELDS_MAX;

pub(super) struct Header<'r> {
    message: &'r Message<'r>,
    entries: Vec<Entry<'r>>,
    added: usize,
    is_edited: bool,
    /// Result of [`Self::edited`] since the last edit.
    rendered: Option<Arc<[u8]>>,
}

enum Entry<'r> {
    Original(&'r Field<'r>),
    Added(Box<Field<'r>>),
}

impl<'r> Header<'r> {
    pub fn new(prefix: &'r [Field<'r>], message: &'r Message<'r>) -> Self {
        Self {
            message,
            entries: prefix.iter().chain(&message.fields).map(Entry::Original).collect(),
            added: 0,
            is_edited: false,
            rendered: None,
        }
    }

    pub fn fields(&self) -> impl ExactSizeIterator<Item = &Field<'r>> {
        self.entries.iter().map(|entry| match entry {
            Entry::Original(field) => *field,
            Entry::Added(field) => field,
        })
    }

    /// Returns the fields with a name, each with its position.
    pub fn find<'a>(
        &'a self,
        name: &[u8],
        budget: &Budget,
    ) -> Fallible<impl Iterator<Item = (usize, &'a Field<'r>)>> {
        budget.charge(lookup_steps(self.entries.len(), name))?;
        Ok(self.fields().enumerate().filter(move |(_, field)| field.has_name(name)))
    }

    /// Returns the size of the message with this header.
    pub fn message_size(&self, budget: &Budget) -> Fallible<u64> {
        budget.charge(lookup_steps(self.entries.len(), b""))?;
        let fields: usize = self.fields().map(|field| field.raw().len()).sum();
        let body = self.message.size().saturating_sub(self.message.header().len() as u64);
        Ok(body.saturating_add((fields + self.message.header_tail().len()) as u64))
    }

    pub fn add(&mut self, field: Field<'r>, last: bool) -> Fallible<()> {
        if self.added == ADDED_FIELDS_MAX {
            return Err(format!("more than {ADDED_FIELDS_MAX} header fields are added"));
        }
        self.added += 1;
        // A first line that starts with white space would continue the added field.
        let is_continuation = |field: &Field<'_>| matches!(field.raw(), [b' ' | b'\t', ..]);
        let first = usize::from(self.fields().next().is_some_and(is_continuation));
        let position = if last { self.entries.len() } else { first };
        self.entries.insert(position, Entry::Added(Box::new(field)));
        (self.is_edited, self.rendered) = (true, None);
        Ok(())
    }

    /// Deletes the fields at some positions, which are in ascending order.
    pub fn delete(&mut self, positions: &[usize]) {
        if positions.is_empty() {
            return;
        }
        let mut position = 0;
        self.entries.retain(|_| {
            position += 1;
            positions.binary_search(&(position - 1)).is_err()
        });
        (self.is_edited, self.rendered) = (true, None);
    }

    /// Returns the value for [`Action::header`](crate::Action::header).
    pub fn edited(&mut self, budget: &Budget) -> Fallible<Option<Arc<[u8]>>> {
        if self.is_edited && self.rendered.is_none() {
            budget.charge_parsing(self.message.header().len())?;
            let mut header = Vec::new();
            for field in self.fields() {
                header.extend_from_slice(field.raw());
                if !header.ends_with(b"\n") {
                    header.extend(b"\r\n");
                }
            }
            header.extend_from_slice(self.message.header_tail());
            if !self.message.has_body() {
                header.extend(b"\r\n");
            }
            self.rendered = Some(header.into());
        }
        Ok(self.rendered.clone())
    }
}

/// Returns the step cost of looking up a name among the given fields.
pub(super) fn lookup_steps(fields: usize, name: &[u8]) -> usize {
    fields.saturating_mul(4 + name.len() / 2)
}
