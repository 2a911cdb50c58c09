//! What an agent measures of real processes, and what it says when it cannot.

use std::net::SocketAddr;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use groundswell_protocol::measure::condition::Condition;
use groundswell_protocol::measure::{ONE, Value};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::{SLEEPS, Story, http_service, read};

const MEGABYTE: Value = 1_000_000 * ONE;
/// Makes the agent measure every second.
const OFTEN: &str = "scaling = { cpu = 64, up_after = '1s' }";

impl Story {
    async fn condition(&self) -> Option<Condition> {
        let components = self.fleet.client(0).status().await.ok()?.node.components;
        components.into_iter().find(|found| found.component.as_str() == "web")?.condition
    }

    async fn until_value(&self, metric: &str, range: impl RangeBounds<Value>) {
        self.until(metric, async || {
            let values = self.condition().await?.values;
            values.into_iter().find(|found| found.metric == metric && range.contains(&found.value))
        })
        .await;
    }

    async fn until_missing(&self, words: &str) {
        self.until_web(words, |view| view.measuring.iter().any(|sentence| sentence.contains(words))).await;
    }
}

/// Answers each request with what `page` makes of its first line.
fn serve(listener: TcpListener, page: impl Fn(&str) -> String + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
            let body = page(head.lines().next().unwrap_or_default());
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_whole_process_tree_is_measured_and_each_version_anew() {
    let mut story = Story::begin(1, OFTEN).await;
    story.plan =
        "trial_s = 1\nprobes = [{ http = { path = '/health' }, period_ms = 200, timeout_ms = 5000 }]";
    let (address, server, definition) = http_service();
    let definition = format!("{definition}resources.memory_max = '1 GB'");
    // Both leave their parent. The file fills only the page cache.
    let hogs = r#"(sh -c 'x=$(head -c 60000000 /dev/zero | tr "\0" a); sleep 600; :' &)
        (sh -c 'head -c 200000000 /dev/zero > $CACHE_DIRECTORY/big; while [ ! -e $STATE_DIRECTORY/rest ]; do :; done' &)"#;
    story.release("web", "1", &format!("{hogs}\n{server}"), &definition).await;
    story.until_value("cpu", ONE / 1_000..=ONE).await;
    std::fs::write(story.data("state/web/rest"), "").expect("written");
    story.until_value("cpu", ..ONE / 1_000).await;
    story.until_value("memory_bytes", 60 * MEGABYTE..200 * MEGABYTE).await;
    story.until_value("memory", ONE * 6 / 100..ONE / 5).await;
    story.until_value("disk", 1..=ONE).await;
    story.until_value("probe_latency", 1..5 * ONE).await;
    // The service closes a silent connection after a while.
    let reconnect = async {
        loop {
            let _clients = futures::future::try_join_all([address; 5].map(TcpStream::connect))
                .await
                .expect("connections");
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    };
    tokio::select! {
        () = story.until_value("connections", 5 * ONE..=6 * ONE) => {}
        () = reconnect => {}
    }
    let pid = story.until_web_runs("1").await;
    kill_process(Pid::from_raw(pid.cast_signed()).expect("a pid"), Signal::KILL).expect("killed");
    story.until_value("restarts", ONE..=ONE).await;

    story.release("web", "2", &server, &definition).await;
    story.until_value("restarts", 0..=0).await;
    story.until_value("memory_bytes", 1..30 * MEGABYTE).await;
    assert_eq!(story.until_web("a view", |_| true).await.measuring, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_and_queries_give_numbers_or_reasons_and_one_that_hangs_delays_nothing() {
    let mut story = Story::begin(1, OFTEN).await;
    story.plan = r#"trial_s = 1
        rules = [
            { metric = 'jobs', command = ['sh', '-c', 'echo noise >&2; cat $STATE_DIRECTORY/jobs'], above = 9, then = 'warn' },
            { metric = 'stuck', command = ['sleep', '600'], above = 9, then = 'warn' },
            { metric = 'lag', query = 'lag{of="${SWELL_COMPONENT}_${SWELL_VERSION}"}', above = 9, then = 'warn' },
        ]"#;
    story.release("web", "1", SLEEPS, "").await;
    story.until_missing("No such file").await;
    std::fs::write(story.data("state/web/jobs"), "2,5\n").expect("written");
    story.until_missing("decimal point").await;
    std::fs::write(story.data("state/web/jobs"), " 2.5e0\r\n").expect("written");
    story.until_value("jobs", ONE * 5 / 2..=ONE * 5 / 2).await;
    story.until_missing("stuck cannot be measured: `sleep 600` did not end within").await;
    story.until_missing("set prometheus").await;

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (config, address) = (story.data("../agent.toml"), listener.local_addr().expect("an address"));
    serve(listener, |request| {
        let value = if request.contains("web_1") { 7 } else { 0 };
        format!(r#"{{"status":"success","data":{{"resultType":"scalar","result":[0,"{value}"]}}}}"#)
    });
    std::fs::write(&config, format!("prometheus = 'http://{address}'\n{}", read(&config))).expect("written");
    assert_eq!(story.fleet.client(0).reload().await.expect("reloaded").changed, ["prometheus"]);
    story.until_value("lag", 7 * ONE..=7 * ONE).await;
    assert_eq!(read(&story.fleet.machines()[0].log()).matches("decimal point").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_endpoint_is_found_and_its_errors_outlast_a_release_and_the_agent() {
    let mut story = Story::begin(1, OFTEN).await;
    story.plan = "trial_s = 1\nobjective = { target = '50%', over = '2m' }";
    let [admin, sql]: [SocketAddr; 2] = [(); 2].map(|()| http_service().0);
    let ports = format!(
        "[ports]\nsql = {{ address = '{sql}', opened_by = 'program' }}\nadmin = {{ address = '{admin}', opened_by = 'program' }}"
    );
    story.release("web", "1", SLEEPS, &ports).await;
    let (asked, failed) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let (counts, failures) = (Arc::clone(&asked), Arc::clone(&failed));
    let server = serve(TcpListener::bind(admin).await.expect("its port"), move |_| {
        let (good, bad) = (counts.fetch_add(1, Ordering::Relaxed) * 1_000, failures.load(Ordering::Relaxed));
        format!(
            "# TYPE http_requests_total counter\nhttp_requests_total{{code=\"200\"}} {good}\nhttp_requests_total{{code=\"500\"}} {bad}\n"
        )
    });
    let database = std::net::TcpListener::bind(sql).expect("its port");
    story.until_value("requests", ONE..).await;
    failed.store(7, Ordering::Relaxed);
    story.until_value("error_ratio", 1..ONE / 100).await;
    let until_counted = async |story: &Story| {
        let is_counted = |condition: &Condition| condition.budget.is_some_and(|budget| budget.bad == 7);
        story.until("seven errors", async || story.condition().await.filter(is_counted)).await;
    };
    until_counted(&story).await;
    database.set_nonblocking(true).expect("set");
    assert!(database.accept().is_err(), "nobody has knocked");
    server.abort();
    drop((database, server.await));
    story.publish("web", "2", SLEEPS, &ports);
    story.until_web_runs("2").await;
    let is_saved =
        || read(&story.data("services/web/served")).lines().any(|line| line.split(' ').nth(2) == Some("7"));
    story.until("a saved budget", async || is_saved().then_some(())).await;
    story.kill_and_start_agent().await;
    until_counted(&story).await;
}
