//! Fronts before small servers, over loopback.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use groundswell_http::connection::Connection;
use groundswell_http::server::{self, Handler};
use groundswell_http::{Body, Stream};
use groundswell_protocol::identity::KeyPair;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Request, Response, StatusCode};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use super::limits::{HEAD_TIMEOUT, LIMITS};
use super::shared::Front;
use super::table::{Certificate, FINISH_WITHIN, LINGER_MAX, Name, Peer, PeerKey, Report, Service, Table};
use crate::forwarded::Scheme;
use crate::upstream::BUFFER_MAX;

const PATIENCE: Duration = Duration::from_secs(30);
const NAME: &str = "shop.test";
const CAPACITY: usize = 32;
const GET: &str = "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n";

/// A front of `shop.test`, whose service `shop` is offered to the machine with the number 1.
struct Machine {
    front: Arc<Front>,
    table: Table,
    file: NamedTempFile,
    http: std::net::TcpListener,
    https: std::net::TcpListener,
    /// The one certificate that its clients take.
    trusted: String,
}

fn key_of(seed: [u8; 32]) -> PeerKey {
    KeyPair::from_seed(&seed).public().0
}

fn new_certificate() -> Certificate {
    let made = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
    Certificate { chain: made.cert.pem(), key: made.signing_key.serialize_pem() }
}

fn start(file: &NamedTempFile, http: &std::net::TcpListener, https: &std::net::TcpListener) -> Arc<Front> {
    let sockets =
        vec![(http.try_clone().unwrap(), Scheme::Http), (https.try_clone().unwrap(), Scheme::Https)];
    super::start(file.path(), sockets, CAPACITY).unwrap()
}

impl Machine {
    fn new(number: u8, local: Option<SocketAddr>, others: &[&Self]) -> Self {
        Self::at("127.0.0.1:0", number, local, others)
    }

