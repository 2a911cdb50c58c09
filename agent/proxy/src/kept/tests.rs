//! Collects from a small server on loopback, and reads what was kept.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use groundswell_http::Body;
use groundswell_http::server::{Handler, Limits, serve};
use groundswell_protocol::digest::Digest;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::{Reader, Root, Source, Store, collect};

const SCRIPT: &str = "/assets/a-B4xQ9aZk.js";
const LIMITS: Limits =
    Limits { connections: 8, buffer: 1 << 16, head_time: Duration::from_secs(30), unread_time: None };

struct Service {
    slot: PathBuf,
    store: Store,
    _folder: tempfile::TempDir,
}

fn answer(status: u16, kind: &str) -> Response<Body> {
    Response::builder().status(status).header("content-type", kind).body(Body::from("code")).unwrap()
}

fn script_if(is_served: bool) -> Response<Body> {
    answer(if is_served { 200 } else { 404 }, "text/javascript")
}

impl Service {
    fn with(files: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let slot = folder.path().join("slots/1");
        for file in files {
            let path = slot.join(file.trim_start_matches('/'));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "code").unwrap();
        }
        let store = Store::beside(&slot).unwrap();
        store.create().unwrap();
        Self { slot, store, _folder: folder }
    }

    async fn collect(&self, version: u8, program: fn(&str) -> Response<Body>) -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let source = Source {
            version: Digest::of(&[version]),
            root: Root::Folder(self.slot.clone()),
            address: listener.local_addr()?,
            hosts: vec!["staging.test".to_owned(), "shop.test".to_owned()],
        };
        let handler = Handler::new(move |request: Request<Incoming>| {
            let is_known = request.headers()["host"] == "shop.test";
            std::future::ready(if is_known {
                program(request.uri().path())
            } else {
                answer(400, "text/html")
            })
        });
        tokio::select! {
            outcome = collect(&self.store, source) => outcome,
            () = serve(listener, LIMITS, handler, CancellationToken::new()) => unreachable!(),
        }
    }

    async fn serves(&self, path: &str) -> bool {
        Reader::beside(&self.slot).unwrap().answer(Request::get(path).body(()).unwrap()).await.is_some()
    }

    fn set_age(&self, hours: u64) {
        for entry in fs::read_dir(&self.store.folder).unwrap() {
            let time = SystemTime::now() - Duration::from_secs(hours * 3_600);
            File::open(entry.unwrap().path()).unwrap().set_modified(time).unwrap();
        }
    }
}

#[tokio::test]
async fn files_are_found_where_frameworks_serve_them() {
    const PATHS: [&str; 4] = [
        "/_next/static/%5Bid%5D/page.js",
        "/static/css/a.28cb0dcd.css",
        "/odd/main-B4xQ9aZk.js",
        "/odd/lazy-Cj7Lm2Pw.js",
    ];
    let service = Service::with(&[
        "app/.next/static/[id]/page.js",
        "collected/css/a.28cb0dcd.css",
        "out/main-B4xQ9aZk.js",
        "out/lazy-Cj7Lm2Pw.js",
        "out/server-Cj7Lm2Pw.js",
    ]);
    let program = |path: &str| match path {
        "/" => Response::new(Body::from("<script src='/odd/main-B4xQ9aZk.js'>")),
        _ => script_if(PATHS.contains(&path)),
    };
    service.collect(1, program).await.unwrap();
    for path in PATHS {
        assert!(service.serves(path).await, "{path}");
    }
    assert!(service.serves("/_next/static/[id]/page.js").await);
    assert!(!service.serves("/odd/server-Cj7Lm2Pw.js").await);
}

#[tokio::test]
async fn what_a_later_version_refuses_is_withdrawn() {
    let refusals: [fn(&str) -> Response<Body>; 4] = [
        |_| answer(401, "text/javascript"),
        |_| answer(404, "text/javascript"),
        |_| answer(200, "text/html"),
        |_| Response::builder().header("cache-control", "private").body(Body::from("code")).unwrap(),
    ];
    for refusal in refusals {
        let service = Service::with(&[SCRIPT]);
        service.collect(1, |path| script_if(path == SCRIPT)).await.unwrap();
        assert!(service.serves(SCRIPT).await);
        service.collect(2, refusal).await.unwrap();
        assert!(!service.serves(SCRIPT).await);
    }
}

#[tokio::test]
async fn a_failing_program_is_asked_again_and_a_file_lasts_a_day_from_its_renewal() {
    let service = Service::with(&[SCRIPT]);
    assert!(service.collect(1, |_| answer(503, "text/plain")).await.is_err());
    assert!(!service.store.renew(Digest::of(&[1])));
    service.collect(1, |path| script_if(path == SCRIPT)).await.unwrap();

    service.set_age(24);
    service.store.prune().unwrap();
    assert!(service.serves(SCRIPT).await);
    service.set_age(26);
    assert!(!service.serves(SCRIPT).await);
    assert!(service.store.renew(Digest::of(&[1])));
    assert!(service.serves(SCRIPT).await);
    service.set_age(26);
    service.store.prune().unwrap();
    assert_eq!(fs::read_dir(&service.store.folder).unwrap().count(), 0);
}
