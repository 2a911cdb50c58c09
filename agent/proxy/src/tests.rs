//! One proxy before a scripted server, over loopback.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use groundswell_http::Body;
use groundswell_http::server::{self, Handler, Limits};
use groundswell_release::definition::{Answers, Passing, Protocol};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::{HeaderMap, Request, Response, Version};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::connections::{HEAD_TIMEOUT, Target, accept};
use crate::control::Route;
use crate::counting::UPLOAD_PAUSE_MAX;
use crate::forwarded::connect_as_front;
use crate::shared::Proxy;
use crate::upstream::Upstream;

const PATIENCE: Duration = Duration::from_secs(30);
const GET: &str = "GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

struct Pair {
    proxy: Arc<Proxy>,
    address: SocketAddr,
    server: TcpListener,
}

async fn until(stream: &mut TcpStream, end: &str) -> String {
    let mut read = Vec::new();
    while !read.ends_with(end.as_bytes()) {
        let byte = timeout(PATIENCE, stream.read_u8()).await.expect("it goes on");
        read.push(byte.unwrap_or_else(|_| panic!("closed after {:?}", String::from_utf8_lossy(&read))));
    }
    String::from_utf8_lossy(&read).to_lowercase()
}

async fn say(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
}

async fn is_closed(stream: &mut TcpStream, within: Duration) -> bool {
    timeout(within, stream.read_to_end(&mut Vec::new())).await.is_ok()
}

/// Lets time pass for the proxy's timers.
async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::sleep(time).await;
    tokio::time::resume();
}

impl Pair {
    async fn with(passing: Passing, answers: Option<Answers>) -> Self {
        Self::of(passing, Proxy::new(answers, false)).await
    }

    async fn trusting(networks: &[&str]) -> Self {
        let mut proxy = Proxy::new(None, false);
        proxy.trusted = Some(networks.iter().map(|network| network.parse().unwrap()).collect());
        Self::of(Passing::default(), proxy).await
    }

    async fn of(passing: Passing, proxy: Proxy) -> Self {
        let (front, server) =
            tokio::try_join!(TcpListener::bind("127.0.0.1:0"), TcpListener::bind("127.0.0.1:0")).unwrap();
        let proxy = Arc::new(proxy);
        let address = front.local_addr().unwrap();
        accept(
            &proxy,
            front,
            Target { address: server.local_addr().unwrap(), passing, is_from_proxy: false, is_first: true },
        );
        Self { proxy, address, server }
    }

    async fn new() -> Self {
        Self::with(Passing::default(), None).await
    }

    async fn send(&self, text: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.address).await.unwrap();
        say(&mut client, text).await;
        client
    }

    /// The next connection to the server, and its first head.
    async fn arrival(&self) -> (TcpStream, String) {
        let (mut server, _) = timeout(PATIENCE, self.server.accept()).await.expect("a connection").unwrap();
        let head = until(&mut server, "\r\n\r\n").await;
        (server, head)
    }

    /// Both ends, and the head that the server got.
    async fn exchange(&self, request: &str, answer: &str, end: &str) -> (TcpStream, TcpStream, String) {
        let mut client = self.send(request).await;
        let (mut server, head) = self.arrival().await;
        say(&mut server, answer).await;
        until(&mut client, end).await;
        (client, server, head)
    }

    /// Requests and errors, once no more connections come.
    async fn counts(&self) -> (u64, u64) {
        self.proxy.finish(PATIENCE).await;
        let served = &self.proxy.state().report.served;
        (served.requests, served.errors)
    }
}

#[tokio::test]
async fn a_request_keeps_its_host_gains_its_client_and_loses_what_is_for_one_hop() {
    let pair = Pair::new().await;
    let request = "GET / HTTP/1.1\r\nHost: shop.example\r\nX-Forwarded-For: 10.0.0.1\r\nHop: 1\r\nUpgrade: h2c\r\n\
        HTTP2-Settings: AA\r\nConnection: Upgrade, HTTP2-Settings, hop, x-forwarded-for\r\n\r\n";
    let (.., head) = pair.exchange(request, OK, "ok").await;
    assert_eq!(head, "get / http/1.1\r\nhost: shop.example\r\nx-forwarded-for: 10.0.0.1, 127.0.0.1\r\n\r\n");
}