    fn at(address: &str, number: u8, local: Option<SocketAddr>, others: &[&Self]) -> Self {
        let certificate = new_certificate();
        let trusted = certificate.chain.clone();
        let name = Name {
            certificate: Some(certificate),
            thumbprint: Some("print".to_owned()),
            has_load_balancer: false,
            paths: BTreeMap::from([(String::new(), "shop".to_owned())]),
        };
        let remote = others.iter().copied().map(Self::peer).collect();
        let service = Service {
            host: NAME.to_owned(),
            local,
            remote,
            callers: vec![key_of([1; 32])],
            ..Service::default()
        };
        let table = Table {
            serial: 0,
            is_draining: false,
            seed: Some([number; 32]),
            names: BTreeMap::from([(NAME.to_owned(), name)]),
            services: BTreeMap::from([("shop".to_owned(), service)]),
        };
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, serde_json::to_vec(&table).unwrap()).unwrap();
        let http = std::net::TcpListener::bind(address).unwrap();
        let https = std::net::TcpListener::bind(address).unwrap();
        Self { front: start(&file, &http, &https), table, file, http, https, trusted }
    }

    fn peer(&self) -> Peer {
        Peer { key: key_of(self.table.seed.unwrap()), addresses: vec![self.https.local_addr().unwrap()] }
    }

    fn name(&mut self) -> &mut Name {
        self.table.names.get_mut(NAME).unwrap()
    }

    fn service(&mut self) -> &mut Service {
        self.table.services.get_mut("shop").unwrap()
    }

    fn add_api(&mut self, address: SocketAddr) {
        self.name().paths.insert("/api".to_owned(), "api".to_owned());
        self.table.services.insert("api".to_owned(), Service { local: Some(address), ..Service::default() });
        self.publish();
    }

    fn trust_loopback(&mut self) {
        self.service().trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
        self.publish();
    }

    fn publish(&mut self) -> Report {
        self.table.serial += 1;
        std::fs::write(&self.file, serde_json::to_vec(&self.table).unwrap()).unwrap();
        let report = self.front.refresh();
        assert_eq!(report.serial, self.table.serial);
        report
    }

    async fn secure(&self, name: &'static str, protocol: &str) -> io::Result<Box<dyn Stream>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.trusted.as_bytes()).unwrap()).unwrap();
        let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let stream = TcpStream::connect(self.https.local_addr()?).await?;
        stream.set_nodelay(true)?;
        let connector = TlsConnector::from(Arc::new(config));
        let stream = connector.connect(ServerName::try_from(name).unwrap(), stream).await?;
        Ok(Box::new(stream))
    }

    async fn http2(&self) -> Connection {
        Connection::http2(self.secure(NAME, "h2").await.unwrap(), BUFFER_MAX).await.unwrap()
    }

    /// Begins a connection of HTTP/1 in TLS with `text`.
    async fn open(&self, text: &str) -> Box<dyn Stream> {
        let mut stream = self.secure(NAME, "http/1.1").await.unwrap();
        say(&mut stream, text).await;
        stream
    }

    async fn ask(&self, request: Request<Body>) -> Response<String> {
        let (head, body) = send(&mut self.http2().await, request).await.into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        Response::from_parts(head, String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns the whole answer to a `GET` without TLS.
    async fn ask_plainly(&self, path: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(self.http.local_addr().unwrap()).await.unwrap();
        say(&mut stream, &format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n")).await;
        rest_of(&mut stream).await
    }
}

/// Returns a front without an instance, and the one through which it reaches `server`.
fn chain(server: SocketAddr) -> [Machine; 2] {
    let far = Machine::new(2, Some(server), &[]);
    [Machine::new(1, None, &[&far]), far]
}

fn get(path: &str) -> Request<Body> {
    Request::get(format!("https://{NAME}{path}")).body(Body::empty()).unwrap()
}

fn post(length: usize) -> Request<Body> {
    Request::post(format!("https://{NAME}/")).body(Body::from(vec![b'x'; length])).unwrap()
}

fn with(mut request: Request<Body>, name: &'static str, value: &'static str) -> Request<Body> {
    request.headers_mut().insert(name, HeaderValue::from_static(value));
    request
}

async fn send(connection: &mut Connection, request: Request<Body>) -> Response<Incoming> {
    let outcome = timeout(PATIENCE, connection.send(request)).await.expect("an answer");
    outcome.map_err(|failure| failure.error).unwrap()
}

async fn say(stream: &mut impl Stream, text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

async fn until(stream: &mut impl Stream, end: &str) -> String {
    let mut read = Vec::new();
    while !read.ends_with(end.as_bytes()) {
        read.push(timeout(PATIENCE, stream.read_u8()).await.expect("it goes on").expect("it is open"));
    }
    String::from_utf8_lossy(&read).to_lowercase()
}

/// Reads until the stream is closed, in whatever way.
async fn rest_of(stream: &mut impl Stream) -> String {
    let mut read = Vec::new();
    let _ = timeout(PATIENCE, stream.read_to_end(&mut read)).await.expect("it is closed");
    String::from_utf8_lossy_owned(read)
}

async fn wait_for(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, waiting).await.expect("it comes about");
}

/// Lets time pass for the front's timers.
async fn skip(time: Duration) {
    tokio::time::pause();
    sleep(time).await;
    tokio::time::resume();
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns a socket that refuses connections, and keeps others from its port.
fn closed_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

/// Returns the next connection to a server, after its first head.
async fn arrival(server: &TcpListener) -> TcpStream {
    let (mut stream, _) = timeout(PATIENCE, server.accept()).await.expect("a connection").unwrap();
    until(&mut stream, "\r\n\r\n").await;
    stream
}

/// Starts a server that answers with its label, the URL and the body's length, and returns the `X-` headers. Of the
/// files under `/assets/` it has those with its label.
async fn echo(label: &'static str) -> SocketAddr {
    let handler = Handler::new(move |request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        let length = body.collect().await.unwrap().to_bytes().len();
        let mut response = Response::builder().header("content-type", "text/plain");
        for (name, value) in &head.headers {
            if name.as_str().starts_with("x-") {
                response = response.header(name, value);
            }
        }
        if head.uri.path().starts_with("/assets/") && !head.uri.path().contains(label) {
            response = response.status(StatusCode::NOT_FOUND);
        }
        response.body(Body::from(format!("{label} {} {length}", head.uri))).unwrap()
    });
    let (listener, address) = listen().await;
    tokio::spawn(server::serve(listener, LIMITS, handler, CancellationToken::new()));
    address
}

#[tokio::test]
async fn a_request_goes_to_the_longest_path_of_its_name() {
    let mut machine = Machine::new(1, Some(echo("shop").await), &[]);
    machine.add_api(echo("api").await);
    for (path, expected) in [("/apis", "shop /apis 0"), ("/api/a?b", "api /a?b 0"), ("/api?b", "api /?b 0")] {
        assert_eq!(machine.ask(get(path)).await.body(), expected);
    }
    let page = machine.ask(with(get("/api?b"), "accept", "text/html")).await;
    assert_eq!(page.headers()["location"], "/api/?b");

    for (host, status) in
        [("Shop.Test.:443", " 200 "), ("other.test", " 421 "), ("shop.test:1@other.test", " 400 ")]
    {
        let mut client = machine.open(&GET.replace(NAME, host)).await;
        assert!(until(&mut client, "\r\n").await.contains(status), "{host}");
    }
}

#[tokio::test]
async fn only_a_named_proxy_is_believed() {
    let mut machine = Machine::new(1, Some(echo("shop").await), &[]);
    machine.add_api(echo("api").await);
    let forged = with(with(get("/api/"), "x-forwarded-for", "192.0.2.1"), "x-forwarded-prefix", "/other");
    let answer = machine.ask(forged).await;
    assert_eq!(answer.headers()["x-forwarded-for"], "127.0.0.1");
    assert_eq!(answer.headers()["x-forwarded-proto"], "https");
    assert_eq!(answer.headers()["x-forwarded-prefix"], "/api");

    let headers = "Host: shop.test\r\nX-Forwarded-Proto: https\r\nX-Forwarded-For: 192.0.2.1";
    assert!(machine.ask_plainly("/", headers).await.contains(" 308 "));
    machine.trust_loopback();
    assert!(machine.ask_plainly("/", headers).await.contains("x-forwarded-for: 192.0.2.1\r\n"));
}

#[tokio::test]
async fn plain_http_is_redirected_but_for_challenges() {
    let mut machine = Machine::new(1, None, &[]);
    machine.name().certificate = None;
    machine.publish();
    let host = "Host: shop.test";
    assert!(machine.ask_plainly("/a?b", host).await.contains("location: https://shop.test/a?b\r\n"));
    let with_port = format!("location: https://shop.test:{}/\r\n", machine.front.https_port);
    assert!(machine.ask_plainly("/", "Host: shop.test:8080").await.contains(&with_port));

    let challenge = "/.well-known/acme-challenge/a-B_1";
    assert!(machine.ask_plainly(challenge, host).await.ends_with("\r\n\r\na-B_1.print"));
    assert!(machine.ask_plainly(challenge, "Host: other.test").await.contains(" 404 "));
    assert!(machine.ask_plainly(&format!("{challenge}%3C"), host).await.contains(" 404 "));
    machine.name().thumbprint = None;
    machine.publish();
    assert!(machine.ask_plainly(challenge, host).await.contains(" 503 "));
}

#[tokio::test]
async fn a_handshake_for_an_unknown_name_or_for_none_gets_no_certificate() {
    let machine = Machine::new(1, None, &[]);
    for name in ["other.test", "127.0.0.1"] {
        let Err(error) = machine.secure(name, "h2").await else { panic!("{name} was served") };
        let cause = error.get_ref().unwrap().downcast_ref::<rustls::Error>();
        assert_matches!(cause, Some(rustls::Error::AlertReceived(_)), "{error}");
    }
    assert_eq!(machine.ask(get("/")).await.status(), 503);
}

#[tokio::test]
async fn the_last_good_certificate_and_table_keep_serving() {
    let mut machine = Machine::new(1, Some(echo("shop").await), &[]);
    let mut early = machine.http2().await;
    let renewed = new_certificate();
    machine.name().certificate = Some(Certificate { key: new_certificate().key, ..renewed.clone() });
    for _ in 0..2 {
        assert!(machine.publish().bad_certificates.contains_key(NAME));
    }
    std::fs::write(&machine.file, "{").unwrap();
    assert!(machine.front.refresh().error.is_some());
    assert_eq!(machine.ask(get("/")).await.status(), 200);

    machine.trusted.clone_from(&renewed.chain);
    machine.name().certificate = Some(renewed);
    assert!(machine.publish().bad_certificates.is_empty());
    assert_eq!(machine.ask(get("/")).await.status(), 200);
    assert_eq!(send(&mut early, get("/")).await.status(), 200);
}

#[tokio::test]
async fn its_own_machine_comes_first_unless_that_is_starting() {
    let far = Machine::new(2, Some(echo("far").await), &[]);
    let mut near = Machine::new(1, Some(echo("near").await), &[&far]);
    assert_eq!(near.ask(get("/")).await.body(), "near / 0");
    near.service().is_starting = true;
    near.publish();
    assert_eq!(near.ask(get("/")).await.body(), "far / 0");
}

#[tokio::test]
async fn a_large_upload_passes_machines_that_refuse_decline_or_are_silent() {
    let closed = closed_port();
    let (_silent, silent_address) = listen().await;
    let drained = Machine::new(2, None, &[]);
    let far = Machine::new(3, Some(echo("far").await), &[]);
    let mut near = Machine::new(1, closed.local_addr().ok(), &[&drained, &far]);
    near.service().remote[1].addresses.insert(0, silent_address);
    near.service().remote.insert(0, Peer { key: key_of([4; 32]), addresses: vec![silent_address] });
    near.publish();
    assert_eq!(near.ask(post(8_000_000)).await.body(), "far / 8000000");
    assert_eq!(near.front.refresh().unreachable.len(), 2);
}

#[tokio::test]
async fn a_client_that_is_still_uploading_gets_its_refusal() {
    let machine = Machine::new(1, None, &[]);
    // This is more than the sockets' buffers hold.
    let body = "x".repeat(8_000_000);
    let head = format!("PUT / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: {}\r\n\r\n", body.len());
    let mut client = machine.open(&head).await;
    say(&mut client, &body).await;
    assert!(rest_of(&mut client).await.contains(" 503 "));

    // A client that stays does not keep its place.
    wait_for(|| machine.front.refresh().connections == 0).await;
}

#[tokio::test]
async fn a_get_keeps_a_body_of_unknown_length() {
    let machine = Machine::new(1, Some(echo("shop").await), &[]);
    let mut request = get("/");
    *request.body_mut() = Body::from_stream(futures::stream::iter([Ok::<_, io::Error>("query")]));
    assert_eq!(machine.ask(request).await.body(), "shop / 5");
}

#[tokio::test]
async fn what_may_have_been_done_is_not_repeated() {
    let (server, address) = listen().await;
    let far = Machine::new(2, Some(echo("far").await), &[]);
    let near = Machine::new(1, Some(address), &[&far]);
    for (request, status) in [(post(0), 502), (post(5), 502), (get("/"), 200)] {
        let (answer, ()) = tokio::join!(near.ask(request), async { drop(arrival(&server).await) });
        assert_eq!(answer.status().as_u16(), status);
    }
}

#[tokio::test]
async fn a_tunnel_needs_the_right_key_at_both_ends_and_takes_one_hop() {
    let [near, mut far] = chain(echo("far").await);
    let stranger = Machine::new(3, None, &[&far]);
    let mut misled = Machine::new(1, None, &[&far]);
    misled.service().remote[0].key = key_of([4; 32]);
    misled.publish();
    let two_hops_away = Machine::new(1, None, &[&near]);
    for answer in join_all([&stranger, &misled, &two_hops_away].map(|machine| machine.ask(get("/")))).await {
        assert_eq!(answer.status(), 503);
    }

    // The failure clears without a client once its cause has gone.
    far.service().callers.push(stranger.peer().key);
    far.publish();
    wait_for(|| stranger.front.refresh().unreachable.is_empty()).await;
    assert_eq!(stranger.ask(get("/")).await.body(), "far / 0");
}

#[tokio::test]
async fn a_request_follows_a_replica_that_has_just_moved() {
    let old = Machine::new(2, None, &[]);
    let new = Machine::new(3, Some(echo("new").await), &[]);
    let mut near = Machine::new(1, None, &[&old]);
    let mut client = near.open(GET).await;
    wait_for(|| !near.front.refresh().unreachable.is_empty()).await;
    near.service().remote = vec![new.peer()];
    near.publish();
    until(&mut client, "new / 0").await;
}

#[tokio::test]
async fn a_hashed_file_comes_from_whichever_machine_has_it() {
    let old = Machine::new(2, Some(echo("old").await), &[]);
    let new = Machine::new(3, Some(echo("new").await), &[]);
    let near = Machine::new(1, Some(echo("old").await), &[&old, &new]);
    assert_eq!(near.ask(get("/assets/new-4f9c2a7b.js")).await.status(), 200);
    assert_eq!(near.ask(get("/assets/gone-4f9c2a7b.js")).await.status(), 404);
    assert_eq!(near.ask(get("/assets/new.js")).await.status(), 404);
}

#[tokio::test]
async fn text_is_compressed_for_a_client_that_takes_it() {
    let machine = Machine::new(1, Some(echo("shop").await), &[]);
    let path = "/long".repeat(1_000);
    let answer = machine.ask(with(get(&path), "accept-encoding", "gzip")).await;
    assert_eq!(answer.headers()["content-encoding"], "gzip");
    assert!(machine.ask(get(&path)).await.body().contains(&path));
}

#[tokio::test]
async fn events_pass_as_they_come() {
    let (server, address) = listen().await;
    let [near, _far] = chain(address);
    let mut client = near.open("GET / HTTP/1.1\r\nHost: shop.test\r\nAccept-Encoding: gzip\r\n\r\n").await;
    let mut program = arrival(&server).await;
    say(&mut program, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n").await;
    for event in ["data: 1\n\n", "data: 2\n\n"] {
        say(&mut program, event).await;
        until(&mut client, event).await;
    }
    drop(program);
    until(&mut client, "0\r\n\r\n").await;
}

#[tokio::test]
async fn a_websocket_lasts_until_its_front_is_retired() {
    let (server, address) = listen().await;
    let [near, mut far] = chain(address);
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut client = near.open(&format!("GET / HTTP/1.1\r\nHost: shop.test\r\n{upgrade}")).await;
    let mut program = arrival(&server).await;
    say(&mut program, &format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}hello")).await;
    until(&mut client, "hello").await;
    far.publish();
    skip(2 * FINISH_WITHIN).await;
    say(&mut client, "still here").await;
    until(&mut program, "still here").await;

    far.service().callers.clear();
    far.publish();
    skip(FINISH_WITHIN).await;
    assert_eq!(rest_of(&mut program).await, "");
}

#[tokio::test]
async fn grpc_passes_with_its_trailers() {
    let (listener, address) = listen().await;
    let handler = Handler::new(|request: Request<Incoming>| async move {
        assert_eq!(request.headers()["te"], "trailers");
        let message = request.into_body().collect().await.unwrap().to_bytes();
        let trailers =
            HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))]);
        let frames: [io::Result<Frame<Bytes>>; 2] = [Ok(Frame::data(message)), Ok(Frame::trailers(trailers))];
        Response::new(Body::new(StreamBody::new(futures::stream::iter(frames))))
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(server::serve_http2(
                Box::new(stream),
                LIMITS,
                handler.clone(),
                Box::pin(std::future::pending()),
            ));
        }
    });
    let [near, _far] = chain(address);
    let mut client = near.http2().await;
    for _ in 0..2 {
        let call = with(with(post(3), "content-type", "application/grpc"), "te", "trailers");
        let answer = send(&mut client, call).await.into_body().collect().await.unwrap();
        assert_eq!(answer.trailers().unwrap()["grpc-status"], "0");
        assert_eq!(answer.to_bytes(), "xxx");
    }
}

