//! Large files travel as one blob, and machines fetch while the publisher is still uploading.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use rustix::process::Signal;

use super::devices::{OFTEN, join_device, noise};
use crate::rollouts::trees;
use crate::support::{Fleet, SLEEPS, until};

const FILE_BYTES: u64 = 40 << 20;
/// Three batches of an upload, and a part of the fourth.
const UPLOADED_FIRST: u64 = 26 << 20;

fn weights() -> Vec<u8> {
    trees::noise(1, FILE_BYTES.try_into().unwrap())
}

/// The line from a publisher to the agent `a`. It carries only as many bytes of uploads as it is allowed.
#[derive(Clone)]
struct Line {
    allowed: Arc<AtomicU64>,
    carried: Arc<AtomicU64>,
}

impl Line {
    fn open(fleet: &Fleet, allowed: u64) -> Self {
        let line = Self { allowed: Arc::new(allowed.into()), carried: Arc::default() };
        let listener = UnixListener::bind(fleet.path("line.sock")).unwrap();
        let agent = fleet.machine("a").socket();
        let shared = line.clone();
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = UnixStream::connect(&agent) else { return };
                let (mut answers, mut caller) = (far.try_clone().unwrap(), near.try_clone().unwrap());
                thread::spawn(move || {
                    io::copy(&mut answers, &mut caller).and(caller.shutdown(Shutdown::Write))
                });
                let line = shared.clone();
                thread::spawn(move || line.carry(near, far));
            }
        });
        line
    }

    fn carry(&self, mut near: UnixStream, mut far: UnixStream) -> io::Result<()> {
        const SMALL_REQUEST_BYTES: usize = 16 << 10;
        let mut buffer = vec![0; 256 << 10];
        loop {
            let read = near.read(&mut buffer)?;
            if read == 0 {
                return far.shutdown(Shutdown::Write);
            }
            if read > SMALL_REQUEST_BYTES {
                let carried = self.carried.fetch_add(read as u64, Ordering::Relaxed);
                while carried > self.allowed.load(Ordering::Relaxed) {
                    thread::sleep(Duration::from_millis(10));
                }
            }
            far.write_all(&buffer[..read])?;
        }
    }

    fn allow_all(&self) {
        self.allowed.store(u64::MAX, Ordering::Relaxed);
    }
}

/// Signs version 1 with this file.
fn sign(fleet: &Fleet, content: &[u8]) {
    fleet.write("web-1/large", content);
    fleet.add_script("web", "1", SLEEPS, "");
    fleet.ok(&format!("release sign {} --key fleet/keys/release.key", fleet.build("web", "1", "")));
}

fn begin_publishing(fleet: &Fleet) -> Child {
    let mut command = fleet.command("release publish web-1.release --socket line.sock");
    command.stdout(Stdio::null()).spawn().unwrap()
}

fn fetched_by(fleet: &Fleet, machine: &str) -> u64 {
    fleet.status(machine).counters.downloaded_bytes
}

fn assert_has(fleet: &Fleet, machine: &str, content: &[u8]) {
    let file = std::fs::read(fleet.machine(machine).data("components/web/active/large")).unwrap();
    assert_eq!(Digest::of(&file), Digest::of(content));
}

/// Returns how many bytes a machine has fetched in all, if the upload is held up after `uploaded` bytes until it has
/// `early_bytes`.
fn fetched_during_upload(content: &[u8], uploaded: u64, early_bytes: u64) -> u64 {
    let fleet = Fleet::joined(&["a", "b"]);
    sign(&fleet, content);
    let line = Line::open(&fleet, uploaded);
    let mut publisher = begin_publishing(&fleet);
    until("a fetch during the upload", || fetched_by(&fleet, "b") > early_bytes);
    assert!(fleet.status("a").node.rollouts.is_empty(), "it is published without all its files");

    line.allow_all();
    assert!(publisher.wait().unwrap().success());
    fleet.until_confirmed("web", "1");
    assert_has(&fleet, "b", content);
    fetched_by(&fleet, "b")
}

#[test]
fn weights_spread_during_their_upload() {
    let fetched = fetched_during_upload(&weights(), UPLOADED_FIRST, 12 << 20);
    assert!((FILE_BYTES..FILE_BYTES + (1 << 20)).contains(&fetched), "{fetched}");
}

