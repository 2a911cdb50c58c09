//! Ports on loopback that nothing takes before their test binds them.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};

/// Proxies take ports from 20000 on, and the kernel gives out those from 32768 on.
const FIRST: u32 = 10_000;
const COUNT: u32 = 10_000;
/// Keeps the ports of two test programs apart, even if their process ids follow each other.
const STRIDE: u32 = 3_001;

static GIVEN: AtomicU32 = AtomicU32::new(0);

/// Nothing listens there, and no other test of this program gets it.
pub(crate) fn free_address() -> SocketAddr {
    let start = std::process::id() % COUNT * STRIDE;
    for _ in 0..COUNT {
        let number = FIRST + (start + GIVEN.fetch_add(1, Ordering::Relaxed)) % COUNT;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, u16::try_from(number).expect("a port")));
        if is_free(address) {
            return address;
        }
    }
    panic!("no port is free");
}

/// Binding to find out would not do: a process that another test forks at that moment holds the port until its exec.
fn is_free(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_err()
}
