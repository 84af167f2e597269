//! Dynamic updates of TXT records (RFC 2136).

use std::{io, net::SocketAddr, time::Duration};

use hickory_proto::{
    op::{Message, ResponseCode, update_message},
    rr::{
        RData, Record, RecordSet,
        rdata::{TXT, tsig::TsigError},
    },
};
use mailrook_types::Timestamp;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, lookup_host},
    time::timeout,
};

use crate::{
    DnsName, TsigKey,
    resolve::{ZoneLookup, to_hickory_name},
};

/// Timeout of an update at one address. The server may sign the zone before it responds.
const TIMEOUT: Duration = Duration::from_secs(20);

/// TTL of added records, in seconds.
const TTL: u32 = 60;

/// Change of one TXT record. Other records at the name stay, and repeating it has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxtChange {
    /// Adds the record (RFC 2136 §2.5.1).
    Add,
    /// Deletes the record (RFC 2136 §2.5.4).
    Delete,
}

/// Sends a signed update over TCP to `server`, a host with a port.
pub async fn update_txt(
    server: &str,
    key: &TsigKey,
    lookup: &ZoneLookup,
    change: TxtChange,
    name: &DnsName,
    text: &str,
) -> Result<(), String> {
    let addresses: Vec<SocketAddr> =
        (lookup_host(server.to_owned()).await).map_err(|error| error.to_string())?.collect();
    let zone = lookup.preferring(&addresses).zone_of(name).await;
    let zone = zone.map_err(|error| format!("cannot find the zone: {error}"))?;
    let (Some(owner), Some(apex)) = (to_hickory_name(name), to_hickory_name(&zone)) else {
        return Err("invalid name".to_owned());
    };
    let data = RData::TXT(TXT::try_from(text.to_owned()).map_err(|error| error.to_string())?);
    let records = RecordSet::from(Record::from_rdata(owner, TTL, data));
    let mut message = match change {
        TxtChange::Add => update_message::append(records, apex, false, false),
        TxtChange::Delete => update_message::delete_by_rdata(records, apex, false),
    };
    let verifier = message.finalize(&key.0, Timestamp::now().since_epoch().as_secs());
    let verifier = verifier.map_err(|error| error.to_string())?;
    let request = message.to_vec().map_err(|error| error.to_string())?;
    let bytes = exchange_with_any(&addresses, &request).await?;
    let response = Message::from_vec(&bytes).map_err(|error| error.to_string())?;
    if response.response_code != ResponseCode::NoError {
        return Err(refusal(&response, &zone));
    }
    match verifier.map(|mut verifier| verifier.verify(&bytes)) {
        Some(Err(error)) => Err(format!("the response has no valid signature: {error}")),
        _ => Ok(()),
    }
}

async fn exchange_with_any(addresses: &[SocketAddr], request: &[u8]) -> Result<Vec<u8>, String> {
    let mut failure = "the host has no address".to_owned();
    for address in addresses {
        failure = match timeout(TIMEOUT, exchange(*address, request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response over TCP".to_owned(),
        };
    }
    Err(failure)
}

/// Bypasses hickory's client, which would discard the unsigned response to a wrong key
/// (RFC 8945 §5.3.2).
async fn exchange(address: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    let framed = [length.to_be_bytes().as_slice(), request].concat();
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&framed).await?;
    let length = stream.read_u16().await?;
    let mut response = vec![0_u8; usize::from(length)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

fn refusal(response: &Message, zone: &DnsName) -> String {
    let error = response.signature().and_then(|it| it.data.error.as_ref());
    match error {
        Some(TsigError::BadSig) => {
            "the server has a different secret for this key (BADSIG)".to_owned()
        }
        Some(TsigError::BadKey) => {
            "the server does not know this key, or does not allow it this update (BADKEY)"
                .to_owned()
        }
        Some(TsigError::BadTime) => {
            "the clocks differ by more than five minutes (BADTIME)".to_owned()
        }
        _ => format!(
            "{}; the server must be the primary of {zone}, and allow the key to update this record",
            response.response_code
        ),
    }
}