#[tokio::test]
async fn clients_and_fronts_may_use_ipv6() {
    // Some containers have none.
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return;
    }
    let far = Machine::at("[::1]:0", 2, Some(echo("far").await), &[]);
    let near = Machine::at("[::1]:0", 1, None, &[&far]);
    assert_eq!(near.ask(get("/")).await.headers()["x-forwarded-for"], "::1");
}

#[tokio::test]
async fn successors_take_over_at_both_ends_of_a_tunnel_without_a_loss() {
    let [near, far] = chain(echo("far").await);
    let _idle = near.http2().await;
    let answered = AtomicUsize::new(0);
    let asking = async {
        let mut client = near.open("").await;
        loop {
            say(&mut client, "POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 1\r\n\r\nx").await;
            if until(&mut client, "far / 1").await.contains("connection: close") {
                client = near.open("").await;
            }
            answered.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(10)).await;
        }
    };
    let replacing = async {
        wait_for(|| answered.load(Ordering::Relaxed) > 0).await;
        for machine in [&near, &far] {
            start(&machine.file, &machine.http, &machine.https);
            timeout(PATIENCE, machine.front.finish()).await.expect("its connections end");
            let before = answered.load(Ordering::Relaxed);
            wait_for(|| answered.load(Ordering::Relaxed) > before + 1).await;
        }
    };
    futures::future::select(Box::pin(asking), Box::pin(replacing)).await;
}

