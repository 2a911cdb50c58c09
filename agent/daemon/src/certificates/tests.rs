//! Fronts on a network in memory. One server on loopback plays their HTTP port, and an authority that limits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::Response;
use groundswell_api::calls::{Call, Request as _, request};
use groundswell_http::Body;
use groundswell_http::server::{Handler, Limits, serve};
use groundswell_protocol::certificates::{Cause, Certificate, Failure};
use groundswell_protocol::digest::Digest;
use groundswell_proxy::front::table::CHALLENGE_PATH;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::authority::Authority;
use super::name::Name;
use super::{Certificates, Held, Wanted, keys, order, sharing};
use crate::testing::TestMembers;

const HOST: &str = "shop.localhost";
const PATIENCE: Duration = Duration::from_secs(120);
/// The authority's clock, which is decades from the machine's.
const DATE: &str = "Sun, 09 Sep 2001 01:46:40 GMT";
const DATE_IN_SECONDS: u64 = 1_000_000_000;

fn open(members: &TestMembers, number: u8) -> Certificates {
    let part =
        Certificates::new(members.peers(number), members.key(number), &members.config(number, "").data);
    let served = part.clone();
    members.network.serve(members.node(number), move |incoming| {
        let part = served.clone();
        async move {
            let Call::Certificate(request) = incoming.call else { panic!("another call") };
            request::Certificate::answer(&part.answer(incoming.caller, request).await?)
        }
    });
    part
}

fn wanted(members: &TestMembers, fronts: u8, port: u16) -> Wanted {
    Wanted {
        directory: format!("http://127.0.0.1:{port}/directory"),
        roots: None,
        email: None,
        binding: None,
        fronts: (0..fronts).map(|number| members.node(number)).collect(),
        http_port: Some(port),
    }
}

fn want(part: &Certificates, wanted: &Wanted) -> Arc<Name> {
    part.want(BTreeMap::from([(HOST.to_owned(), wanted.clone())]));
    Arc::clone(&part.names.borrow()[HOST])
}

fn held(part: &Certificates) -> Held {
    part.watch().borrow().get(HOST).cloned().unwrap_or_default()
}

async fn until_failure(part: &Certificates, cause: Cause) -> Failure {
    let mut changes = part.watch();
    loop {
        if let Some(failure) = held(part).failure
            && failure.cause == cause
        {
            return failure;
        }
        timeout(PATIENCE, changes.changed()).await.unwrap().unwrap();
    }
}

struct Server {
    port: u16,
    front: Certificates,
    leads_here: AtomicBool,
    /// Challenges are redirected to `/moved`.
    redirects: AtomicBool,
    /// Orders are refused, and not limited.
    refuses: AtomicBool,
    is_up: AtomicBool,
    /// The next request for an account is told to come back in a second.
    is_busy: AtomicBool,
    orders: AtomicUsize,
}

