//! PromQL against a real Prometheus on loopback, and against servers that only pretend.

use groundswell_config::prometheus::PrometheusServer;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::{Child, Command};

use super::*;
use crate::server::{query, query_trusting};

/// bcrypt of `p@ss/word`.
const PASSWORD_HASH: &str = "$2b$04$abcdefghijklmnopqrstuu0XroNCGUfAAHJrMW8SdeeQjXLdlfjF2";

fn server(url: &str) -> PrometheusServer {
    url.parse().expect("URL")
}

fn configured(lines: &str, folder: &Path) -> Result<PrometheusServer, impl std::fmt::Debug + use<>> {
    let config = groundswell_config::Config::parse(&format!("data = 'd'\nfleet = 'f'\n{lines}"), folder);
    config.map(|config| config.prometheus.expect("a server"))
}

fn one_with(more: &str) -> Vec<u8> {
    response(
        200,
        "",
        format!(r#"{{"status":"success",{more}"data":{{"resultType":"scalar","result":[0,"1"]}}}}"#),
    )
}

/// Starts `prometheus` with the files in `folder`.
fn start_prometheus(folder: &Path, config: &str, arguments: &[&str]) -> (Child, SocketAddr) {
    fs::write(folder.join("prometheus.yml"), config).expect("configuration");
    let address =
        std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("port");
    let child = Command::new("prometheus")
        .current_dir(folder)
        .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"])
        .arg(format!("--web.listen-address={address}"))
        .args(arguments)
        .stdin(Stdio::null())
        .stderr(fs::File::create(folder.join("log")).expect("log"))
        .kill_on_drop(true)
        .spawn()
        .expect("prometheus is installed");
    (child, address)
}

async fn wait_for(
    server: &PrometheusServer,
    query: &str,
    authorities: Option<&PathBuf>,
    folder: &Path,
) -> Value {
    let began = Instant::now();
    loop {
        match query_trusting(server, query, PATIENCE, authorities.cloned()).await {
            Ok(value) => return value,
            Err(failure) => {
                assert!(
                    began.elapsed() < PATIENCE,
                    "{failure}: {:?}",
                    fs::read_to_string(folder.join("log"))
                );
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn a_real_server_answers_about_what_it_scraped() {
    let target =
        Server::answering(vec![response(200, "Content-Type: text/plain\r\n", requests(196, 4))]).await;
    let config = format!(
        "scrape_configs:\n- job_name: shop\n  scrape_interval: 1s\n  static_configs:\n  - targets: ['{}']\n",
        target.address
    );
    let folder = tempfile::tempdir().expect("folder");
    let (_child, address) = start_prometheus(folder.path(), &config, &["--web.route-prefix=/prefix"]);
    let prometheus = server(&format!("http://{address}/prefix/"));
    let ratio = "sum(http_requests_total{code=~\"5.+\"}) # errors & more\n  / sum(http_requests_total)";
    assert_eq!(wait_for(&prometheus, ratio, None, folder.path()).await, ONE / 50);
    assert_eq!(query(&prometheus, "1 + -2.5", PATIENCE).await, Ok(-3 * ONE / 2));
    assert_eq!(query(&prometheus, "absent_name or vector(0)", PATIENCE).await, Ok(0));
    let cases = [
        ("absent_name", Missing::NotExposed, "no series"),
        ("http_requests_total", Missing::TooManySeries, "2 series"),
        ("vector(0) / 0", Missing::NotANumber, "NaN"),
        ("1 / 0", Missing::NotANumber, "+Inf"),
        ("up[1m]", Missing::QueryFailed, "range"),
        ("\"5\"", Missing::QueryFailed, "text"),
        ("sum(", Missing::QueryFailed, "parse error"),
    ];
    for (query, missing, words) in cases {
        assert_fails(crate::query(&prometheus, query, PATIENCE).await, missing, words);
    }
    let without_prefix = server(&format!("http://{address}"));
    assert_fails(query(&without_prefix, "1", PATIENCE).await, Missing::QueryFailed, "404");
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn a_real_server_with_tls_and_a_password() {
    let folder = tempfile::tempdir().expect("folder");
    let write = |name: &str, text: &str| {
        fs::write(folder.path().join(name), text).expect("file");
        folder.path().join(name)
    };
    let certificate = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("certificate");
    let own = certificate();
    let trusted = Some(write("cert.pem", &own.cert.pem()));
    write("key.pem", &own.signing_key.serialize_pem());
    let tls = "tls_server_config: {cert_file: cert.pem, key_file: key.pem}";
    write("web.yml", &format!("{tls}\nbasic_auth_users: {{ada: '{PASSWORD_HASH}'}}\n"));
    let (_child, address) = start_prometheus(folder.path(), "", &["--web.config.file=web.yml"]);
    let prometheus = server(&format!("https://ada:p%40ss%2Fword@{address}"));
    assert_eq!(wait_for(&prometheus, "7", trusted.as_ref(), folder.path()).await, 7 * ONE);

    let wrong =
        query_trusting(&server(&format!("https://ada:secret@{address}")), "7", PATIENCE, trusted).await;
    assert!(!format!("{wrong:?}").contains("secret"));
    assert_fails(wrong, Missing::QueryFailed, "401");
    for (authorities, words) in
        [(certificate().cert.pem(), "invalid peer certificate"), (String::new(), "no cert")]
    {
        let result = query_trusting(&prometheus, "7", PATIENCE, Some(write("other.pem", &authorities))).await;
        assert_fails(result, Missing::QueryFailed, words);
    }
}

#[tokio::test]
async fn other_answers_are_named_and_a_redirect_is_not_followed() {
    let cases = [
        (response(302, "Location: /login\r\n", ""), Missing::Redirected, "/login"),
        (response(200, "", "<html>"), Missing::QueryFailed, "not as Prometheus does"),
        (response(200, "", "[".repeat(60_000)), Missing::QueryFailed, "not as Prometheus does"),
        (response(200, "", " ".repeat(1 << 20)), Missing::TooLarge, "64 KiB"),
        (response(503, "", r#"{"status":"error","errorType":"timeout"}"#), Missing::TooSlow, "timed out"),
    ];
    for (answer, missing, words) in cases {
        let fake = Server::answering(vec![answer]).await;
        assert_fails(
            query(&server(&format!("http://{}", fake.address)), "1", PATIENCE).await,
            missing,
            words,
        );
        assert_eq!(fake.requests().len(), 1);
    }
    let silent = Server::start(|mut stream, _| async move { drop(stream.read_u8().await) }).await;
    let result = query(&server(&format!("http://{}", silent.address)), "1", Duration::from_millis(100)).await;
    assert_fails(result, Missing::TooSlow, "100ms");
}

#[tokio::test]
async fn an_answer_that_may_lack_data_is_no_number() {
    for (more, doubt) in [
        (r#""warnings":["PromQL info: a name","store eu is down"],"#, Some("store eu is down")),
        (r#""isPartial":true,"#, Some("partial")),
        (r#""warnings":["PromQL info: metric might not be a counter"],"infos":["a"],"#, None),
        (r#""warnings":[],"isPartial":false,"#, None),
    ] {
        let fake = Server::answering(vec![one_with(more)]).await;
        let result = query(&server(&format!("http://{}", fake.address)), "1", PATIENCE).await;
        match doubt {
            Some(words) => assert_fails(result, Missing::QueryFailed, words),
            None => assert_eq!(result, Ok(ONE)),
        }
    }
}

#[tokio::test]
async fn a_query_takes_its_token_and_tenant_through_a_proxy() {
    let echo = response(400, "", r#"{"status":"error","error":"sesame-second is too old"}"#);
    let proxy = Server::answering(vec![one_with(""), echo]).await;
    let folder = tempfile::tempdir().expect("folder");
    let lines = format!(
        "[prometheus]\nurl = 'http://mimir.invalid/prometheus'\ntoken = 'file:token'\nproxy = 'http://{}'\n\
         headers = {{ X-Scope-OrgID = 'shop' }}",
        proxy.address
    );
    let mimir = configured(&lines, folder.path()).expect("a server");
    assert_fails(query(&mimir, "1", PATIENCE).await, Missing::QueryFailed, "token");
    fs::write(folder.path().join("token"), "sesame-first\n").expect("file");
    assert_eq!(query(&mimir, "1", PATIENCE).await, Ok(ONE));
    fs::write(folder.path().join("token"), "Bearer sesame-second").expect("file");
    assert_fails(query(&mimir, "1", PATIENCE).await, Missing::QueryFailed, "*** is too old");
    for (request, token) in proxy.requests().iter().zip(["first", "second"]) {
        let request = request.to_lowercase();
        assert!(
            request.starts_with("get http://mimir.invalid/prometheus/api/v1/query?query=1&"),
            "{request}"
        );
        assert!(request.contains(&format!("\nauthorization: bearer sesame-{token}\r")), "{request}");
        assert!(request.contains("\nx-scope-orgid: shop\r"), "{request}");
    }
    let twice = configured(&lines.replace("X-Scope-OrgID", "authorization"), folder.path());
    assert!(format!("{:?}", twice.expect_err("a mistake")).contains("keep one"));
}

#[test]
fn a_url_is_read_as_people_write_it_and_its_password_is_never_shown() {
    let cases = [
        (" HTTP://Host:9090/ ", "http://host:9090"),
        ("http://[::1]:9090/a/api/v1/query", "http://[::1]:9090/a"),
        ("https://ada:secret@host/a/?token=secret", "https://ada:***@host/a"),
        ("https://secret@host", "https://***@host"),
    ];
    for (text, shown) in cases {
        assert_eq!(server(text).to_string(), shown);
        assert_eq!(format!("{:?}", server(text)), format!("PrometheusServer({shown})"));
    }
    for text in ["", "host:9090", "ftp://ada:secret@host", "http://", "http://ada:12/secret@host"] {
        let why = text.parse::<PrometheusServer>().expect_err(text).to_string();
        assert!(why.contains("write it like") && !why.contains("secret"), "{why}");
    }
    assert_eq!(
        configured("prometheus = 'http://host'", Path::new("/")).expect("a server"),
        server("http://host/")
    );
}
