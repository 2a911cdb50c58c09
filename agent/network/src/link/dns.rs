//! A transport wrapper that resolves DNS names through the system resolver on every dial.
//!
//! libp2p's DNS transport reads the system configuration only once. An agent started before the network would never
//! resolve anything, and `/etc/hosts` would be ignored.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, select_ok};
use libp2p::Multiaddr;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::core::{Transport, multiaddr::Protocol};
use parking_lot::Mutex;

const IPS_PER_NAME_MAX: usize = 8;
/// Delay between starting parallel dials to a name's addresses.
const DIAL_STAGGER: Duration = Duration::from_millis(250);

pub(super) struct DnsTransport<O> {
    inner: Arc<Mutex<Boxed<O>>>,
}

impl<O> DnsTransport<O> {
    pub(super) fn new(inner: Boxed<O>) -> Self {
        Self { inner: Arc::new(Mutex::new(inner)) }
    }
}

impl<O: Send + 'static> Transport for DnsTransport<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<O>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.lock().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.lock().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let Some((name, wanted)) = name_of(&address) else {
            return self.inner.lock().dial(address, options);
        };
        let inner = Arc::clone(&self.inner);
        Ok(async move {
            let tries = resolve(&name, wanted).await?.into_iter().zip(0u32..).map(|(ip, number)| {
                let inner = Arc::clone(&inner);
                let resolved = address.replace(0, |_| Some(ip.into()));
                async move {
                    tokio::time::sleep(DIAL_STAGGER * number).await;
                    let resolved = resolved.ok_or(io::ErrorKind::InvalidInput)?;
                    let dialled = inner.lock().dial(resolved, options);
                    dialled.map_err(into_io_error)?.await
                }
                .boxed()
            });
            select_ok(tries).await.map(|(connected, _)| connected)
        }
        .boxed())
    }

    fn poll(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.inner.lock()).poll(context)
    }
}

fn into_io_error(error: TransportError<io::Error>) -> io::Error {
    match error {
        TransportError::Other(error) => error,
        TransportError::MultiaddrNotSupported(_) => io::ErrorKind::Unsupported.into(),
    }
}

/// Selects IPv4, IPv6 or both.
type IpFilter = fn(&IpAddr) -> bool;

/// The DNS name that an address starts with, and its IP version filter.
fn name_of(address: &Multiaddr) -> Option<(String, IpFilter)> {
    match address.iter().next()? {
        Protocol::Dns(name) => Some((name.into_owned(), |_| true)),
        Protocol::Dns4(name) => Some((name.into_owned(), IpAddr::is_ipv4)),
        Protocol::Dns6(name) => Some((name.into_owned(), IpAddr::is_ipv6)),
        _ => None,
    }
}

/// Resolves a name to at least one address of the wanted IP version.
async fn resolve(name: &str, wanted: IpFilter) -> io::Result<Vec<IpAddr>> {
    let unknown = |why: String| io::Error::new(io::ErrorKind::NotFound, format!("the name {name} {why}"));
    let found = tokio::net::lookup_host((name, 0)).await;
    let found = found.map_err(|error| unknown(format!("cannot be resolved: {error}")))?;
    let mut ips = Vec::new();
    for ip in found.map(|address| address.ip()).filter(wanted).take(IPS_PER_NAME_MAX) {
        if !ips.contains(&ip) {
            ips.push(ip);
        }
    }
    if ips.is_empty() {
        Err(unknown("has no address of the requested IP version".to_owned()))
    } else {
        Ok(ips)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn name_resolves_only_to_the_requested_ip_version() {
        let address = "/dns4/localhost/tcp/1".parse().unwrap();
        let (name, wanted) = name_of(&address).unwrap();
        assert_eq!(resolve(&name, wanted).await.unwrap(), [IpAddr::from([127, 0, 0, 1])]);
        assert!(name_of(&"/ip4/127.0.0.1/tcp/1".parse().unwrap()).is_none());
        let error = resolve("localhost", |_| false).await.unwrap_err().to_string();
        assert!(error.contains("localhost has no address"), "{error}");
    }
}
