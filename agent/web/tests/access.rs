//! Who gets in, over real sockets.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, ready};
use futures::stream::BoxStream;
use futures_rustls::TlsConnector;
use groundswell_api::Client;
use groundswell_config::web::WebConfig;
use groundswell_daemon::control::testing::{TestServer, large_fleet};
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::operation::Operation;
use groundswell_explain::outline::Outline;
use groundswell_release::testing::{released, small_fleet};
use groundswell_web::access::Access;
use groundswell_web::feed::Feed;
use groundswell_web::operations::{End, LogNews, LogQuery, Operations, Preview, Progress, Refusal, Runner};
use groundswell_web::server::{self, Site};
use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

const READER: &str = "reader-0123456789abcdef";
const OPERATOR: &str = "operator-0123456789abcdef";

/// Counts the operations, and lets none of them end.
#[derive(Default)]
struct Counter(Mutex<Vec<watch::Sender<Progress>>>);

impl Runner for Counter {
    fn preview(&self, _: Client, operation: Operation) -> BoxFuture<'static, Result<Preview, Box<Refusal>>> {
        Box::pin(ready(Ok(Preview::new(operation, Outline::default()))))
    }

    fn perform(&self, _: Client, _: &Preview, reason: &str) -> watch::Receiver<Progress> {
        let (sender, receiver) =
            watch::channel(Progress { activity: reason.to_owned(), ..Progress::default() });
        self.0.lock().unwrap().push(sender);
        receiver
    }

    fn last_lines(&self, _: Client, _: Vec<Source>) -> BoxFuture<'static, LastLines> {
        Box::pin(ready(LastLines::new()))
    }

    fn logs(&self, _: Client, _: &Operation, _: &LogQuery) -> BoxStream<'static, LogNews> {
        Box::pin(futures::stream::empty())
    }
}

struct Served {
    agent: TestServer,
    runner: Arc<Counter>,
    address: SocketAddr,
    /// The query that names its live rollout.
    id: String,
}

fn file(agent: &TestServer, name: &str, text: &str) -> Option<PathBuf> {
    let path = agent.directory.path().join(name);
    std::fs::write(&path, text).ok().map(|()| path)
}

fn loopback() -> WebConfig {
    WebConfig::at(([127, 0, 0, 1], 0).into())
}

async fn serve(config: impl FnOnce(&TestServer) -> WebConfig) -> Served {
    let agent = TestServer::new().await;
    let (keys, bundle) = small_fleet();
    let (mut status, steps) = large_fleet(12, 0);
    let (rollout, manifest) = released(&bundle, "web", &keys.release);
    let id = format!("id={}", rollout.rollout);
    status.rollouts = vec![rollout];
    *agent.fake.shown.lock().unwrap() = Some((status, steps));
    *agent.fake.facts.lock().unwrap() = bundle.facts();
    *agent.fake.release.lock().unwrap() = vec![manifest, bundle.census_fact().unwrap().signed.clone()];
    let config = config(&agent);
    let feed = Feed::new(agent.client.clone(), None);
    let listener = server::bind(config.listen).await.unwrap();
    let address = listener.local_addr().unwrap();
    let runner = Arc::new(Counter::default());
    let site = Site {
        operations: Some(Operations::new(runner.clone())),
        access: Access::new(config, None).unwrap(),
        feed,
        names: Arc::new(Default::default),
    };
    tokio::spawn(server::serve(listener, site));
    Served { agent, runner, address, id }
}

async fn locally(test: impl Future<Output = ()>) {
    tokio::task::LocalSet::new().run_until(test).await;
}

/// `line` is a method and a path, and perhaps more lines of the head.
async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, line: &str, body: &str) -> String {
    let (first, more) =
        line.split_once('\n').map_or((line, String::new()), |(first, more)| (first, format!("{more}\r\n")));
    let host = if more.contains("Host:") { "" } else { "Host: localhost\r\n" };
    let request = format!(
        "{first} HTTP/1.1\r\n{host}{more}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut answer = Vec::new();
    let _ = stream.write_all(request.as_bytes()).await.and(stream.flush().await);
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy_owned(answer)
}

fn between<'a>(text: &'a str, before: &str, after: char) -> &'a str {
    text.split_once(before)
        .unwrap_or_else(|| panic!("{before} is not in {text}"))
        .1
        .split(after)
        .next()
        .unwrap()
}

fn status(answer: &str) -> &str {
    answer.get(9..12).unwrap_or("none")
}

impl Served {
    async fn ask(&self, line: &str, body: &str) -> String {
        exchange(TcpStream::connect(self.address).await.unwrap(), line, body).await
    }

