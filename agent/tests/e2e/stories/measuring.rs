//! What an agent measures of real processes, and what it says when it cannot.

use std::net::SocketAddr;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use groundswell_protocol::measure::condition::Condition;
use groundswell_protocol::measure::{ONE, Value};
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::{begin, http_service};
use crate::support::{Fleet, SLEEPS, block_on, free_address, read, signal, spawn, until, write};

const MEGABYTE: Value = 1_000_000 * ONE;
/// Makes the agent measure every second.
const OFTEN: &str = "scaling = { cpu = 64, up_after = '1s' }";

impl Fleet {
    fn condition(&self) -> Option<Condition> {
        let components = self.machine(0).status()?.node.components;
        components.into_iter().find(|found| found.component.as_str() == "web")?.condition
    }

    fn until_value(&self, metric: &str, range: impl RangeBounds<Value>) {
        until(metric, || {
            let values = self.condition()?.values;
            values.into_iter().find(|found| found.metric == metric && range.contains(&found.value))
        });
    }

    fn until_missing(&self, words: &str) {
        self.until_web(words, |view| view.measuring.iter().any(|sentence| sentence.contains(words)));
    }
}

/// Answers each request with what `page` makes of its first line.
fn serve(listener: TcpListener, page: impl Fn(&str) -> String + Send + 'static) -> JoinHandle<()> {
    spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let mut head = String::new();
            while stream.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
            let body = page(head.lines().next().unwrap_or_default());
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    })
}

#[test]
fn the_whole_process_tree_is_measured_and_each_version_anew() {
    let mut fleet = begin(1, OFTEN);
    fleet.plan =
        "trial_s = 1\nprobes = [{ http = { path = '/health' }, period_ms = 200, timeout_ms = 5000 }]"
            .to_owned();
    let (address, server, definition) = http_service();
    let definition = format!("{definition}resources.memory_max = '1 GB'");
    // Both leave their parent. The file fills only the page cache.
    let hogs = r#"(sh -c 'x=$(head -c 60000000 /dev/zero | tr "\0" a); sleep 600; :' &)
        (sh -c 'head -c 200000000 /dev/zero > $CACHE_DIRECTORY/big; while [ ! -e $CACHE_DIRECTORY/rest ]; do :; done' &)"#;
    fleet.release("web", "1", &format!("{hogs}\n{server}"), &definition);
    fleet.until_value("cpu", ONE / 1_000..=ONE);
    write(fleet.data("cache/web/rest"), "");
    fleet.until_value("cpu", ..ONE / 1_000);
    fleet.until_value("memory_bytes", 60 * MEGABYTE..200 * MEGABYTE);
    fleet.until_value("memory", ONE * 6 / 100..ONE / 5);
    fleet.until_value("disk", 1..=ONE);
    fleet.until_value("probe_latency", 1..5 * ONE);
    // The service closes a silent connection after a while.
    let reconnecting = spawn(async move {
        loop {
            let _clients = futures::future::try_join_all([address; 5].map(TcpStream::connect))
                .await
                .expect("connections");
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    });
    fleet.until_value("connections", 5 * ONE..=6 * ONE);
    reconnecting.abort();
    let pid = fleet.until_web_runs("1");
    signal(pid, Signal::KILL);
    fleet.until_value("restarts", ONE..=ONE);

    fleet.release("web", "2", &server, &definition);
    fleet.until_value("restarts", 0..=0);
    fleet.until_value("memory_bytes", 1..30 * MEGABYTE);
    assert_eq!(fleet.until_web("a view", |_| true).measuring, [""; 0]);
}

#[test]
fn commands_and_queries_give_numbers_or_reasons_and_one_that_hangs_delays_nothing() {
    let mut fleet = begin(1, OFTEN);
    fleet.plan = r#"trial_s = 1
        rules = [
            { metric = 'jobs', command = ['sh', '-c', 'echo noise >&2; cat $CACHE_DIRECTORY/jobs'], above = 9, then = 'warn' },
            { metric = 'stuck', command = ['sleep', '600'], above = 9, then = 'warn' },
            { metric = 'lag', query = 'lag{of="${SWELL_COMPONENT}_${SWELL_VERSION}"}', above = 9, then = 'warn' },
        ]"#.to_owned();
    fleet.release("web", "1", SLEEPS, "");
    fleet.until_missing("No such file");
    write(fleet.data("cache/web/jobs"), "2,5\n");
    fleet.until_missing("decimal point");
    write(fleet.data("cache/web/jobs"), " 2.5e0\r\n");
    fleet.until_value("jobs", ONE * 5 / 2..=ONE * 5 / 2);
    fleet.until_missing("stuck cannot be measured: `sleep 600` did not finish within");
    fleet.until_missing("set prometheus");

    let listener = block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
    let address = listener.local_addr().expect("an address");
    serve(listener, |request| {
        let value = if request.contains("web_1") { 7 } else { 0 };
        format!(r#"{{"status":"success","data":{{"resultType":"scalar","result":[0,"{value}"]}}}}"#)
    });
    fleet.machine(0).prepend(&format!("prometheus = 'http://{address}'"));
    assert_eq!(block_on(fleet.client(0).reload()).expect("reloaded").changed, ["prometheus"]);
    fleet.until_value("lag", 7 * ONE..=7 * ONE);
    assert_eq!(fleet.machine(0).log().matches("decimal point").count(), 1);
}

#[test]
fn the_endpoint_is_found_and_its_errors_outlast_a_release_and_the_agent() {
    let mut fleet = begin(1, OFTEN);
    fleet.plan = "trial_s = 1\nobjective = { target = '50%', over = '2m' }".to_owned();
    let [admin, sql]: [SocketAddr; 2] = [(); 2].map(|()| free_address());
    let ports = format!(
        "[ports]\nsql = {{ address = '{sql}', opened_by = 'program' }}\nadmin = {{ address = '{admin}', opened_by = 'program' }}"
    );
    fleet.release("web", "1", SLEEPS, &ports);
    let asked = Arc::new(AtomicU64::new(0));
    let failed = Arc::new(AtomicU64::new(0));
    let counts = Arc::clone(&asked);
    let failures = Arc::clone(&failed);
    let server = serve(block_on(TcpListener::bind(admin)).expect("its port"), move |_| {
        let good = counts.fetch_add(1, Ordering::Relaxed) * 1_000;
        let bad = failures.load(Ordering::Relaxed);
        format!(
            "# TYPE http_requests_total counter\nhttp_requests_total{{code=\"200\"}} {good}\nhttp_requests_total{{code=\"500\"}} {bad}\n"
        )
    });
    let database = std::net::TcpListener::bind(sql).expect("its port");
    fleet.until_value("requests", ONE..);
    failed.store(7, Ordering::Relaxed);
    fleet.until_value("error_ratio", 1..ONE / 100);
    let until_counted = |fleet: &Fleet| {
        let is_counted = |condition: &Condition| condition.budget.is_some_and(|budget| budget.bad == 7);
        until("seven errors", || fleet.condition().filter(is_counted));
    };
    until_counted(&fleet);
    database.set_nonblocking(true).expect("set");
    assert!(database.accept().is_err(), "nobody has knocked");
    server.abort();
    drop((database, block_on(server)));
    fleet.publish("web", "2", SLEEPS, &ports);
    fleet.until_web_runs("2");
    let is_saved =
        || read(fleet.data("services/web/served")).lines().any(|line| line.split(' ').nth(2) == Some("7"));
    until("a saved budget", is_saved);
    fleet.crash_and_restart(0);
    until_counted(&fleet);
}