#[tokio::test]
async fn slow_clients_get_no_more_than_the_capacity_and_are_cut_off() {
    let mut machine = Machine::new(1, Some(echo("shop").await), &[]);
    machine.trust_loopback();
    let mut slow = vec![machine.open("GET / HT").await, machine.secure(NAME, "h2").await.unwrap()];
    while slow.len() < CAPACITY {
        let silent = TcpStream::connect(machine.https.local_addr().unwrap()).await.unwrap();
        slow.push(Box::new(silent));
    }
    assert!(machine.secure(NAME, "h2").await.is_err());
    skip(2 * HEAD_TIMEOUT).await;
    for stream in &mut slow {
        rest_of(stream).await;
    }
    assert_eq!(machine.ask(get("/")).await.status(), 200);
}

#[tokio::test]
async fn an_oversized_head_is_refused() {
    let machine = Machine::new(1, None, &[]);
    let headers = format!("Host: shop.test\r\nCookie: {}", "x".repeat(BUFFER_MAX));
    assert!(machine.ask_plainly("/", &headers).await.contains(" 431 "));
}

#[tokio::test]
async fn a_service_that_hangs_leaves_room_for_the_others() {
    let (server, address) = listen().await;
    let mut machine = Machine::new(1, Some(address), &[]);
    machine.add_api(echo("api").await);
    machine.trust_loopback();
    let mut client = machine.http2().await;
    let mut hanging = Vec::new();
    for _ in 0..CAPACITY / 4 * 3 {
        hanging.push((client.send(get("/")), arrival(&server).await));
    }
    assert_eq!(machine.ask(get("/")).await.status(), 503);
    assert_eq!(machine.ask(get("/api/")).await.status(), 200);
}

