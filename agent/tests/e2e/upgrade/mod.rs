//! What released versions have written goes on working, and so do their agents.

mod mixed;
mod stored;
mod stored_applications;
mod stored_environments;

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use liblzma::read::XzDecoder;

use crate::support::Fleet;

fn unpack(commit: &str, machines: &[&str]) -> Fleet {
    let mut fleet = Fleet::empty(machines.len());
    let path = format!("{}/tests/e2e/upgrade/data/fleet-{commit}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    let packed = File::open(path).expect("the archive");
    tar::Archive::new(XzDecoder::new(packed)).unpack(fleet.path("")).expect("unpacked");
    for name in machines {
        fleet.add(name);
    }
    fleet
}

/// The body of the answer, if it is a good one.
fn get(address: SocketAddr, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    (head.split(' ').nth(1) == Some("200")).then(|| body.trim().to_owned())
}
