//! Header fields as properties of emails and of their parts (RFC 8621 §4.1.2 and §4.1.3):
//! `header:Name:asAddresses:all`.

mod form;
mod property;
mod value;

pub(crate) use self::{
    form::HeaderForm,
    property::HeaderProperty,
    value::{addresses_value, date_value, field_value, ids_value, raw_text, text_value},
};