    async fn cookie(&self, token: &str) -> String {
        let form = format!("token=+{token}%0D%0A");
        let sent_on = self.ask("POST /login", &form).await;
        let entered = self.ask(&format!("POST {}", between(&sent_on, "location: .", '\r')), &form).await;
        format!("Cookie: other=1; {}", between(&entered, "set-cookie: ", ';'))
    }
}

fn with_tokens(agent: &TestServer) -> WebConfig {
    let token_file = file(agent, "readers", &format!("\u{feff}# the team\r\n{READER}\r\n"));
    WebConfig {
        token_file,
        operator_token_file: file(agent, "operators", &format!("Ann Lee: {OPERATOR}")),
        ..loopback()
    }
}

#[tokio::test]
async fn without_tokens_nobody_gets_in() {
    locally(async {
        let served = serve(|_| loopback()).await;
        for path in ["/", "/changes", "/history", "/?token="] {
            assert_eq!(status(&served.ask(&format!("GET {path}"), "").await), "401", "{path}");
        }
    })
    .await;
}

#[tokio::test]
async fn only_an_operator_confirms_and_a_form_starts_one_operation() {
    locally(async {
        let served = serve(with_tokens).await;
        let reader = served.cookie(READER).await;
        let operator = served.cookie(OPERATOR).await;
        let sign = format!("GET /sign?order=pause&{}", served.id);
        for path in ["/", "/changes", "/history", "/sign", "/nothing"] {
            let answer = served.ask(&format!("GET {path}"), "").await;
            assert!(status(&answer) == "401" && !answer.contains("shop"), "{answer}");
        }
        assert_eq!(status(&served.ask(&format!("GET /\nAuthorization: Bearer {READER}"), "").await), "200");
        assert_eq!(status(&served.ask(&format!("{sign}\n{reader}"), "").await), "403");
        let asked = served.ask(&format!("{sign}\n{operator}"), "").await;
        assert!(asked.contains("Ann Lee, from the web page"), "{asked}");
        let restart = served.ask(&format!("GET /sign?order=restart&{}\n{operator}", served.id), "").await;
        assert_eq!(status(&restart), "403");

        let form = format!("ticket={}", between(&asked, "name=\"ticket\" value=\"", '"'));
        for (head, form, words) in [
            (reader.clone(), &*form, "may only read"),
            (format!("{operator}\r\nSec-Fetch-Site: same-site"), &form, "another site"),
            (operator.clone(), "ticket=0", "no longer valid"),
        ] {
            let answer = served.ask(&format!("POST /operate\n{head}"), form).await;
            assert!(answer.contains(words), "{words}: {answer}");
        }
        assert!(served.runner.0.lock().unwrap().is_empty());

        let send = format!("POST /operate\n{operator}");
        let (first, second) = tokio::join!(served.ask(&send, &form), served.ask(&send, &form));
        let [first, second] = [&first, &second].map(|answer| between(answer, "location: ", '\r'));
        assert_eq!((first, served.runner.0.lock().unwrap().len()), (second, 1));
        assert_eq!(status(&served.ask(&format!("GET /{first}\n{reader}"), "").await), "403");

        let outcome = format!("GET /{first}\n{operator}");
        let running = served.ask(&outcome, "").await;
        assert!(
            running.contains("refresh: 2") && running.contains("Ann Lee, from the web page…"),
            "{running}"
        );
        served.runner.0.lock().unwrap()[0].send_modify(|progress| progress.end = Some(End::Done));
        assert!(served.ask(&outcome, "").await.contains(&format!("location: rollout?{}", served.id)));
    })
    .await;
}

#[tokio::test]
async fn on_loopback_a_cookie_is_set_only_in_a_folder_that_needs_its_token_to_know() {
    locally(async {
        let served = serve(with_tokens).await;
        let mut rooms = Vec::new();
        for token in [READER, OPERATOR] {
            let sent_on = served.ask(&format!("GET /machines?token={token}"), "").await;
            assert!(status(&sent_on) == "307" && !sent_on.contains("set-cookie"), "{sent_on}");
            let room = between(&sent_on, "location: ./", '/').to_owned();
            let entered = served.ask(&format!("GET /{room}/machines?token={token}"), "").await;
            assert!(entered.contains("location: ./machines\r") && !entered.contains("Path="), "{entered}");
            let cookie = between(&entered, "set-cookie: ", ';');
            assert_eq!(status(&served.ask(&format!("GET /{room}/\nCookie: {cookie}"), "").await), "200");
            assert_eq!(status(&served.ask(&format!("GET /{room}/"), "").await), "401");
            rooms.push(room);
        }
        let elsewhere = served.ask(&format!("POST /{}/login", rooms[0]), &format!("token={OPERATOR}")).await;
        assert!(elsewhere.contains(&format!("location: ../{}/login", rooms[1])), "{elsewhere}");
        let by_proxy = served.ask(&format!("GET /?token={READER}\nHost: fleet.example"), "").await;
        assert!(by_proxy.contains("set-cookie"), "{by_proxy}");
    })
    .await;
}