#[tokio::test]
async fn only_a_named_proxy_is_believed_and_only_about_its_own_client() {
    let request = "GET / HTTP/1.1\r\nHost: shop.example\r\nX-Forwarded-For: 10.0.0.1, 2001:db8::7\r\n\
        X-Forwarded-For: 10.0.0.2:4711\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Prefix: /shop\r\nApi_Key: 1\r\n\
        SCRIPT_NAME: /forged\r\nX_Forwarded_For: forged\r\nForwarded: for=forged\r\nX-Real-IP: forged\r\n\r\n";
    for (trusted, client, scheme) in [
        (&[][..], "127.0.0.1", "http"),
        (&["10.0.0.0/8"][..], "127.0.0.1", "http"),
        (&["127.0.0.1/32"][..], "10.0.0.2", "https"),
        (&["127.0.0.1/32", "10.0.0.0/8"][..], "2001:db8::7", "https"),
    ] {
        let (.., head) = Pair::trusting(trusted).await.exchange(request, OK, "ok").await;
        assert!(head.contains(&format!("x-forwarded-for: {client}\r\n")), "{head}");
        assert!(head.contains(&format!("x-forwarded-proto: {scheme}\r\n")), "{head}");
        assert!(head.contains("api_key") && !head.contains("forged"), "{head}");
        assert_eq!(head.contains("x-forwarded-prefix"), scheme == "https");
    }
}

#[tokio::test]
async fn the_fronts_headers_stand_and_its_clients_are_never_the_agent() {
    let pair = Pair::trusting(&[]).await;
    let request = "GET / HTTP/1.1\r\nX-Forwarded-For: 10.0.0.1\r\nUser-Agent: groundswell-probe\r\n\r\n";
    let mut front = connect_as_front(pair.address).await.unwrap();
    say(&mut front, request).await;
    let (mut server, head) = pair.arrival().await;
    assert_eq!(head, request.to_lowercase());
    say(&mut server, OK).await;
    until(&mut front, "ok").await;
    drop(front);
    assert_eq!(pair.counts().await, (1, 0));
}

#[tokio::test]
async fn quotes_in_a_query_reach_the_program() {
    let (.., head) = Pair::new().await.exchange("GET /?q=\"a\" HTTP/1.1\r\n\r\n", OK, "ok").await;
    assert!(head.starts_with("get /?q=%22a%22 "), "{head}");
}

#[tokio::test]
async fn a_half_closed_client_gets_its_answer_unless_its_request_is_cut_off() {
    let pair = Pair::new().await;
    let mut client = pair.send(GET).await;
    client.shutdown().await.unwrap();
    let (mut server, _) = pair.arrival().await;
    skip(Duration::from_secs(2)).await;
    say(&mut server, OK).await;
    until(&mut client, "ok").await;
    assert!(is_closed(&mut client, PATIENCE).await);

    for part in ["GET / HT", "POST / HTTP/1.1\r\nContent-Length: 4\r\n\r\nha"] {
        let mut client = pair.send(part).await;
        client.shutdown().await.unwrap();
        assert!(is_closed(&mut client, PATIENCE).await, "{part}");
    }
    assert_eq!(pair.counts().await, (1, 0));
}

#[tokio::test]
async fn ambiguous_or_oversized_requests_never_reach_the_program() {
    let pair = Pair::new().await;
    for (fields, status) in [
        ("Content-Length: 3\r\nTransfer-Encoding: chunked", "400"),
        ("Transfer-Encoding: chunked\r\ncontent-LENGTH: 3", "400"),
        ("Content-Length: 3\r\nContent-Length: 4", "400"),
        ("Content-Length: +3", "400"),
        ("Transfer-Encoding: gzip, chunked", "400"),
        ("Transfer-Encoding: chunked, identity", "400"),
        ("Transfer-Encoding : chunked", "400"),
        ("Host: other", "400"),
        (&format!("Large: {}", "x".repeat(70_000)), "431"),
    ] {
        let mut client = pair.send(&format!("POST / HTTP/1.1\r\nHost: a\r\n{fields}\r\n\r\n0\r\n\r\n")).await;
        assert!(until(&mut client, "\r\n").await.contains(status), "{fields:.60}");
        assert!(is_closed(&mut client, PATIENCE).await);
    }
    assert!(timeout(Duration::ZERO, pair.server.accept()).await.is_err());
    // A length in the body is no header.
    let chunked = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n11\r\nContent-Length: 3\r\n0\r\n\r\n";
    pair.exchange(chunked, OK, "ok").await;
}

