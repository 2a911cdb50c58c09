//! A minimal BitTorrent tracker for one swarm. Every announce is answered with all other peers.
//!
//! Implements just enough of BEP 3 and BEP 23 for the benchmarked clients. Agents do not use it.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::time::Duration;

pub(super) const PORT: u16 = 6969;
/// Read limit for the request line and headers.
const LINE_BYTES_MAX: u64 = 4096;
/// Re-announce interval, in seconds.
const INTERVAL: u32 = 2;

/// Answers announces until the process is killed.
pub(super) fn serve(address: Ipv4Addr) -> io::Result<()> {
    let listener = TcpListener::bind((address, PORT))?;
    println!("ready");
    let mut peers = BTreeSet::new();
    for stream in listener.incoming() {
        // One failed client must not stop the tracker.
        let _ = stream.and_then(|stream| answer(stream, &mut peers));
    }
    Ok(())
}

/// Reads one announce, adds its sender to `peers`, and sends it the others.
fn answer(mut stream: TcpStream, peers: &mut BTreeSet<SocketAddrV4>) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    let SocketAddr::V4(from) = stream.peer_addr()? else { return Err(io::ErrorKind::Unsupported.into()) };
    let mut line = String::new();
    let mut reader = BufReader::new(io::Read::take(stream.try_clone()?, LINE_BYTES_MAX));
    reader.read_line(&mut line)?;
    let mut header = String::new();
    while reader.read_line(&mut header)? > "\r\n".len() {
        header.clear();
    }

    let port = port_of(&line).ok_or(io::ErrorKind::InvalidInput)?;
    let client = SocketAddrV4::new(*from.ip(), port);
    if peers.insert(client) {
        println!("announced {client}");
    }
    let body = reply(peers.iter().filter(|peer| **peer != client));
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), &body].concat())
}

fn port_of(line: &str) -> Option<u16> {
    let (_, query) = line.split_whitespace().nth(1)?.split_once('?')?;
    query.split('&').find_map(|pair| pair.strip_prefix("port="))?.parse().ok()
}

/// Bencodes the peers in the compact form.
fn reply<'a>(peers: impl Iterator<Item = &'a SocketAddrV4>) -> Vec<u8> {
    let compact: Vec<u8> =
        peers.flat_map(|peer| [&peer.ip().octets()[..], &peer.port().to_be_bytes()].concat()).collect();
    let head = format!("d8:intervali{INTERVAL}e12:min intervali{INTERVAL}e5:peers{}:", compact.len());
    [head.as_bytes(), &compact, b"e"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_encodes_each_peer_in_six_bytes() {
        assert_eq!(port_of("GET /announce?info_hash=%01&port=6881&left=0 HTTP/1.1"), Some(6881));
        assert_eq!(port_of("GET / HTTP/1.1"), None);
        let peer = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 1), 258);
        let expected = b"d8:intervali2e12:min intervali2e5:peers6:\x0a\0\0\x01\x01\x02e";
        assert_eq!(reply([peer].iter()), expected);
    }
}
