//! What a program is told about its client, and whose word counts for that. The front and the proxy share it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU8, Ordering};

use groundswell_release::definition::Network;
use hyper::Request;
use hyper::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use tokio::net::{TcpSocket, TcpStream};

pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The front connects to a proxy from these addresses on loopback. No other machine can, and no tunnel or proxy on this
/// one does by accident. Any local user can choose one, so the proxy also asks the kernel whose connection it is.
const FRONT_NETWORK: [u8; 3] = [127, 83, 87];
/// What a trusted proxy may say, and nobody else.
const OF_TRUSTED: [&str; 6] =
    ["x-forwarded-", "cf-connecting-ip", "cf-visitor", "fastly-client-ip", "true-client-ip", "remote-user"];
/// Other ways to tell some framework an address, a scheme or a path. Most proxies pass them on from their own clients,
/// so they count from nobody.
const OF_NOBODY: [&str; 18] = [
    "forwarded",
    "forwarded-for",
    "x-forwarded",
    "x-forwarded-protocol",
    "x-forwarded-scheme",
    "x-forwarded-ssl",
    "front-end-https",
    "x-scheme",
    "x-url-scheme",
    "client-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-real-ip",
    "script-name",
    "x-script-name",
    "path-info",
    "x-original-url",
    "x-rewrite-url",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Http,
    Https,
}

/// The other end of a client's connection.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    address: IpAddr,
    /// The address as a header, made once for all requests.
    text: HeaderValue,
    scheme: Scheme,
}

impl Peer {
    pub(crate) fn new(address: IpAddr, scheme: Scheme) -> Self {
        let address = address.to_canonical();
        Self { address, text: header_of(address), scheme }
    }

    /// Removes what the peer may not claim, and sets `X-Forwarded-For`, `-Proto`, `-Host` and `X-Real-IP`. The first
    /// has one address, so it does not matter from which end a program reads it.
    ///
    /// Call it once, where a request enters the fleet, and after the headers that `Connection` names are gone.
    pub(crate) fn rewrite<B>(&self, request: &mut Request<B>, trusted: &[Network]) {
        let host = match request.uri().authority() {
            Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
            None => request.headers().get(HOST).cloned(),
        };
        let headers = request.headers_mut();
        let is_trusted = is_among(self.address, trusted);
        let refused: Vec<_> =
            headers.keys().filter(|name| !may_pass(name.as_str(), is_trusted)).cloned().collect();
        for name in refused {
            headers.remove(name);
        }

        let client = named_client(headers, trusted).map_or_else(|| self.text.clone(), header_of);
        headers.insert(REAL_IP, client.clone());
        headers.insert(FORWARDED_FOR, client);
        let scheme = match named_scheme(headers).unwrap_or(self.scheme) {
            Scheme::Http => "http",
            Scheme::Https => "https",
        };
        headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
        if let Some(host) = host {
            headers.entry(FORWARDED_HOST).or_insert(host);
        }
    }

    /// Believes whatever the peer says, and adds its address. That is for a definition without `trusted_proxies`.
    pub(crate) fn append(&self, headers: &mut HeaderMap) {
        if !headers.contains_key(FORWARDED_FOR) {
            headers.insert(FORWARDED_FOR, self.text.clone());
            return;
        }
        let addresses = headers.get_all(FORWARDED_FOR).iter().chain([&self.text]).map(HeaderValue::as_bytes);
        let joined = HeaderValue::from_bytes(&addresses.collect::<Vec<_>>().join(&b", "[..]));
        headers.insert(FORWARDED_FOR, joined.unwrap_or_else(|_| self.text.clone()));
    }
}

/// Connects to a service's proxy on this machine, which then takes the headers as they are.
///
/// A program without a proxy needs a plain connection, since it is likely to trust only 127.0.0.1.
pub(crate) async fn connect_as_front(proxy: SocketAddr) -> io::Result<TcpStream> {
    // A bound port stays taken for a minute after its connection, so one address would run out of them.
    static TURN: AtomicU8 = AtomicU8::new(0);
    let target = match proxy.ip().to_canonical() {
        address if address.is_unspecified() => Ipv4Addr::LOCALHOST,
        IpAddr::V4(address) => address,
        // IPv6 has one address on loopback. The proxy of such a port knows the front by its user alone.
        IpAddr::V6(_) => return TcpStream::connect(proxy).await,
    };
    let [first, second, third] = FRONT_NETWORK;
    let source = Ipv4Addr::new(first, second, third, TURN.fetch_add(1, Ordering::Relaxed));
    let socket = TcpSocket::new_v4()?;
    socket.bind((source, 0).into())?;
    socket.connect((target, proxy.port()).into()).await
}

pub(crate) fn is_front(peer: IpAddr) -> bool {
    matches!(peer.to_canonical(), IpAddr::V4(address) if address.octets().starts_with(&FRONT_NETWORK))
}

/// Returns the scheme that `X-Forwarded-Proto` names. After [`Peer::rewrite`], that is the client's.
pub(crate) fn named_scheme(headers: &HeaderMap) -> Option<Scheme> {
    let last = items_from_last(headers, &FORWARDED_PROTO).next()?;
    let is_secure = last.eq_ignore_ascii_case(b"https") || last.eq_ignore_ascii_case(b"wss");
    Some(if is_secure { Scheme::Https } else { Scheme::Http })
}

/// Returns the last address in `X-Forwarded-For` that is no trusted proxy. What stands before it is the client's word.
fn named_client(headers: &HeaderMap, trusted: &[Network]) -> Option<IpAddr> {
    let mut client = None;
    for address in items_from_last(headers, &FORWARDED_FOR).map_while(parse_address) {
        client = Some(address);
        if !is_among(address, trusted) {
            break;
        }
    }
    client
}

fn items_from_last<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let lines = headers.get_all(name).into_iter().rev();
    lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Some balancers add the client's port.
fn parse_address(item: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(item).ok()?;
    let address = text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|whole| whole.ip()));
    Some(address.ok()?.to_canonical())
}

fn may_pass(name: &str, is_trusted: bool) -> bool {
    // CGI, WSGI and PHP read `x_forwarded_for` as `x-forwarded-for`, and a proxy before ours has not looked at it.
    if name.contains(['_', '.']) {
        return may_pass(&name.replace(['_', '.'], "-"), false);
    }
    if OF_NOBODY.contains(&name) {
        return false;
    }
    is_trusted || !OF_TRUSTED.iter().any(|start| name.starts_with(start))
}

pub(crate) fn is_among(address: IpAddr, networks: &[Network]) -> bool {
    networks.iter().any(|network| network.contains(address))
}

fn header_of(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_string()).unwrap_or_else(|_| HeaderValue::from_static("unknown"))
}