#[tokio::test]
async fn relieved_fronts_keep_a_download_and_take_no_new_client() {
    let (server, address) = listen().await;
    let machines = chain(address);
    let mut client = machines[0].open(GET).await;
    let mut program = arrival(&server).await;
    say(&mut program, "HTTP/1.1 200 OK\r\n\r\nfirst").await;
    until(&mut client, "first").await;
    for machine in &machines {
        start(&machine.file, &machine.http, &machine.https);
        machine.front.relieve();
    }

    skip(10 * FINISH_WITHIN).await;
    say(&mut program, "second").await;
    until(&mut client, "second").await;
    let _next = machines[0].open("").await;
    for machine in &machines {
        let report = machine.front.refresh();
        assert!(report.connections == 1 && report.may_linger());
        assert!(!Report { relieved_for: Some(LINGER_MAX), ..report }.may_linger());
    }
    drop(client);
    drop(program);
    wait_for(|| machines.iter().all(|machine| !machine.front.refresh().may_linger())).await;
}

#[tokio::test]
async fn a_request_waits_for_a_slow_machine_and_not_for_one_that_has_vanished() {
    let (server, address) = listen().await;
    let [mut near, far] = chain(address);
    let mut client = near.open(GET).await;
    let mut program = arrival(&server).await;
    // The front checks the machine meanwhile.
    sleep(Duration::from_millis(1_500)).await;
    say(&mut program, "HTTP/1.1 200 OK\r\n\r\nslow").await;
    until(&mut client, "slow").await;

    // The way to the machine passes one connection. With its queue full, it is then as silent as a lost machine.
    let way = closed_port().listen(1).unwrap();
    let way_address = way.local_addr().unwrap();
    let other = Machine::new(3, Some(echo("other").await), &[]);
    near.service().remote = vec![Peer { addresses: vec![way_address], ..far.peer() }, other.peer()];
    near.publish();
    let mut client = near.open(GET).await;
    let (mut from, _) = way.accept().await.unwrap();
    let mut to = TcpStream::connect(far.https.local_addr().unwrap()).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
    let _unanswered = arrival(&server).await;
    let mut queued = Vec::new();
    while let Ok(stream) = timeout(Duration::from_millis(200), TcpStream::connect(way_address)).await {
        queued.push(stream.unwrap());
    }
    until(&mut client, "other / 0").await;
}