#[tokio::test]
async fn slow_clients_are_cut_off_and_are_no_errors() {
    let pair = Pair::new().await;
    let (mut idle, _server, _) = pair.exchange(GET, OK, "ok").await;
    let slow = [pair.send("").await, pair.send("GET / HTTP/1.1\r\nHo").await];
    let mut upload = pair.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nhal").await;
    let (mut server, _) = pair.arrival().await;
    until(&mut server, "hal").await;
    skip(HEAD_TIMEOUT.max(UPLOAD_PAUSE_MAX) + Duration::from_secs(10)).await;
    for mut client in slow {
        assert!(is_closed(&mut client, PATIENCE).await);
    }
    assert!(is_closed(&mut upload, PATIENCE).await && !is_closed(&mut idle, Duration::from_millis(50)).await);
    drop(idle);
    assert_eq!(pair.counts().await, (1, 0));
}

#[tokio::test]
async fn a_connection_to_the_program_is_used_again_and_its_end_loses_no_request() {
    let pair = Pair::new().await;
    let (mut client, mut server, _) = pair.exchange(GET, OK, "ok").await;
    say(&mut client, GET).await;
    until(&mut server, "\r\n\r\n").await;
    drop(server);
    let (mut server, _) = pair.arrival().await;
    say(&mut server, OK).await;
    assert!(until(&mut client, "ok").await.contains("200"));
    drop(client);
    assert_eq!(pair.counts().await, (2, 0));
}