impl Server {
    async fn start(front: Certificates) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Arc::new(Self {
            port,
            front,
            leads_here: false.into(),
            redirects: false.into(),
            refuses: false.into(),
            is_up: false.into(),
            is_busy: false.into(),
            orders: AtomicUsize::new(0),
        });
        let served = Arc::clone(&server);
        let handler = Handler::new(move |request| std::future::ready(served.answer(request.uri().path())));
        let limits = Limits { connections: 32, buffer: 64 << 10, head_time: PATIENCE, unread_time: None };
        tokio::spawn(serve(listener, limits, handler, CancellationToken::new()));
        server
    }

    fn answer(&self, path: &str) -> Response<Body> {
        if path.starts_with(CHALLENGE_PATH) && self.redirects.load(Ordering::SeqCst) {
            let redirect = Response::builder().status(301).header("location", format!("/moved{path}"));
            return redirect.body(Body::empty()).unwrap();
        }
        if let Some(token) = path.trim_start_matches("/moved").strip_prefix(CHALLENGE_PATH) {
            if !self.leads_here.load(Ordering::SeqCst) {
                return Response::new(Body::from("This name is for sale."));
            }
            return Response::new(Body::from(format!(
                "{token}.{}",
                held(&self.front).thumbprint.unwrap_or_default()
            )));
        }

        let url = |path: &str| format!("http://127.0.0.1:{}/{path}", self.port);
        let mut response = Response::builder()
            .header("date", DATE)
            .header("replay-nonce", "n")
            .header("location", url("me"));
        if !self.is_up.load(Ordering::SeqCst) {
            response = response.status(503);
        } else if path == "/account" && self.is_busy.swap(false, Ordering::SeqCst) {
            response = response.status(503).header("retry-after", "1");
        } else if path == "/directory" {
            response = response.header("retry-after", "86400");
        } else if path == "/order" {
            self.orders.fetch_add(1, Ordering::SeqCst);
            if self.refuses.load(Ordering::SeqCst) {
                let problem = json!({ "detail": "no way in" }).to_string();
                return response.status(403).body(Body::from(problem)).unwrap();
            }
            response = response.status(429).header("retry-after", "Mon, 10 Sep 2001 01:46:40 GMT");
        }
        let directory =
            json!({ "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("order") });
        response.body(Body::from(directory.to_string())).unwrap()
    }
}

#[tokio::test]
async fn an_order_waits_for_the_name_and_the_authority_whose_limit_is_shared_and_kept() {
    let members = TestMembers::new(2);
    let parts = [0, 1].map(|number| open(&members, number));
    let server = Server::start(parts[1].clone()).await;
    let wanted = wanted(&members, 2, server.port);
    for part in &parts {
        want(part, &wanted);
        tokio::spawn(part.clone().run());
    }

    assert!(until_failure(&parts[0], Cause::LeadsElsewhere).await.why.contains("A and AAAA"));
    server.leads_here.store(true, Ordering::SeqCst);
    until_failure(&parts[0], Cause::Unreachable).await;
    server.is_up.store(true, Ordering::SeqCst);

    let failure = until_failure(&parts[0], Cause::Limited).await;
    assert!(failure.retry_at.abs_diff(DATE_IN_SECONDS + 86_400) < PATIENCE.as_secs(), "{failure:?}");
    assert_eq!(until_failure(&parts[1], Cause::Limited).await, failure);
    assert_eq!(server.orders.load(Ordering::SeqCst), 1);
    want(&parts[1], &wanted).save().await.unwrap();
    assert_eq!(held(&open(&members, 1)).failure, Some(failure));
}

#[tokio::test]
async fn a_short_wait_that_the_authority_asks_for_fails_no_order() {
    let members = TestMembers::new(1);
    let part = open(&members, 0);
    let server = Server::start(part.clone()).await;
    server.is_up.store(true, Ordering::SeqCst);
    server.is_busy.store(true, Ordering::SeqCst);
    let wanted = wanted(&members, 1, server.port);

    let placed = order::place(&want(&part, &wanted), &wanted, &keys::new_account().unwrap().key).await;
    assert!(placed.is_err_and(|setback| setback.wait == 86_400), "only the limit of a day ends it");
    assert_eq!(server.orders.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_day_that_comes_with_a_success_delays_neither_this_order_nor_the_next() {
    let members = TestMembers::new(1);
    let part = open(&members, 0);
    let server = Server::start(part).await;
    server.is_up.store(true, Ordering::SeqCst);
    let authority = Authority::new(&wanted(&members, 1, server.port), &members.config(0, "").data).unwrap();

    authority.read_directory().await.unwrap();
    assert_eq!(authority.asked_wait(), 0);
    assert_eq!(authority.asked_poll_pause(), Duration::from_secs(15));
}

#[tokio::test]
async fn the_check_follows_a_redirect_and_names_it_when_it_fails() {
    let members = TestMembers::new(1);
    let part = open(&members, 0);
    let server = Server::start(part.clone()).await;
    server.redirects.store(true, Ordering::SeqCst);
    server.is_up.store(true, Ordering::SeqCst);
    want(&part, &wanted(&members, 1, server.port));
    tokio::spawn(part.clone().run());

    let why = until_failure(&part, Cause::LeadsElsewhere).await.why;
    assert!(why.contains("redirects to http://shop.localhost/moved/") && !why.contains("AAAA"), "{why}");
    assert_eq!(server.orders.load(Ordering::SeqCst), 0);
    server.leads_here.store(true, Ordering::SeqCst);
    until_failure(&part, Cause::Limited).await;
}

#[tokio::test]
async fn a_renewal_is_tried_despite_a_failed_check_and_tells_both_reasons() {
    let members = TestMembers::new(1);
    let part = open(&members, 0);
    let server = Server::start(part.clone()).await;
    server.is_up.store(true, Ordering::SeqCst);
    server.refuses.store(true, Ordering::SeqCst);
    let wanted = wanted(&members, 1, server.port);
    let due = Certificate { not_before: 0, not_after: DATE_IN_SECONDS, ..keys::placeholder(HOST).unwrap() };
    want(&part, &wanted).with_record(&wanted.directory, |record| record.succeed(due, &wanted.fronts, 1));
    tokio::spawn(part.clone().run());

    let why = until_failure(&part, Cause::LeadsElsewhere).await.why;
    assert!(why.contains("not as one of its ingresses") && why.contains("no way in"), "{why}");
    assert_eq!(server.orders.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_key_reaches_only_fronts_that_take_part_and_is_sealed_on_disk() {
    let members = TestMembers::new(4);
    let [first, second, declining] = [0, 1, 2].map(|number| open(&members, number));
    let wanted = wanted(&members, 3, 0);
    let made = rcgen::generate_simple_self_signed(vec![HOST.to_owned()]).unwrap();
    let certificate = keys::certificate(HOST, &made.cert.pem(), &made.signing_key.serialize_pem()).unwrap();
    let name = want(&first, &wanted);
    name.with_record(&wanted.directory, |record| record.succeed(certificate, &wanted.fronts, 1));
    want(&second, &wanted);

    let heard = sharing::exchange_with_all(&name, &wanted).await;
    assert!(heard.answers == 2 && heard.has_unready);
    assert!(held(&second).certificate.is_some());
    assert!(held(&declining).certificate.is_none());

    let directory = wanted.directory.clone();
    let request =
        request::Certificate { name: HOST.to_owned(), directory, known: Digest([0; 32]), sealed: None };
    assert!(first.answer(members.node(3), request.clone()).await.is_err());
    assert!(first.answer(members.node(1), request.clone()).await.is_ok());
    members.enrol_first(1);
    assert!(first.answer(members.node(1), request).await.is_err());

    want(&second, &Wanted { directory: "http://127.0.0.1:0/other".to_owned(), ..wanted });
    assert!(held(&second).certificate.is_some(), "it serves until the next authority has issued");

    let path = first.machine.folder.join(HOST);
    assert!(!std::fs::read_to_string(&path).unwrap().contains("PRIVATE KEY"));
    assert!(held(&open(&members, 0)) == held(&first));
    std::fs::write(&path, "damaged").unwrap();
    assert!(held(&open(&members, 0)).certificate.is_none());
}
