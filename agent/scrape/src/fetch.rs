//! Fetches a component's metrics page over HTTP, and feeds it to a [`Reader`]. It connects only to the component's own
//! addresses.

use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use flate2::write::MultiGzDecoder;
use groundswell_http::Body;
use groundswell_http::client::{self, Answer};
use groundswell_protocol::measure::Missing;
use hyper::Request;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION, USER_AGENT,
};
use tokio::net::TcpStream;
use tokio::time::Instant;
use url::{Host, Position, Url};

use crate::owner::{self, Process};
use crate::page::Page;
use crate::reader::{PAGE_MAX, Reader, too_large, too_slow};
use crate::{Endpoint, Failure, off_runtime, quote};

const FORMATS: &str = "text/plain;version=0.0.4,application/openmetrics-text;version=1.0.0;q=0.5,*/*;q=0.1";
const REDIRECTS_MAX: usize = 5;
/// Longest response head in bytes, and the most that is read at once.
const BUFFER_MAX: usize = 64 << 10;
/// Bytes handed to a blocking thread at a time.
const BATCH: usize = 128 << 10;
/// How long the request is held back until a worker accepts, and how often that is looked at.
const ACCEPT_WAIT_MAX: Duration = Duration::from_millis(200);
const ACCEPT_POLL: Duration = Duration::from_millis(2);
const GZIP_MAGIC: [u8; 2] = [0x1F, 0x8B];

/// Fetches and parses the page. Also returns the process that answered, if that can be told.
pub(super) async fn page(
    endpoint: &Endpoint,
    pids: &[u32],
    reader: Reader,
    timeout: Duration,
) -> Result<(Page, Option<Process>), Failure> {
    let path = endpoint.path.trim_prefix('/');
    // Without the IPv6 scope, which a URL cannot hold.
    let url = format!("http://{}/{path}", SocketAddr::new(endpoint.address.ip(), endpoint.address.port()));
    let fetch = async {
        let url = Url::parse(&url).map_err(|error| no_endpoint(&format!("it is no URL: {error}")))?;
        let pids = pids.to_vec();
        let processes = off_runtime(move || Arc::from(owner::processes(&pids))).await?;
        let (answer, process) = follow(endpoint, url, &processes, ACCEPT_WAIT_MAX.min(timeout / 8)).await?;
        Ok((read(answer, reader).await?, process))
    };
    let result = tokio::time::timeout(timeout, fetch).await.unwrap_or_else(|_| Err(too_slow(timeout)));
    result.map_err(|failure| Failure::new(failure.missing, format!("{}: {failure}", quote(&url))))
}

fn no_endpoint(cause: &str) -> Failure {
    Failure::new(Missing::NoEndpoint, format!("{cause}; check the port and path of the component's metrics"))
}

/// Requests `url`, and follows redirects while they stay within the component.
async fn follow(
    endpoint: &Endpoint,
    mut url: Url,
    processes: &Arc<[Process]>,
    accept_wait: Duration,
) -> Result<(Answer, Option<Process>), Failure> {
    let mut address = endpoint.address;
    for _ in 0..=REDIRECTS_MAX {
        let (answer, process) = ask(address, &url, processes, accept_wait).await?;
        let status = answer.status();
        let location = answer.header(&LOCATION).unwrap_or_default();
        match status.as_u16() {
            200..300 => return Ok((answer, process)),
            300..=399 if !location.is_empty() => {}
            401 | 403 => {
                let why =
                    format!("it answered {status}; let this machine read the metrics without logging in");
                return Err(Failure::new(Missing::NoEndpoint, why));
            }
            _ => return Err(no_endpoint(&format!("it answered {status}"))),
        }
        let next = url.join(&location).ok().and_then(|next| Some((own_address(endpoint, &next)?, next)));
        (address, url) = next.ok_or_else(|| {
            let why = format!(
                "it redirects to {}, which is not plain HTTP at one of the component's addresses; \
                 serve the metrics there",
                quote(&location)
            );
            Failure::new(Missing::Redirected, why)
        })?;
    }
    let why = format!("it redirects more than {REDIRECTS_MAX} times; name the final path");
    Err(Failure::new(Missing::Redirected, why))
}

/// Where to connect for a URL, if that is the component. Names are not resolved.
fn own_address(endpoint: &Endpoint, url: &Url) -> Option<SocketAddr> {
    if url.scheme() != "http" {
        return None;
    }
    let port = url.port_or_known_default()?;
    let named: Option<IpAddr> = match url.host()? {
        Host::Ipv4(ip) => Some(ip.into()),
        Host::Ipv6(ip) => Some(ip.into()),
        Host::Domain("localhost") => None,
        Host::Domain(_) => return None,
    };

    let own = std::iter::once(&endpoint.address).chain(&endpoint.own).filter(|own| own.port() == port);
    own.copied().find_map(|own| {
        if !own.ip().is_unspecified() {
            return named.map_or(own.ip().is_loopback(), |ip| ip == own.ip()).then_some(own);
        }
        // The component listens on all of this machine's addresses, of which two are known here.
        let loopback: IpAddr =
            if own.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        let ip = named.unwrap_or(loopback);
        (ip == loopback || ip == endpoint.address.ip()).then_some(SocketAddr::new(ip, port))
    })
}

