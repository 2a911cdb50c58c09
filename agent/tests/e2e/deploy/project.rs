//! A project in the folder `web` of a fleet, and clients of its service that never try twice.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Fleet, Machine, component};

pub(super) const SERVER: &str = "name = 'web'\nrun = ['python3', 'server.py']\nlive.http = '/'\n\
                                 ports.http = { address = 8080, opened_by = 'proxy' }\n";
const QUICK: &str = "ladder = [{ permille = 1000 }]\nwhole_waves = true\ntrial_s = 2\nbake_s = 0\nbeacon_ms = 500\nrevert_spread_s = 0\n";

/// Only `web` is listed, since the machines share their ports.
pub(super) fn begin(machines: usize) -> Fleet {
    begin_with(machines, |_| String::new())
}

/// `more` gives further lines for the top of each agent.toml.
pub(super) fn begin_with(machines: usize, more: impl Fn(&Machine) -> String) -> Fleet {
    let fleet = Fleet::running_with(machines, |machine| {
        let top = format!("log_readers = ['operator']\nallow.root = true\n{}", more(machine));
        format!("{top}{}ports.http = '{}'", component("web"), machine.service())
    });
    fleet.write_all(&[
        ("quick.toml", QUICK),
        ("web/server.py", include_str!("server.py")),
        ("web/component.toml", SERVER),
    ]);
    fleet
}

impl Fleet {
    pub(super) fn get(&self, machine: usize, path: &str) -> Result<String, String> {
        get(self.machine(machine).service(), &mut None, path, false).map_err(|error| error.to_string())
    }

    /// Two for each machine, of which one keeps its connection.
    pub(super) fn clients(&self) -> Clients {
        let clients = Clients(Arc::default());
        for (machine, keeps) in self.machines().iter().flat_map(|machine| [(machine, false), (machine, true)])
        {
            let address = machine.service();
            let seen = Arc::downgrade(&clients.0);
            let mut connection = None;
            std::thread::spawn(move || {
                while let Some(seen) = seen.upgrade() {
                    match get(address, &mut connection, "/work", keeps) {
                        Ok(_) => _ = seen.0.fetch_add(1, Ordering::Relaxed),
                        Err(error) => seen.1.lock().unwrap().push(format!("{address}: {error}")),
                    }
                    drop(seen);
                    std::thread::sleep(Duration::from_millis(30));
                }
            });
        }
        clients
    }
}

/// They ask until it is dropped.
pub(super) struct Clients(Arc<(AtomicU64, Mutex<Vec<String>>)>);

impl Clients {
    pub(super) fn served(&self) -> u64 {
        self.0.0.load(Ordering::Relaxed)
    }

    pub(super) fn take_failures(&self) -> Vec<String> {
        std::mem::take(&mut self.0.1.lock().unwrap())
    }
}

fn get(
    address: SocketAddr,
    kept: &mut Option<BufReader<TcpStream>>,
    path: &str,
    keeps: bool,
) -> io::Result<String> {
    let mut connection = kept.take().map_or_else(|| TcpStream::connect(address).map(BufReader::new), Ok)?;
    connection.get_ref().set_read_timeout(Some(Duration::from_secs(30)))?;
    let wish = if keeps { "keep-alive" } else { "close" };
    connection
        .get_mut()
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: web\r\nConnection: {wish}\r\n\r\n").as_bytes())?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let head = head.to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = String::new();
    (&mut connection).take(length.unwrap_or(0)).read_to_string(&mut body)?;
    *kept = (keeps && !head.contains("connection: close")).then_some(connection);
    if head.starts_with("http/1.1 200") { Ok(body) } else { Err(io::Error::other(head[9..12].to_owned())) }
}
