//! Scrapes of servers on loopback that behave well, and badly.

use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;
use crate::reader::PAGE_MAX;

async fn scrape(scraper: &mut Scraper, endpoint: &Endpoint, timeout: Duration) -> Result<Outcome, Failure> {
    let mut results = scraper.scrape(endpoint, &[], &[Metric::Cpu, Metric::ErrorRatio], timeout).await?;
    assert_eq!(results.len(), 1);
    Ok(results.remove(0).1.map_err(|failure| failure.missing))
}

async fn scrape_once(endpoint: &Endpoint) -> Result<Outcome, Failure> {
    scrape(&mut Scraper::default(), endpoint, PATIENCE).await
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("gzip")
}

#[tokio::test]
async fn counts_across_encodings_and_a_failed_scrape() {
    let page = requests(30, 3) + "# EOF\n";
    let chunked = format!("{:x}\r\n{page}\r\n0\r\n\r\n", page.len());
    let server = Server::answering(vec![
        response(200, "Content-Type: text/html\r\n", requests(10, 1)),
        response(200, "Content-Encoding: gzip\r\n", gzip(requests(20, 2).as_bytes())),
        response(503, "", ""),
        response(
            200,
            "Content-Type: application/openmetrics-text\r\nTransfer-Encoding: chunked\r\n",
            chunked,
        ),
    ])
    .await;
    let endpoint = Endpoint { path: "stats?format=text".to_owned(), ..server.endpoint() };
    let mut scraper = Scraper::default();
    assert_eq!(scrape(&mut scraper, &endpoint, PATIENCE).await, Ok(Err(Missing::NotMeasured)));
    assert_eq!(scrape(&mut scraper, &endpoint, PATIENCE).await, Ok(share(1, 11)));
    assert_fails(scrape(&mut scraper, &endpoint, PATIENCE).await, Missing::NoEndpoint, "503");
    assert_eq!(scrape(&mut scraper, &endpoint, PATIENCE).await, Ok(share(1, 11)));
    assert!(server.requests()[0].starts_with("GET /stats?format=text HTTP/1.1\r\n"));
}

#[tokio::test]
async fn names_what_is_no_page_of_metrics() {
    let ok = |headers, body: &[u8]| response(200, headers, body);
    let page = requests(1, 1).into_bytes();
    let zipped = gzip(&page);
    let cases = [
        (response(404, "", ""), Missing::NoEndpoint, "404"),
        (response(401, "", ""), Missing::NoEndpoint, "without logging in"),
        (b"SSH-2.0\r\n".to_vec(), Missing::NoEndpoint, "no HTTP answer"),
        (ok(&format!("X: {}\r\n", "a".repeat(1 << 20)), b""), Missing::NoEndpoint, "too large"),
        (ok("", b"\n<!doctype html>\nwidth 100\n"), Missing::Malformed, "HTML"),
        (ok("", b"{\n  \"requests\": 5\n}"), Missing::Malformed, "JSON"),
        (ok("", b"ok"), Missing::Malformed, "check the path: ok"),
        (ok("Content-Type: application/vnd.google.protobuf\r\n", b"\x0a"), Missing::Malformed, "protobuf"),
        (ok("Content-Type: application/openmetrics-text\r\n", &page), Missing::Malformed, "# EOF"),
        (ok("Content-Length: 999\r\n", &page), Missing::Malformed, "broke off"),
        (ok("", &zipped[..zipped.len() - 12]), Missing::Malformed, "gzip"),
        (ok("Content-Length: 99999999999\r\n", b""), Missing::TooLarge, "32 MiB"),
    ];
    for (answer, missing, words) in cases {
        let server = Server::answering(vec![answer]).await;
        assert_fails(scrape_once(&server.endpoint()).await, missing, words);
    }
    let closed = tokio::net::TcpSocket::new_v4().expect("socket");
    closed.bind("127.0.0.1:0".parse().expect("address")).expect("bind");
    let endpoint =
        Endpoint { address: closed.local_addr().expect("address"), path: "/".into(), own: Vec::new() };
    assert_fails(scrape_once(&endpoint).await, Missing::NoEndpoint, "no connection");
}

