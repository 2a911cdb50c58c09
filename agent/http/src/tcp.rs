//! Connects to a host by name. Its addresses race (RFC 8305), so a dead route, as IPv6 often has, costs only a moment.

use std::io;
use std::time::Duration;

use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::net::TcpStream;
use tower_service::Service as _;

/// How long an address is tried alone. RFC 8305 recommends this value.
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to a name, or to an IP address without brackets. The caller limits the time.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let authority = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let uri: Uri = format!("http://{authority}").parse().map_err(io::Error::other)?;
    let connected = racing(HttpConnector::new()).call(uri).await;
    Ok(connected.map_err(|error| cause_of(&error))?.into_inner())
}

fn racing<Resolver>(mut connector: HttpConnector<Resolver>) -> HttpConnector<Resolver> {
    connector.set_connection_attempt_delay(Some(HEAD_START));
    connector
}

/// The connector's own message names only the step that has failed.
fn cause_of(error: &(dyn std::error::Error + 'static)) -> io::Error {
    io::Error::other(error.source().unwrap_or(error).to_string())
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};
    use std::net::SocketAddr;
    use std::task::{Context, Poll};

    use hyper_util::client::legacy::connect::dns::Name;
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::timeout;
    use tower_service::Service;

    use super::{Duration, HEAD_START, HttpConnector, TcpStream, Uri, io, racing};

    #[derive(Clone)]
    struct Addresses(Vec<SocketAddr>);

    impl Service<Name> for Addresses {
        type Response = std::vec::IntoIter<SocketAddr>;
        type Error = io::Error;
        type Future = Ready<io::Result<Self::Response>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Name) -> Self::Future {
            ready(Ok(self.0.clone().into_iter()))
        }
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next() {
        // A listener whose queue is full drops packets, as a dead route does.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = socket.listen(0).unwrap();
        while timeout(HEAD_START, TcpStream::connect(silent.local_addr().unwrap())).await.is_ok() {}
        let living = TcpListener::bind("127.0.0.1:0").await.unwrap();

        let addresses = Addresses(vec![silent.local_addr().unwrap(), living.local_addr().unwrap()]);
        let connecting =
            racing(HttpConnector::new_with_resolver(addresses)).call(Uri::from_static("http://shop.test"));
        let stream = timeout(Duration::from_secs(30), connecting).await.unwrap().unwrap().into_inner();
        assert_eq!(stream.peer_addr().unwrap(), living.local_addr().unwrap());
    }
}