#[tokio::test]
async fn wrong_tries_are_slowed_and_a_removed_token_ends_its_stream() {
    locally(async {
        let served = serve(with_tokens).await;
        let reader = served.cookie(READER).await;
        let deadline = Instant::now() + Duration::from_secs(60);
        while status(&served.ask("GET /?token=wrong", "").await) != "429" {
            assert!(Instant::now() < deadline);
        }
        assert_eq!(status(&served.ask(&format!("GET /\n{reader}"), "").await), "200", "who is in stays in");

        let mut stream = TcpStream::connect(served.address).await.unwrap();
        stream
            .write_all(
                format!("GET /changes HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{reader}\r\n\r\n")
                    .as_bytes(),
            )
            .await
            .unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'H');
        std::fs::remove_file(served.agent.directory.path().join("readers")).unwrap();
        let mut rest = String::new();
        tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut rest))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            rest.matches("<h2>Zones and environments").count(),
            1,
            "what has not changed is sent once: {rest}"
        );
        assert_eq!(status(&served.ask(&format!("GET /\n{reader}"), "").await), "401");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_browser_that_never_reads_loses_its_place() {
    locally(async {
        let served = serve(with_tokens).await;
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        // More pages than the sockets' buffers take.
        let requests =
            format!("GET /page.js HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {READER}\r\n\r\n")
                .repeat(1_000);
        let ends = async { while stream.write_all(requests.as_bytes()).await.is_ok() {} };
        tokio::time::timeout(Duration::from_secs(86_400), ends).await.expect("the server hangs up");
    })
    .await;
}

type Certified = (Certificate, Issuer<'static, KeyPair>);

fn certificate(name: &str, by: Option<&Certified>) -> Certified {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = if by.is_none() { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::NoCa };
    let made = match by {
        Some((_, issuer)) => params.signed_by(&key, issuer),
        None => params.self_signed(&key),
    };
    (made.unwrap(), Issuer::new(params, key))
}

#[tokio::test]
async fn a_client_certificate_has_the_role_of_its_authority() {
    locally(async {
        let [readers, operators, strangers] =
            ["readers", "operators", "strangers"].map(|name| certificate(name, None));
        let (own, holder) = certificate("localhost", Some(&readers));
        let served = serve(|agent| WebConfig {
            certificate: file(agent, "own.pem", &own.pem()),
            certificate_key: file(agent, "own.key", &holder.key().serialize_pem()),
            client_authority: file(agent, "readers.pem", &readers.0.pem()),
            operator_authority: file(agent, "operators.pem", &operators.0.pem()),
            ..loopback()
        })
        .await;
        assert!(served.ask("GET /", "").await.contains("needs https"));
        // Its first line would make a token that everybody knows.
        let mistaken = WebConfig { token_file: file(&served.agent, "tokens", &own.pem()), ..loopback() };
        assert!(Access::new(mistaken, None).is_err_and(|problem| problem.why.contains("a certificate")));
        for (authority, expected) in [
            (None, ["401"; 2]),
            (Some(&readers), ["200", "403"]),
            (Some(&operators), ["200"; 2]),
            (Some(&strangers), ["none"; 2]),
        ] {
            let mut roots = RootCertStore::empty();
            roots.add(readers.0.der().clone()).unwrap();
            let builder =
                ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
            let builder =
                builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
            let client = match authority.map(|authority| certificate("bob", Some(authority))) {
                Some((bob, holder)) => builder
                    .with_client_auth_cert(
                        vec![bob.der().clone()],
                        PrivateKeyDer::try_from(holder.key().serialize_der()).unwrap(),
                    )
                    .unwrap(),
                None => builder.with_no_client_auth(),
            };
            let connector = TlsConnector::from(Arc::new(client));
            for (line, expected) in
                ["GET /".to_owned(), format!("GET /sign?order=pause&{}", served.id)].iter().zip(expected)
            {
                let stream = TcpStream::connect(served.address).await.unwrap().compat();
                let answer = exchange(
                    connector.connect("localhost".try_into().unwrap(), stream).await.unwrap().compat(),
                    line,
                    "",
                )
                .await;
                assert_eq!(status(&answer), expected, "{answer}");
                assert!(!answer.contains("name=\"ticket\"") || answer.contains("bob, from the web page"));
            }
        }
    })
    .await;
}