#[tokio::test]
async fn a_slow_page_ends_with_the_timeout_and_its_connection_is_closed() {
    for start in [Vec::new(), response(200, "", "up 1\n")] {
        let (closed, mut is_closed) = tokio::sync::mpsc::unbounded_channel();
        let server = Server::start(move |mut stream, _| {
            let start = start.clone();
            let closed = closed.clone();
            async move {
                let _ = stream.write_all(&start).await;
                let _ = closed.send(stream.read_u8().await.is_err());
            }
        })
        .await;
        let result = scrape(&mut Scraper::default(), &server.endpoint(), Duration::from_millis(300)).await;
        assert_fails(result, Missing::TooSlow, "300ms");
        assert_eq!(is_closed.recv().await, Some(true));
    }
}

#[tokio::test]
async fn an_endless_page_and_a_gzip_bomb_end_at_the_limit() {
    let endless = Server::start(|mut stream, _| async move {
        let mut bytes = response(200, "", "");
        while stream.write_all(&bytes).await.is_ok() {
            bytes = vec![b'a'; 1 << 16];
        }
    })
    .await;
    assert_fails(scrape_once(&endless.endpoint()).await, Missing::TooLarge, "32 MiB");
    let bomb = gzip(&vec![b'a'; 1 << 20]).repeat((PAGE_MAX >> 20) + 1);
    let bomb = Server::answering(vec![response(200, "", bomb)]).await;
    assert_fails(scrape_once(&bomb.endpoint()).await, Missing::TooLarge, "32 MiB");
}

#[tokio::test]
async fn redirects_lead_only_to_the_component() {
    let redirect = |to: &str| response(307, &format!("Location: {to}\r\n"), "");
    let page = response(200, "", requests(1, 1));
    let same = Server::answering(vec![redirect("/metrics/"), page.clone()]).await;
    assert_eq!(scrape_once(&same.endpoint()).await, Ok(Err(Missing::NotMeasured)));
    assert!(same.requests()[1].starts_with("GET /metrics/ "));

    let other = Server::answering(vec![page]).await;
    let port = other.address.port();
    for host in ["127.0.0.1", "LocalHost"] {
        let first = Server::answering(vec![redirect(&format!("http://{host}:{port}/m"))]).await;
        let asked = other.requests().len();
        assert_fails(scrape_once(&first.endpoint()).await, Missing::Redirected, "/m");
        assert_eq!(other.requests().len(), asked);
        for own in [other.address, SocketAddr::from(([0, 0, 0, 0], port))] {
            let endpoint = Endpoint { own: vec![own], ..first.endpoint() };
            assert_eq!(scrape_once(&endpoint).await, Ok(Err(Missing::NotMeasured)));
        }
    }
    let secure = Server::answering(vec![redirect(&format!("https://127.0.0.1:{port}/"))]).await;
    let endpoint = Endpoint { own: vec![other.address], ..secure.endpoint() };
    assert_fails(scrape_once(&endpoint).await, Missing::Redirected, "https");
    let circle = Server::answering(vec![redirect("/metrics")]).await;
    assert_fails(scrape_once(&circle.endpoint()).await, Missing::Redirected, "more than 5 times");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_large_page_is_read_off_the_runtime() {
    let page = |count: u32| {
        let line = |index: u32| {
            let route = index / 20;
            let bound = index % 20;
            format!(
                "http_server_request_duration_seconds_bucket{{http_route=\"/api/v1/things/{route}\",\
                 http_response_status_code=\"200\",le=\"{bound}\"}} {count}\n"
            )
        };
        response(200, "", (0..44_000).map(line).collect::<String>())
    };
    let pages = vec![page(1), page(3)];
    assert!(pages[0].len() > 5_000_000);
    let server = Server::answering(pages).await;
    // Time on a core does not depend on what else the machine is doing. This runtime has one thread.
    let busy = || {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("schedstat");
        Duration::from_nanos(text.split(' ').next().and_then(|field| field.parse().ok()).expect("time"))
    };
    let mut scraper = Scraper::default();
    let began = Instant::now();
    let busy_before = busy();
    scrape(&mut scraper, &server.endpoint(), PATIENCE).await.expect("page").expect_err("first");
    assert_eq!(scrape(&mut scraper, &server.endpoint(), PATIENCE).await, Ok(share(0, 4400)));
    let on_runtime = busy() - busy_before;
    assert!(on_runtime < began.elapsed() / 2, "{on_runtime:?} of {:?}", began.elapsed());
}
