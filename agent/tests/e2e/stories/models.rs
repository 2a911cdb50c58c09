//! Models behind their proxy, under clients that keep their connections and never try twice.

use std::collections::{BTreeMap, BTreeSet};

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use groundswell_api::components::Action;
use rustix::process::Signal;
use serde_json::Value;

use super::{begin, http_service};
use crate::support::{Fleet, SLEEPS, assert_root, read, set_mode, signal, until, write};

/// Takes long enough to be under way when its version ends.
const SLOW: u32 = 999_999;
/// Its body comes 10 s after its head.
const STREAMED: u32 = 888_888;

struct Model {
    fleet: Fleet,
    address: SocketAddr,
    ports: String,
}

impl Model {
    fn begin() -> Self {
        let fleet = begin(1, "");
        let (address, _, ports) = http_service();
        Self { fleet, address, ports }
    }

    /// `more` goes under `[model]`.
    fn publish(&self, version: &str, flaw: &str, more: &str) {
        let line = |number: u32| {
            format!(r#"{{"request": {number}, "expect": "{}"}}"#, ["even", "odd"][number as usize % 2])
        };
        let set = (0..100).map(line).collect::<Vec<_>>().join("\r\n");
        let files = [("model.py", include_str!("model_server.py")), ("set.jsonl", &set)];
        let definition = format!(
            "{}environment.PORT = '${{SWELL_PORT_HTTP}}'\n[model]\npath = '/predict'\nlabel = '/label'\nscore = '/score'\n{more}",
            self.ports
        );
        self.fleet.add_files("web", version, &files);
        self.fleet.publish("web", version, &format!("exec python3 model.py $PORT {flaw}"), &definition);
    }

    fn release(&self, version: &str, flaw: &str, more: &str) {
        self.publish(version, flaw, more);
        self.fleet.until_confirmed("web", version);
    }

    fn refuse(&self, version: &str, flaw: &str, more: &str, why: &str) {
        self.publish(version, flaw, more);
        self.fleet.until_history(why);
        self.fleet.until_stopped(version);
    }
}

/// Which versions each client has had answers from, in order, and what went wrong.
#[derive(Default)]
struct Seen {
    versions: BTreeMap<u32, Vec<String>>,
    answers: usize,
    failures: Vec<String>,
}

/// They ask until it is dropped.
struct Clients(Arc<Mutex<Seen>>);

impl Clients {
    fn start(address: SocketAddr) -> Self {
        let clients = Self(Arc::default());
        for is_slow in [false, true] {
            let seen = Arc::downgrade(&clients.0);
            std::thread::spawn(move || {
                let mut connection = None;
                for number in 100.. {
                    let client = if is_slow { SLOW } else { number % 20 };
                    let answer = ask(address, &mut connection, client, if is_slow { SLOW } else { number });
                    let Some(seen) = seen.upgrade() else { return };
                    let mut seen = seen.lock().unwrap();
                    seen.answers += 1;
                    match answer {
                        Ok(version) => {
                            let all = seen.versions.entry(client).or_default();
                            all.push(version);
                            all.dedup();
                        }
                        Err(error) => seen.failures.push(error.to_string()),
                    }
                    drop(seen);
                    std::thread::sleep(Duration::from_millis(5));
                }
            });
        }
        clients
    }

    fn seen(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.0.lock().unwrap()
    }

