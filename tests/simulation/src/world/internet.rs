//! The rest of the internet: a DNS server, and the MX host of one remote domain.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    sync::atomic::Ordering,
    thread,
};

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{
        Name, RData, Record,
        rdata::{A, MX, PTR, TXT},
    },
};

use super::{INTERNET, World};
use crate::mail;

/// Address of the remote correspondent.
pub const CORRESPONDENT: &str = "friend@example.net";

/// Name of the remote machine. The test clients greet with it.
const HOST: &str = "client.example.test.";

/// Starts both servers.
pub fn start(world: &'static World) -> io::Result<()> {
    let dns = UdpSocket::bind((INTERNET, 53))?;
    thread::spawn(move || serve_dns(&dns));
    let listener = TcpListener::bind((INTERNET, 25))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || receive_mail(world, stream));
        }
    });
    Ok(())
}

fn serve_dns(socket: &UdpSocket) -> io::Result<()> {
    let mut buffer = [0; 1500];
    loop {
        let (len, client) = socket.recv_from(&mut buffer)?;
        let query = Message::from_vec(&buffer[..len]).map_err(io::Error::other)?;
        let mut response = Message::response(query.id, query.op_code);
        response.metadata.recursion_available = true;
        for question in &query.queries {
            let name = question.name();
            response.add_query(question.clone());
            match records(&name.to_lowercase().to_ascii()) {
                Some(all) => response.add_answers(
                    (all.into_iter().filter(|data| data.record_type() == question.query_type()))
                        .map(|data| Record::from_rdata(name.clone(), 3_600, data)),
                ),
                None => {
                    response.metadata.response_code = ResponseCode::NXDomain;
                    &mut response
                }
            };
        }
        socket.send_to(&response.to_vec().map_err(io::Error::other)?, client)?;
    }
}

/// Returns the records of a name; `None` if it does not exist.
fn records(name: &str) -> Option<Vec<RData>> {
    let host = Name::from_ascii(HOST).ok()?;
    let spf =
        |network: &str| TXT::try_from(format!("v=spf1 ip4:{network} -all")).ok().map(RData::TXT);
    Some(match name {
        HOST => vec![RData::A(A(INTERNET))],
        "example.net." => vec![RData::MX(MX::new(10, host)), spf(&INTERNET.to_string())?],
        "example.org." => vec![spf("192.0.2.0/24")?],
        "1.100.51.198.in-addr.arpa." => vec![RData::PTR(PTR(host))],
        _ => {
            let number = name.strip_prefix("mail")?.strip_suffix(".example.org.")?;
            vec![RData::A(A(Ipv4Addr::new(192, 0, 2, number.parse().ok()?)))]
        }
    })
}

fn receive_mail(world: &World, mut stream: TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    stream.write_all(b"220 client.example.test\r\n")?;
    while let Some(command) = lines.next().transpose()? {
        let reply = match command.get(..4).unwrap_or_default() {
            "RCPT" if world.is_mx_deferring.load(Ordering::Relaxed) => "451 4.3.0 Try again later",
            "QUIT" => "221 Bye",
            "DATA" => {
                stream.write_all(b"354 Go ahead\r\n")?;
                let mut message = String::new();
                while !message.ends_with("\n.\n") {
                    message += &(lines.next().ok_or(io::ErrorKind::UnexpectedEof)?? + "\n");
                }
                if let Some(id) = mail::identify(&message) {
                    world.ledger().note_arrival_at_mx(id);
                }
                "250 Queued"
            }
            _ => "250 OK",
        };
        stream.write_all(format!("{reply}\r\n").as_bytes())?;
    }
    Ok(())
}