#[tokio::test]
async fn one_address_gets_half_of_the_requests_and_of_the_connections() {
    let (server, address) = listen().await;
    let machine = Machine::new(1, Some(address), &[]);
    let mut clients = Vec::new();
    let mut hanging = Vec::new();
    for _ in 0..CAPACITY / 2 {
        let mut client = machine.http2().await;
        hanging.push((client.send(get("/")), arrival(&server).await));
        clients.push(client);
    }
    assert_eq!(send(&mut clients[0], get("/")).await.status(), 503);
    assert!(machine.secure(NAME, "h2").await.is_err());
}

#[tokio::test]
async fn a_page_of_the_front_has_no_body_for_a_head() {
    let machine = Machine::new(1, None, &[]);
    let answer = machine.ask(Request::head(format!("https://{NAME}/")).body(Body::empty()).unwrap()).await;
    assert_eq!(answer.status(), 503);
    assert!(answer.body().is_empty());
}

#[tokio::test]
async fn websockets_of_one_name_leave_room_for_another_at_both_ends_of_a_tunnel() {
    let (server, address) = listen().await;
    let mut machines = chain(address);
    for machine in &mut machines {
        let paths = BTreeMap::from([(String::new(), "blog".to_owned())]);
        machine.table.names.insert("blog.test".to_owned(), Name { paths, ..Name::default() });
        machine.trust_loopback();
    }
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut sockets = Vec::new();
    for _ in 0..CAPACITY / 8 * 7 {
        let mut client = machines[0].open(&format!("GET / HTTP/1.1\r\nHost: shop.test\r\n{upgrade}")).await;
        let mut program = arrival(&server).await;
        say(&mut program, &format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}hello")).await;
        until(&mut client, "hello").await;
        sockets.push((client, program));
    }
    for machine in &machines {
        assert!(machine.secure(NAME, "h2").await.is_err());
        assert!(machine.ask_plainly("/", "Host: shop.test").await.contains(" 503 "));
        assert!(machine.ask_plainly("/", "Host: blog.test").await.contains(" 308 "));
    }
}

