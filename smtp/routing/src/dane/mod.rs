//! DANE for SMTP (RFC 7672): TLSA records specify the certificate that an MX host must present.

mod status;

pub use status::{DaneStatus, RECORDS_MAX, look_up_dane_status};