/// Sends one request on a new connection, and finds out which of `processes` accepted it.
async fn ask(
    address: SocketAddr,
    url: &Url,
    processes: &Arc<[Process]>,
    accept_wait: Duration,
) -> Result<(Answer, Option<Process>), Failure> {
    let refused = |error: io::Error| no_endpoint(&format!("no connection: {error}"));
    let stream = TcpStream::connect(address).await.map_err(refused)?;
    let server_end = stream.peer_addr().map_err(refused)?;
    let client_end = stream.local_addr().map_err(refused)?;
    // Before the request, because a server closes its end as soon as it has answered.
    let mut process = find_process(processes, server_end, client_end, accept_wait).await;

    let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
        .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(USER_AGENT, "groundswell-metrics")
        .header(CONNECTION, "close")
        .header(ACCEPT, FORMATS)
        .header(ACCEPT_ENCODING, "identity")
        .body(Body::empty())
        .map_err(|error| no_endpoint(&format!("it is no URL: {error}")))?;
    let answer = client::send(Box::new(stream), request, BUFFER_MAX).await;
    let answer = answer.map_err(|error| no_endpoint(&format!("no HTTP answer: {error}")))?;

    if process.is_none() {
        // Some servers accept only when the request is there.
        process = find_process(processes, server_end, client_end, Duration::ZERO).await;
    }
    Ok((answer, process))
}

/// Finds the process that holds the server's end of a connection. Waits up to `wait` for it to be accepted.
async fn find_process(
    processes: &Arc<[Process]>,
    server: SocketAddr,
    client: SocketAddr,
    wait: Duration,
) -> Option<Process> {
    if processes.len() < 2 {
        return processes.first().copied();
    }
    let began = Instant::now();
    let inode = loop {
        match owner::server_inode(server, client)? {
            owner::NOT_ACCEPTED if began.elapsed() >= wait => return None,
            owner::NOT_ACCEPTED => tokio::time::sleep(ACCEPT_POLL).await,
            inode => break inode,
        }
    };
    let processes = Arc::clone(processes);
    off_runtime(move || owner::holder(&processes, inode)).await.ok()?
}

/// Passes a body on to the reader, and decompresses it if necessary.
enum Decoder {
    Plain(Box<Reader>),
    Gzip(Box<MultiGzDecoder<Reader>>),
}

impl Decoder {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(reader) => reader.write_all(bytes),
            Self::Gzip(decoder) => decoder.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<Reader> {
        match self {
            Self::Plain(reader) => Ok(*reader),
            Self::Gzip(decoder) => decoder.finish(),
        }
    }
}

/// Reads the body in batches, and parses each on a blocking thread.
async fn read(mut answer: Answer, reader: Reader) -> Result<Page, Failure> {
    let at = Instant::now();
    // Other types say little: many applications send metrics as their framework's default, text/html.
    let format = answer.header(&CONTENT_TYPE).unwrap_or_default().to_ascii_lowercase();
    if format.contains("protobuf") {
        let why = "the answer is protobuf; let the exporter send Prometheus or OpenMetrics text";
        return Err(Failure::new(Missing::Malformed, why));
    }
    let length = answer.header(&CONTENT_LENGTH).unwrap_or_default().parse::<u64>();
    if length.is_ok_and(|length| length > PAGE_MAX as u64) {
        return Err(too_large());
    }

    let broke_off =
        |error| Failure::new(Missing::Malformed, format!("the page broke off: {error}; see its log"));
    let undecodable = |error: io::Error| {
        error.downcast::<Failure>().unwrap_or_else(|error| {
            Failure::new(Missing::Malformed, format!("its gzip is damaged: {error}; send it uncompressed"))
        })
    };

    let mut batch = answer.read(BATCH).await.map_err(broke_off)?;
    let mut decoder = if batch.starts_with(&GZIP_MAGIC) {
        Decoder::Gzip(Box::new(MultiGzDecoder::new(reader)))
    } else {
        Decoder::Plain(Box::new(reader))
    };
    let mut received = batch.len();
    // `read` stops early only once it has more than it was asked for, so any other batch is the last.
    while batch.len() > BATCH {
        decoder = off_runtime(move || decoder.write(&batch).map(|()| decoder)).await?.map_err(undecodable)?;
        batch = answer.read(BATCH).await.map_err(broke_off)?;
        received += batch.len();
        if received > PAGE_MAX {
            return Err(too_large());
        }
    }
    off_runtime(move || {
        let reader = decoder.write(&batch).and_then(|()| decoder.finish()).map_err(undecodable)?;
        reader.finish(at, format.contains("openmetrics"))
    })
    .await?
}