#[test]
#[ignore = "long"]
fn a_file_that_compresses_spreads_in_packs_during_its_upload() {
    let text = noise(1, FILE_BYTES.try_into().unwrap());
    let fetched = fetched_during_upload(text.as_bytes(), 19 << 20, 6 << 20);
    assert!(fetched < FILE_BYTES / 10 * 6, "{fetched}");
}

#[test]
#[ignore = "long"]
fn a_publisher_that_leaves_publishes_nothing_and_its_next_attempt_goes_on() {
    let fleet = Fleet::joined(&["a", "b"]);
    sign(&fleet, &weights());
    let line = Line::open(&fleet, UPLOADED_FIRST);
    let mut publisher = begin_publishing(&fleet);
    until("a fetch during the upload", || fetched_by(&fleet, "b") > 12 << 20);
    publisher.kill().unwrap();
    publisher.wait().unwrap();
    line.allow_all();
    until("word of it", || fleet.machine("b").log().contains("The upload of web has stopped"));
    fleet.until_all("no rollout", |status| status.node.rollouts.is_empty());

    fleet.ok("component clean @b");
    fleet.ok("release publish web-1.release @a");
    fleet.until_confirmed("web", "1");
    assert_has(&fleet, "b", &weights());
    assert!(fetched_by(&fleet, "b") < FILE_BYTES + (1 << 20));
}

#[test]
#[ignore = "long"]
fn a_latecomer_resumes_a_file_from_restarted_machines_after_a_crash() {
    let mut fleet = Fleet::joined(&["a", "b", "c"]);
    fleet.plan = "stage_s = 1".to_owned();
    fleet.stop("c", Signal::TERM);
    sign(&fleet, &weights());
    fleet.ok("release publish web-1.release @a");
    fleet.until_confirmed("web", "1");
    for machine in ["a", "b"] {
        fleet.ok(&format!("component clean --versions 0 @{machine}"));
        fleet.kill(machine);
        fleet.start(machine);
    }

    fleet.machine("c").append("\n[transfer]\ndownload = '8 MB/s'");
    fleet.start("c");
    let before =
        until("half of it", || Some(fetched_by(&fleet, "c")).filter(|bytes| *bytes > FILE_BYTES / 2));
    fleet.crash_and_restart("c");
    fleet.until_confirmed("web", "1");
    assert_has(&fleet, "c", &weights());
    let in_all = before + fetched_by(&fleet, "c");
    assert!(in_all < FILE_BYTES + (4 << 20), "{in_all}");
}

#[test]
#[ignore = "long"]
fn what_no_peer_serves_of_a_whole_file_comes_as_chunks() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "");
    fleet.join("b", "--labels class=gpu");
    fleet.admit(&["a", "b"]);
    // The agent `a` builds no version, so it has a chunk that repeats in only one of its places.
    let mut content = weights();
    content.copy_within(..512 << 10, 20 << 20);
    fleet.write("web-1/large", &content);
    fleet.add_script("web", "1", SLEEPS, "");
    fleet.sign_and_publish(&fleet.build("web", "1", "--class gpu"), "");
    until("the version", || fleet.machine("b").data("components/web/active").exists());
    assert_has(&fleet, "b", &content);
    assert!(fetched_by(&fleet, "b") < FILE_BYTES + (1 << 20));
}

#[test]
#[ignore = "long"]
fn a_hub_fetches_a_file_once_for_itself_and_for_its_devices() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    join_device(&mut fleet, "k", OFTEN);
    fleet.admit(&["k"]);
    fleet.until_prints("status @b", "devices 1 of 1 on");
    fleet.stop("k", Signal::TERM);
    sign(&fleet, &weights());
    // A budget rules out the fetch during the upload, which would leave nothing to fetch twice.
    fleet.ok("release publish web-1.release --egress 3x @a");
    fleet.until_status("b", "the version", |status| !status.swarm.choices.is_empty());
    assert!(fetched_by(&fleet, "b") < FILE_BYTES + (1 << 20));

    fleet.start("k");
    fleet.until_status("k", "the version", |status| !status.swarm.choices.is_empty());
}