#[tokio::test]
async fn a_check_by_address_passes_while_any_application_is_ready_and_the_machine_is_not_draining() {
    let mut machine = Machine::new(1, None, &[]);
    assert!(machine.ask_plainly("/", "Host: 192.0.2.1").await.contains(" 503 "));
    machine.add_api(echo("api").await);
    for host in ["192.0.2.1", "192.0.2.1:8080", "[2001:db8::1]", "[2001:db8::1]:80"] {
        assert!(machine.ask_plainly("/health", &format!("Host: {host}")).await.contains(" 200 "), "{host}");
    }
    machine.table.is_draining = true;
    machine.publish();
    assert!(machine.ask_plainly("/", "Host: 192.0.2.1").await.contains(" 503 "));
    assert_eq!(machine.ask(get("/api/")).await.status(), 200);
}

#[tokio::test]
async fn where_tls_ends_at_a_load_balancer_only_that_is_served() {
    let mut machine = Machine::new(1, Some(echo("shop").await), &[]);
    machine.name().has_load_balancer = true;
    machine.publish();
    assert!(machine.ask_plainly("/", "Host: shop.test\r\nX-Forwarded-Proto: https").await.contains(" 403 "));
    machine.trust_loopback();
    assert!(machine.ask_plainly("/", "Host: shop.test").await.contains("x-forwarded-proto: https\r\n"));
    let plain = machine.ask_plainly("/", "Host: shop.test:8080\r\nX-Forwarded-Proto: http").await;
    assert!(plain.contains("location: https://shop.test/\r\n"));
}