    fn served_by(&self, version: &str) -> BTreeSet<u32> {
        self.seen()
            .versions
            .iter()
            .filter(|(_, all)| all.iter().any(|one| one == version))
            .map(|(client, _)| *client)
            .collect()
    }
}

/// Returns the version that answered.
fn ask(
    address: SocketAddr,
    kept: &mut Option<BufReader<TcpStream>>,
    client: u32,
    number: u32,
) -> io::Result<String> {
    let mut connection = kept.take().map_or_else(|| TcpStream::connect(address).map(BufReader::new), Ok)?;
    let length = number.to_string().len();
    let body = match number % 3 {
        0 => format!("Content-Length: {length}\r\n\r\n{number}"),
        _ => format!("Transfer-Encoding: chunked\r\n\r\n{length}\r\n{number}\r\n0\r\n\r\n"),
    };
    let request = format!("POST /predict?a=1 HTTP/1.1\r\nHost: test\r\nUser: {client}\r\n{body}");
    connection.get_mut().write_all(request.as_bytes())?;
    connection.get_ref().set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut head = String::new();
    while connection.read_line(&mut head)? > 2 {}
    let head = head.to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![
        0;
        length
            .filter(|_| head.starts_with("http/1.1 200"))
            .ok_or_else(|| io::Error::other(head.clone()))?
    ];
    connection.read_exact(&mut body)?;
    *kept = (!head.contains("connection: close")).then_some(connection);
    Ok(serde_json::from_slice::<Value>(&body)?["version"].as_str().unwrap_or_default().to_owned())
}

const VALIDATED: &str = "validation = 'set.jsonl'";

#[test]
fn bad_models_reach_no_client_and_a_good_one_takes_over_without_a_gap() {
    let mut model = Model::begin();
    model.fleet.plan = "trial_s = 2".to_owned();
    model.release("1", "none", VALIDATED);
    let clients = Clients::start(model.address);
    model.fleet.plan = "trial_s = 15\njudge = 2".to_owned();
    model.refuse("2", "worse", VALIDATED, "2 scores 97 % in validation, and 1 scores 100 %");
    model.fleet.until_history(r#"the answer to line 1: {"label": "other""#);
    model.refuse("3", "nan", VALIDATED, "it answers NaN to line 8");
    model.refuse("4", "live-nan", "shadow = '50%'", "it failed in the shadow");
    let command = r#"validation.command = ['python3', '-c', 'import os, urllib.request as u; at = os.environ["SWELL_MODEL_URL"]; print("hello\n", int(b"5" not in u.urlopen(at, b"1").read() and at.endswith(os.environ["SWELL_PORT_HTTP"])))']"#;
    model.refuse("5", "none", command, "5 scores 0 in validation, and 1 scores 1");
    assert!(clients.seen().versions.values().all(|all| all == &["1"]));

    model.publish(
        "6",
        "none",
        "shadow = { share = '50%', agreement = '99%' }\nab = { share = '30%', by = 'User' }\ndrift.for = '2s'",
    );
    model.fleet.until_history("6 has passed the shadow");
    until("a share of clients", || !clients.served_by("6").is_empty());
    assert!(clients.served_by("6").len() < 12);
    model.fleet.until_confirmed("web", "6");
    model.fleet.until_web_runs("6");
    until("all clients", || clients.served_by("6").len() == 21);
    until("its metrics", || {
        let metrics = model.fleet.metrics();
        metrics.contains("metric=\"latency_p95\"") && metrics.contains("metric=\"drift\"")
    });

    model.fleet.crash_and_restart(0);
    model.fleet.until_web_runs("6");
    model.fleet.act("web", &Action::Restart);
    model.fleet.until_web_runs("6");
    assert_eq!(clients.seen().failures, [""; 0]);
    assert!(clients.seen().versions.values().all(|all| all == &["1", "6"]), "{:?}", clients.seen().versions);
}

#[test]
#[ignore = "long"]
fn drift_after_the_rollout_and_a_restart_of_the_agent_sends_a_model_back() {
    let mut model = Model::begin();
    model.fleet.plan = "trial_s = 2".to_owned();
    model.release("1", "none", "");
    let clients = Clients::start(model.address);
    until("a baseline", || clients.seen().answers > 500);
    model.release("2", "drifts", "drift = { for = '2s', then = 'go_back' }");
    model.fleet.until_prints("status", "drift is 0.0");
    model.fleet.kill(0);
    write(model.fleet.data("cache/web/shifted"), "");
    model.fleet.crash_and_restart(0);
    model.fleet.until_prints("status", "2 drifted, so version 1 runs");
    model.fleet.until_web_runs("1");

    model.fleet.act("web", &Action::Restart);
    model.fleet.until_web_runs("2");
    model.fleet.until_prints("status", "drift is 0.0");
    assert_eq!(clients.seen().failures, [""; 0]);
}

#[test]
fn weights_that_do_not_fit_are_refused_before_they_are_fetched() {
    let mut model = Model::begin();
    model.ports += "resources.memory = '100 TiB'\n";
    model.publish("1", "none", "");
    model.fleet.until_prints("status", "MiB of memory, and this machine has");
    if !Path::new("/sys/class/drm").exists() && Command::new("nvidia-smi").output().is_err() {
        model.ports = model.ports.replace("memory = '100 TiB'", "gpu_memory = '1 GiB'");
        model.publish("2", "none", "");
        model.fleet.until_prints("status", "nor AMD's driver shows a GPU");
    }
    assert!(model.fleet.data("components/web/slots").read_dir().into_iter().flatten().next().is_none());
}

#[test]
fn a_server_that_inherits_its_socket_is_validated_without_a_proxy() {
    let model = Model::begin();
    let more = format!("{VALIDATED}\nproxy = false");
    model.release("1", "none", &more);
    let line =
        std::fs::read(format!("/proc/{}/cmdline", model.fleet.until_web_runs("1"))).expect("a process");
    assert!(!String::from_utf8_lossy(&line).contains("model-proxy"));
    model.refuse("2", "worse", &more, "2 scores 97 % in validation, and 1 scores 100 %");
}

#[test]
fn a_model_that_cannot_be_judged_says_why() {
    let mut model = Model::begin();
    model.release("1", "unlabelled", "");
    let _clients = Clients::start(model.address);
    let command =
        r#"validation.command = ['sh', '-c', 'seq 1000 >&2; printf "%s missing\n>\n" key >&2; exit 1']"#;
    model.refuse("2", "none", command, "its command gave no score");
    let log = model.fleet.machine(0).log();
    assert!(log.contains("1000 | key missing | >"), "{log}");

    model.fleet.plan = "trial_s = 6".to_owned();
    let why = "3 stays in the shadow until 20 answers could be compared";
    model.refuse("3", "unlabelled", "shadow = { share = '100%', agreement = '90%' }", why);
    model.fleet.until_history("no answer has a `label` or `score` to compare");
}

#[test]
#[ignore = "needs root"]
fn the_proxy_runs_as_the_models_user() {
    assert_root();
    let mut model = Model::begin();
    set_mode(model.fleet.path(""), 0o755);
    model.ports += "user = 'nobody'\n";
    model.release("1", "none", VALIDATED);
    // Loading a version closes the data folder to other users, but for what their programs need.
    model.fleet.act("web", &Action::Snapshot);
    let pid = model.fleet.until_web_runs("1");
    assert_ne!(std::fs::metadata(format!("/proc/{pid}")).expect("a process").uid(), 0);
    signal(pid, Signal::KILL);
    model.fleet.until_history("is started again");
    until("an answer", || ask(model.address, &mut None, 0, 100).ok());
}

#[test]
#[ignore = "long"]
fn errors_end_a_trial_at_once_and_a_restart_skips_no_step() {
    let mut model = Model::begin();
    model.release("1", "none", "");
    for _ in 0..5 {
        let mut connection = TcpStream::connect(model.address).expect("a connection");
        let upload = format!(
            "POST /predict HTTP/1.1\r\nHost: test\r\nContent-Length: 3000000\r\n\r\n{}",
            "1".repeat(3_000_000)
        );
        // The answer may come before the end.
        let _ = connection.write_all(upload.as_bytes());
        let mut status = [0; 12];
        connection.read_exact(&mut status).expect("an answer");
        assert_eq!(&status, b"HTTP/1.1 413");
    }
    let clients = Clients::start(model.address);
    model.fleet.plan = "trial_s = 60".to_owned();
    model.refuse("2", "errors", "ab = '100%'", "2: 100 % of its answers are errors");
    assert_eq!(clients.seen().failures, [""; 0]);
    model.refuse("3", "breaks", "ab = '100%'", "3: 100 % of its answers are errors");
    drop(clients);

    model.publish("4", "live-nan", "shadow = '100%'");
    model.fleet.until_history("switched from version 1 to 4");
    model.fleet.until_prints("status", "in the shadow of");
    model.fleet.shut_down();
    model.fleet.crash_and_restart(0);
    model.fleet.until_prints("status", "in the shadow of");
    let clients = Clients::start(model.address);
    model.fleet.until_history("4: it failed in the shadow");
    assert!(clients.seen().failures.is_empty() && clients.served_by("4").is_empty());
}

#[test]
fn odd_clients_and_servers_are_no_errors_and_leave_nothing_behind() {
    let mut model = Model::begin();
    model.fleet.plan = "trial_s = 5".to_owned();
    let ask_once = "exec = ['curl', '--fail', '--silent', 'http://${SWELL_ADDRESS_HTTP}'], timeout = '20s'";
    model.ports = model.ports.replace("http = '/health'", ask_once);
    model.release("1", "detaches", "");
    for _ in 0..20 {
        let mut connection = TcpStream::connect(model.address).expect("a connection");
        connection.write_all(b"POST /other HTTP/1.0\r\nContent-Length: 1\r\n\r\n1").expect("sent");
        connection.read_exact(&mut [0; 12]).expect("an answer");
    }
    model.fleet.until_prints("status", "clients post only to other paths");
    let worker = Path::new("/proc").join(read(model.fleet.data("cache/web/worker")).trim());
    assert!(worker.join("cmdline").exists());

    let mut socket = BufReader::new(TcpStream::connect(model.address).expect("a connection"));
    socket.get_ref().set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    let upgrade = b"GET /predict HTTP/1.1\r\nHost: test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    socket.get_mut().write_all(upgrade).expect("sent");
    while socket.read_line(&mut String::new()).expect("a head") > 2 {}
    let mut echo = String::new();
    socket.get_mut().write_all(b"hello\n").expect("sent");
    socket.read_line(&mut echo).expect("an echo");
    assert_eq!(echo, "HELLO\n");

    // Three errors would fail this release.
    model.fleet.plan = "trial_s = 8".to_owned();
    model.publish("2", "unlabelled", "ab = '100%'");
    let clients = Clients::start(model.address);
    until("its answers", || !clients.served_by("2").is_empty());
    for _ in 0..20 {
        let mut connection = TcpStream::connect(model.address).expect("a connection");
        let begun = b"POST /predict HTTP/1.1\r\nHost: test\r\nContent-Length: 500\r\n\r\n1";
        connection.write_all(begun).expect("sent");
    }
    model.fleet.until_confirmed("web", "2");
    model.fleet.until_prints("status", "its answers have nothing where `label` and `score` point");

    // It ends within the timeout, which is half of the grace.
    assert_eq!(socket.read_line(&mut echo).expect("its end"), 0);
    let has_ended = || std::fs::read(worker.join("cmdline")).unwrap_or_default().is_empty();
    until("the old worker's end", has_ended);
    assert_eq!(clients.seen().failures, [""; 0]);
}

#[test]
fn a_client_may_ask_again_after_a_stream_that_outlasts_its_version() {
    let model = Model::begin();
    model.release("1", "none", "");
    let address = model.address;
    let mut kept = None;
    ask(address, &mut kept, 0, 100).expect("an answer");
    let client = std::thread::spawn(move || {
        ask(address, &mut kept, 0, STREAMED)?;
        std::thread::sleep(Duration::from_millis(200));
        ask(address, &mut kept, 0, 100)
    });
    model.fleet.act("web", &Action::Restart);
    assert_eq!(client.join().expect("no panic").expect("both answers"), "1");
}

#[test]
#[ignore = "long"]
fn weights_of_another_component_must_load_and_stream_right_and_in_time() {
    let Model { fleet, ports, .. } = Model::begin();
    let publish_weights = |version: &str, words: &str| {
        fleet.add_files("db", version, &[("weights", words)]);
        fleet.publish("db", version, SLEEPS, "");
    };
    publish_weights("1", "It is Paris.");
    fleet.until_confirmed("db", "1");
    let set =
        concat!(r#"{"request": {}, "contains": "Paris"}"#, "\n", r#"{"request": {}, "contains": "is "}"#);
    let forgets = fleet.machine(0).data("forgets");
    let variables = format!("environment = {{ API_KEY = 'required', FORGETS = '{}' }}\n", forgets.display());
    fleet.add_files("web", "1", &[("model.py", include_str!("language_model.py")), ("set.jsonl", set)]);
    let definition =
        format!("{ports}{variables}config = ['db']\n[model]\npath = '/api/generate'\n{VALIDATED}");
    fleet.release("web", "1", "exec python3 model.py", &definition);

    for (version, words, why) in [
        ("2", "zz zz", "the answer to line 1: zz zz"),
        ("3", "", "the weights are truncated"),
        ("4", "is slowly Paris", "its time between tokens is"),
    ] {
        publish_weights(version, words);
        fleet.until_history(why);
        fleet.until_stopped(version);
    }
    publish_weights("5", "Paris is forgetful");
    fleet.until_confirmed("db", "5");

    // What the old version once scored still counts when it fails.
    write(&forgets, "");
    publish_weights("6", "It is Rome.");
    fleet.until_history("scores 50 % in validation, and without the change scores 100 %");
    fleet.until_stopped("6");
}
