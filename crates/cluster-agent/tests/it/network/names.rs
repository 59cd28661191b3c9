//! A name server that knows one name.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use crate::agent::rest;

/// Answers DNS queries at this address for as long as the test runs: `name` resolves to `there`, and no other name
/// exists. It is also its own service, at port 7946. For `broken.NAME`, the server fails.
pub(super) fn serve(at: Ipv4Addr, name: &'static str, there: Ipv4Addr) {
    serve_after(Duration::ZERO, at, name, there);
}

/// The same for a server that is further away.
pub(super) fn serve_after(delay: Duration, at: Ipv4Addr, name: &'static str, there: Ipv4Addr) {
    let socket = UdpSocket::bind((at, 53)).expect("the port for names, in a network of the test's own");
    std::thread::spawn(move || {
        let mut packet = [0; 1_500];
        while let Ok((len, from)) = socket.recv_from(&mut packet) {
            if let Some(answer) = answer(&packet[..len], name, there) {
                rest(delay);
                // A client that receives no answer asks again.
                let _ = socket.send_to(&answer, from);
            }
        }
    });
}

/// RFC 1035, 4.1: a header, the question, and an address if the name is known.
fn answer(query: &[u8], known: &str, there: Ipv4Addr) -> Option<Vec<u8>> {
    const ADDRESS: [u8; 4] = [0, 1, 0, 1];
    const SERVICE: [u8; 4] = [0, 33, 0, 1];
    let (header, mut rest) = query.split_first_chunk::<12>()?;
    let mut labels = Vec::new();
    while let (len @ 1.., after) = rest.split_first()? {
        let (label, after) = after.split_at_checked(usize::from(*len))?;
        labels.push(String::from_utf8_lossy(label).to_lowercase());
        rest = after;
    }
    let kind = rest.get(1..5)?;
    let is_known = labels.join(".") == known;
    let found = is_known && (kind == ADDRESS || kind == SERVICE);
    let is_broken = labels.join(".") == format!("broken.{known}");
    let code = if is_known {
        0
    } else if is_broken {
        2
    } else {
        3
    };
    let mut answer = [&header[..2], &[0x81, 0x80 | code, 0, 1, 0, u8::from(found), 0, 0, 0, 0]].concat();
    answer.extend(&query[12..query.len() - rest.len() + 5]);
    if found {
        let target = &query[12..=query.len() - rest.len()];
        let service = [&[0; 4][..], &7946_u16.to_be_bytes(), target].concat();
        let data = if kind == ADDRESS { there.octets().to_vec() } else { service };
        answer.extend([&[0xc0, 12], kind, &[0, 0, 0, 0, 0, data.len() as u8], &data].concat());
    }
    Some(answer)
}