#[tokio::test]
async fn errors_are_counted_wherever_they_show_and_probes_are_not() {
    let events = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
    for (request, answer, counts) in [
        (GET, "HTTP/1.1 404 No\r\n\r\n", (1, 0)),
        (GET, "HTTP/1.1 500 No\r\n\r\n", (1, 1)),
        (GET, "", (1, 1)),
        (GET, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhal", (1, 1)),
        (GET, events, (1, 0)),
        (GET, &format!("{events}event: error\ndata: 2\n\n"), (1, 1)),
        ("GET / HTTP/1.1\r\nUser-Agent: groundswell-probe\r\n\r\n", "HTTP/1.1 500 No\r\n\r\n", (0, 0)),
    ] {
        let pair = Pair::new().await;
        let mut client = pair.send(&request.replacen("\r\n", "\r\nConnection: close\r\n", 1)).await;
        say(&mut pair.arrival().await.0, answer).await;
        assert!(is_closed(&mut client, PATIENCE).await);
        assert_eq!(pair.counts().await, counts, "{answer}");
    }
}

#[tokio::test]
async fn only_a_failed_read_is_given_to_the_old_version_and_only_its_success_is_used() {
    let failure = "HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n";
    let missing = "HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n";
    let resting = "HTTP/1.1 503 No\r\nRetry-After: 5\r\nContent-Length: 0\r\n\r\n";
    for (request, of_new, of_old, status) in [
        (GET, failure, Some(OK), "200"),
        (GET, "", Some(OK), "200"),
        (GET, failure, Some(missing), "500"),
        (GET, missing, None, "404"),
        (GET, resting, None, "503"),
        ("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n", failure, None, "500"),
        ("GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx", failure, None, "500"),
        (
            "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
            failure,
            None,
            "500",
        ),
    ] {
        let new = Pair::new().await;
        let old = Pair::new().await;
        new.proxy.state().set_route(Route {
            old_version: vec![old.address],
            repeats: true,
            ..Route::default()
        });
        let mut client = new.send(request).await;
        let (mut server, _) = new.arrival().await;
        say(&mut server, of_new).await;
        if of_new.is_empty() {
            server.shutdown().await.unwrap();
        }
        if let Some(answer) = of_old {
            say(&mut old.arrival().await.0, answer).await;
        }
        assert!(until(&mut client, "\r\n\r\n").await.contains(status), "{request}{of_new}");
        drop(client);
        assert_eq!(new.counts().await, (1, u64::from(of_new != missing)), "{request}{of_new}");
        assert_eq!(
            new.proxy.state().report.served.take_traffic().total().repeats.asked,
            u32::from(of_old.is_some())
        );
    }
}

#[tokio::test]
async fn a_request_that_hangs_counts_while_it_waits_and_is_no_success_when_its_client_leaves() {
    let pair = Pair::new().await;
    let client = pair.send(GET).await;
    let (mut server, _) = pair.arrival().await;
    skip(Duration::from_secs(6)).await;
    let route = crate::routes::RequestInfo::of(&Request::get("/").body(()).unwrap(), false).route;
    assert_eq!(pair.proxy.state().take_report().served.of_route(route).times.unanswered(), 1);
    drop(client);
    assert!(is_closed(&mut server, PATIENCE).await);
    assert_eq!(pair.counts().await, (0, 0));
    let outcomes = *pair.proxy.state().take_report().served.of_route(route);
    assert_eq!((outcomes.successes, outcomes.abandoned), (0, 1));
}

#[tokio::test]
async fn a_redirect_counts_as_the_page_that_it_leads_to() {
    let route = crate::routes::RequestInfo::of(&Request::get("/").body(()).unwrap(), false).route;
    for (status, expected) in [(Some("200 OK"), (1, 0)), (Some("404 Not Found"), (0, 1)), (None, (1, 0))] {
        let pair = Pair::new().await;
        let mut steps = vec![("/", "301 Moved Permanently\r\nlocation: /moved")];
        steps.extend(status.map(|status| ("/moved", status)));
        for (path, answer) in steps {
            let mut client = pair.send(&format!("GET {path} HTTP/1.1\r\nhost: shop\r\n\r\n")).await;
            let answer = format!("HTTP/1.1 {answer}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            say(&mut pair.arrival().await.0, &answer).await;
            until(&mut client, "\r\n\r\n").await;
        }
        skip(Duration::from_secs(3)).await;
        let outcomes = pair.proxy.state().take_report().served.outcomes(route);
        assert_eq!((outcomes.successes, outcomes.refused), expected, "{status:?}");
    }
}

#[tokio::test]
async fn grpc_passes_with_its_trailers_and_is_judged_by_its_status() {
    let Pair { proxy, address, server } = Pair::new().await;
    // It answers with the status that the path names.
    let handler = Handler::new(|request: Request<_>| async move {
        let trailers = HeaderMap::from_iter([(
            "grpc-status".parse().unwrap(),
            request.uri().path()[1..].parse().unwrap(),
        )]);
        let frames = [Frame::data(Bytes::from("message")), Frame::trailers(trailers)];
        Response::new(Body::new(StreamBody::new(futures::stream::iter(frames.map(Ok::<_, std::io::Error>)))))
    });
    let limits = Limits { connections: 1, buffer: 1 << 16, head_time: PATIENCE, unread_time: None };
    tokio::spawn(async move {
        while let Ok((stream, _)) = server.accept().await {
            tokio::spawn(server::serve_http2(
                Box::new(stream),
                limits,
                handler.clone(),
                Box::pin(std::future::pending()),
            ));
        }
    });
    let client = Upstream::new(address, None);
    for status in ["0", "5", "13"] {
        let request = Request::post(format!("http://shop.example/{status}")).version(Version::HTTP_2);
        let answer = client.send(request.body("asked".into()).unwrap(), PATIENCE).await.unwrap();
        assert_eq!(answer.into_body().collect().await.unwrap().trailers().unwrap()["grpc-status"], status);
    }
    // The client is told to leave, and need not be waited for.
    timeout(PATIENCE, proxy.finish(2 * PATIENCE)).await.expect("it ends");
    let served = &proxy.state().report.served;
    assert_eq!((served.requests, served.errors), (3, 1));
}

#[tokio::test]
async fn a_client_of_http2_reaches_a_program_that_speaks_only_http1() {
    let pair = Pair::new().await;
    let request = Request::get("http://shop.example/a?b")
        .version(Version::HTTP_2)
        .header("cookie", "c=1")
        .header("cookie", "d=2");
    let client = Upstream::new(pair.address, None);
    let program = async {
        let (mut greeted, _) = pair.arrival().await;
        say(&mut greeted, "HTTP/1.1 400 Bad Request\r\n\r\n").await;
        let (mut asked, head) = pair.arrival().await;
        say(&mut asked, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n").await;
        head
    };
    let (answer, head) = tokio::join!(client.send(request.body(Body::empty()).unwrap(), PATIENCE), program);
    assert_eq!(answer.unwrap().into_body().collect().await.unwrap().to_bytes(), "ok");
    let lines = ["get /a?b http/1.1\r\n", "host: shop.example\r\n", "cookie: c=1; d=2\r\n"];
    assert!(lines.iter().all(|line| head.contains(line)), "{head}");
    assert_eq!(pair.counts().await, (1, 0));
}

#[tokio::test]
async fn the_end_waits_for_idle_clients_uploads_and_websockets() {
    let pair = Pair::new().await;
    pair.proxy.state().set_route(Route { is_replaced: true, ..Route::default() });
    let (mut idle, ..) = pair.exchange(GET, OK, "ok").await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let request = format!("GET / HTTP/1.1\r\n{upgrade}");
    let answer = format!("HTTP/1.1 101 Yes\r\n{upgrade}");
    let (mut socket, mut socket_server, _) = pair.exchange(&request, &answer, "\r\n\r\n").await;
    let mut upload = pair.send("POST / HTTP/1.1\r\nContent-Length: 4\r\n\r\nha").await;
    let (mut upload_server, _) = pair.arrival().await;
    let proxy = Arc::clone(&pair.proxy);
    let finishing = tokio::spawn(async move { proxy.finish(10 * PATIENCE).await });
    skip(Duration::from_secs(20)).await;

    say(&mut idle, GET).await;
    say(&mut pair.arrival().await.0, OK).await;
    assert!(until(&mut idle, "\r\n\r\n").await.contains("connection: close"));
    say(&mut upload, "lf").await;
    until(&mut upload_server, "half").await;
    say(&mut upload_server, OK).await;
    until(&mut upload, "ok").await;
    say(&mut socket, "ping").await;
    until(&mut socket_server, "ping").await;
    assert!(!finishing.is_finished());
    drop((socket, socket_server));
    timeout(PATIENCE, finishing).await.expect("it ends").unwrap();
}

#[tokio::test]
async fn no_idle_client_delays_the_end_once_no_other_version_serves() {
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let socket_request = format!("GET / HTTP/1.1\r\n{upgrade}");
    let socket_answer = format!("HTTP/1.1 101 Yes\r\n{upgrade}");
    let events = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
    let pair = Pair::with(Passing { protocol: Protocol::Auto, proxy_protocol: false }, None).await;
    pair.proxy.state().set_route(Route { is_replaced: true, ..Route::default() });
    let _clients = [
        pair.exchange(GET, OK, "ok").await,
        pair.exchange(&socket_request, &socket_answer, "\r\n\r\n").await,
        pair.exchange(GET, events, "data: 1").await,
        pair.exchange("a query\r\n\r\n", "a row", "row").await,
    ];
    let mut http2 = pair.send("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await;
    http2.read_u8().await.unwrap();
    let _silent = pair.send("").await;
    let _its_server = pair.server.accept().await.unwrap();

    let proxy = Arc::clone(&pair.proxy);
    let finishing = tokio::spawn(async move { proxy.finish(10 * PATIENCE).await });
    skip(Duration::from_secs(20)).await;
    assert_eq!((pair.proxy.work.len(), pair.proxy.relays.len()), (4, 2));
    pair.proxy.state().set_route(Route::default());
    timeout(PATIENCE, finishing).await.expect("it ends").unwrap();
}

#[tokio::test(start_paused = true)]
async fn events_that_keep_coming_do_not_delay_the_end() {
    let pings = futures::stream::repeat(()).then(|()| async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        Ok::<_, std::io::Error>(Frame::data(Bytes::from("event: ping\ndata: {}\n\n")))
    });
    let proxy = Arc::new(Proxy::default());
    proxy.ending.cancel();
    let events = crate::subscriptions::end_when_idle(proxy, Body::new(StreamBody::new(pings)));
    let received = timeout(Duration::from_secs(11), events.collect()).await.expect("it ends");
    assert!(received.unwrap().to_bytes().starts_with(b"event: ping"));
}

#[tokio::test]
async fn other_tcp_passes_unread_after_the_clients_address() {
    let pair = Pair::with(Passing { protocol: Protocol::Tcp, proxy_protocol: true }, None).await;
    let mut client = pair.send("").await;
    let (mut server, _) = pair.server.accept().await.unwrap();
    let header = format!(
        "proxy tcp4 127.0.0.1 127.0.0.1 {} {}\r\n",
        client.local_addr().unwrap().port(),
        pair.address.port()
    );
    assert_eq!(until(&mut server, "\r\n").await, header);
    say(&mut server, "220 the server speaks first\n").await;
    until(&mut client, "first\n").await;
}

#[tokio::test]
async fn a_model_is_judged_despite_an_upgrade_gets_a_local_host_and_no_credit_for_refusals() {
    let answers = Answers { paths: vec!["/".to_owned()], ..Answers::default() };
    let pair = Pair::with(Passing::default(), Some(answers)).await;
    let request = "POST / HTTP/1.1\r\nHost: models.example\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n";
    let (.., head) = pair.exchange(request, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n[NaN]", "]").await;
    assert!(
        head.contains("\nhost: 127.0.0.1:") && head.contains("x-forwarded-host: models.example"),
        "{head}"
    );
    pair.exchange(GET, "HTTP/1.1 403 No\r\nContent-Length: 2\r\n\r\nno", "\nno").await;
    assert_eq!((pair.counts().await, pair.proxy.state().report.refused), ((2, 1), 1));
    let mut report = pair.proxy.state().take_report();
    assert_eq!((report.for_model().requests, report.served.take_traffic().total().refused), (1, 1));
}

#[tokio::test]
async fn a_models_stream_passes_at_once_and_its_stall_counts_if_the_model_was_quick() {
    let answers = Answers { paths: vec!["/".to_owned()], ..Answers::default() };
    let pair = Pair::with(Passing::default(), Some(answers)).await;
    let begun =
        "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\n\r\n{\"response\":\"a\",\"done\":false}\n";
    let _ends = pair.exchange("POST / HTTP/1.1\r\nHost: models.example\r\n\r\n", begun, "false}").await;
    skip(Duration::from_secs(8)).await;
    for (answers_quickly, expected) in [(false, (1, 0)), (true, (0, 1))] {
        pair.proxy.state().set_route(Route { answers_quickly, ..Route::default() });
        let mut report = pair.proxy.state().take_report();
        assert_eq!((report.waiting, report.served.take_traffic().total().times.unanswered()), expected);
    }
}

#[tokio::test]
async fn a_client_that_has_given_up_during_the_start_counts_against_no_version() {
    let route = crate::routes::RequestInfo::of(&Request::get("/").body(()).unwrap(), false).route;
    for (open_for_s, abandoned) in [(0, 0), (6, 1)] {
        let pair = Pair::new().await;
        pair.proxy.state().mark_open();
        skip(Duration::from_secs(open_for_s)).await;
        let client = pair.send(GET).await;
        let (mut server, _) = pair.arrival().await;
        skip(Duration::from_millis(300)).await;
        drop(client);
        assert!(is_closed(&mut server, PATIENCE).await);
        assert_eq!(pair.counts().await, (0, 0));
        assert_eq!(pair.proxy.state().take_report().served.of_route(route).abandoned, abandoned);
    }
}
