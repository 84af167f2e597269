//! Mail routing (RFC 5321 §5): by the operator's routes, or by the DNS.

mod destination;
mod table;

pub use destination::{
    ADDRESSES_MAX, HOSTS_MAX, HostAddresses, MailDestination, MailHost, MailRouteError,
    MailRouteSettings, find_destination,
};
pub use table::{MailRoute, MailRouteTable, MailRouteTarget, MailRouteTls};
