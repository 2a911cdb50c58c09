//! The page's forms over plain HTTP: they do what their commands do, once, and say how that has ended.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;

use super::visit::Web;
use crate::support::{Fleet, SLEEPS, until};

const DEPLOY: &str = "deploy shop --yes --plan quick.toml @a";
const RUN: &str = "run = ['sh', 'work.sh']";

struct Page(Web);

impl Page {
    fn open(fleet: &Fleet) -> Self {
        Self(Web::start(&mut fleet.command("web @a")))
    }

    /// Returns the head and the body of the answer.
    fn request(&self, method: &str, path: &str, form: &str) -> String {
        let host = between(&self.0.1, "http://", '/');
        let token = between(&self.0.1, "token=", '&');
        let mut stream = TcpStream::connect(host).unwrap();
        write!(
            stream,
            "{method} /{path} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\
             Content-Length: {}\r\n\r\n{form}",
            form.len()
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    fn get(&self, path: &str) -> String {
        self.request("GET", path, "")
    }

    /// Sends the form of the page `asked`, and returns the first page that does not follow its progress.
    fn confirm(&self, asked: &str) -> String {
        let form = format!("ticket={}", between(asked, "name=\"ticket\" value=\"", '"'));
        let sent = self.request("POST", "operate", &form);
        let outcome = between(&sent, "location: ", '\r');
        until("the end of the operation", || {
            Some(self.get(outcome)).filter(|page| !page.contains("refresh: "))
        })
    }

    fn confirm_twice_at_once(&self, asked: &str) -> [String; 2] {
        std::thread::scope(|scope| {
            let first = scope.spawn(|| self.confirm(asked));
            [self.confirm(asked), first.join().unwrap()]
        })
    }
}

fn between<'a>(text: &'a str, before: &str, after: char) -> &'a str {
    let (_, rest) = text.split_once(before).unwrap_or_else(|| panic!("{before} is not in {text}"));
    rest.split(after).next().unwrap()
}

#[track_caller]
fn assert_says(page: &str, words: &str) {
    assert!(page.contains(words), "{words:?} is not in {page}");
}

/// One machine, and the project `shop`, whose processes note their starts and fail in the version `bad`.
fn shop(more: &str) -> Fleet {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--component shop,shop-mail");
    fleet.admit(&["a"]);
    let script = format!("test $SWELL_VERSION != bad || exit 1; echo >> $CACHE_DIRECTORY/starts; {SLEEPS}");
    fleet.write_all(&[
        ("quick.toml", "trial_s = 2\nbake_s = 0\nbeacon_ms = 500\nrevert_spread_s = 0\n"),
        ("shop/work.sh", &script),
        ("shop/component.toml", &format!("name = 'shop'\n{RUN}\n{more}")),
    ]);
    fleet
}

fn starts(fleet: &Fleet) -> [usize; 2] {
    ["shop", "shop-mail"].map(|process| fleet.read(&format!("a/data/cache/{process}/starts")).lines().count())
}

#[test]
fn a_restart_takes_all_processes_once_and_asks_again_after_a_change() {
    const RESTART: &str = "operate?verb=restart&component=shop&machines=all";
    let fleet = shop(&format!("processes.mail.{RUN}"));
    fleet.ok(DEPLOY);
    let page = Page::open(&fleet);

    let asked = page.get(RESTART);
    assert_says(&asked, "shop-mail will be restarted on a");
    for outcome in page.confirm_twice_at_once(&asked) {
        assert_says(&outcome, "Done.");
    }
    assert_says(&page.confirm(&asked), "Done.");
    until("a second start of both", || starts(&fleet) == [2, 2]);

    let asked = page.get(RESTART);
    fleet.ok("component stop shop-mail @a");
    until("the stop in the plan", || !page.get(RESTART).contains("shop-mail will be restarted"));
    let asked_again = page.confirm(&asked);
    assert_says(&asked_again, "The fleet has changed");
    assert_eq!(starts(&fleet), [2, 2]);
    assert_says(&page.confirm(&asked_again), "Done.");
    until("a third start of the main process", || starts(&fleet) == [3, 2]);

    assert_says(
        &page.get("operate?verb=scale&component=shop&machines=a&value=0"),
        "Downtime: shop will stop",
    );
    assert_says(&page.get("operate?verb=scale&component=shop&machines=a&value=9"), "allows 1, not 9");
}

#[test]
fn scaling_keeps_to_the_release_and_a_drain_without_a_place_is_not_done() {
    let fleet = shop("replicas = { min = 1, max = 2 }");
    fleet.ok(DEPLOY);
    let page = Page::open(&fleet);
    assert_says(&page.get("operate?verb=scale&component=shop&value=0"), "Downtime: shop");
    assert_says(&page.get("operate?verb=scale&component=shop&value=3"), "allows 1 to 2, not 3");

    let outcome = page.confirm(&page.get("operate?verb=drain&machines=a"));
    assert_says(&outcome, "It is not finished.");
    assert_says(&page.confirm(&page.get("operate?verb=undrain&machines=a")), "a takes replicas again");
}

#[test]
fn after_a_stopped_release_a_rollback_offers_the_versions() {
    let fleet = shop("");
    for (version, code) in [("1", 0), ("2", 0), ("bad", 1)] {
        fleet.write("shop/version", version);
        fleet.exits(&format!("{DEPLOY} --release-version {version}"), code);
    }
    let page = Page::open(&fleet);
    let offered = page.get("operate?verb=rollback&component=shop");
    assert_says(&offered, "Roll back shop to 1");

    let asked = page.get("operate?verb=rollback&component=shop&value=1");
    assert_says(&page.confirm(&asked), "The rollback has begun");
    fleet.ok("rollout wait shop @a");
    assert_eq!(fleet.json("component list @a")["components"][0]["version"], "1");
}

/// Two machines, and a rollout of `web 1.1.0` that waits for an approval.
fn before_approval() -> (Fleet, RolloutId) {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--labels ring=staging");
    fleet.join("b", "--labels ring=production");
    fleet.admit(&["a", "b"]);
    fleet.plan = "trial_s = 2\nrings = ['staging', 'production']\napprove = ['production']".to_owned();
    fleet.add_script("web", "1.1.0", SLEEPS, "");
    fleet.sign_and_publish(&fleet.build("web", "1.1.0", "--everywhere"), "");
    let id = fleet.until_rollout("1.1.0", |rollout| rollout.tally.good == 1).rollout;
    (fleet, id)
}

#[test]
fn a_pause_is_signed_once_and_a_promotion_is_not_offered_before_an_approval() {
    let (fleet, id) = before_approval();
    let page = Page::open(&fleet);
    let buttons = page.get(&format!("rollout?id={id}"));
    assert!(buttons.contains("order=approve") && !buttons.contains("order=promote"), "{buttons}");

    let asked = page.get(&format!("sign?order=pause&id={id}"));
    assert_says(&asked, "Verified against your own fleet bundle");
    for outcome in page.confirm_twice_at_once(&asked) {
        assert_says(&outcome, &format!("location: rollout?id={id}"));
    }
    fleet.until_prints("history @a", "from the web page");
    assert_eq!(fleet.ok("history @a").matches("from the web page").count(), 1);

    page.confirm(&page.get(&format!("sign?order=abort&id={id}")));
    fleet.until_rollout("1.1.0", |rollout| rollout.ending == Some(Ending::Stopped));
}

/// Passes one request on to `agent`. In a status, the version 1.1.0 becomes 9.9.9.
fn relay_with_other_version(mut client: UnixStream, agent: &Path) -> io::Result<()> {
    let mut request = BufReader::new(client.try_clone()?);
    let mut first_line = String::new();
    request.read_line(&mut first_line)?;
    let mut agent = UnixStream::connect(agent)?;
    // Then the end of the stream is that of the answer.
    write!(agent, "{first_line}Connection: close\r\n")?;
    let mut to_agent = agent.try_clone()?;
    std::thread::spawn(move || io::copy(&mut request, &mut to_agent));

    let mut answer = Vec::new();
    agent.read_to_end(&mut answer)?;
    if first_line.starts_with("GET /v1/status") {
        answer = String::from_utf8_lossy(&answer).replace("\"1.1.0\"", "\"9.9.9\"").into_bytes();
    }
    client.write_all(&answer)
}

#[test]
fn nothing_is_signed_on_the_word_of_an_agent_that_misreports_a_version() {
    const REFUSAL: &str = "calls it web 9.9.9, but it was signed as web 1.1.0";
    let (fleet, id) = before_approval();
    std::fs::create_dir_all(fleet.path("c/data")).unwrap();
    let listener = UnixListener::bind(fleet.path("c/data/agent.sock")).unwrap();
    let agent = fleet.path("a/data/agent.sock");
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let agent = agent.clone();
            std::thread::spawn(move || relay_with_other_version(client, &agent));
        }
    });

    let page = Page(Web::start(&mut fleet.command("web @c")));
    let asked = page.get(&format!("sign?order=pause&id={id}"));
    assert_says(&asked, REFUSAL);
    assert!(!asked.contains("name=\"ticket\""), "{asked}");
    fleet.says("rollout pause web @c", 3, &[REFUSAL]);
    assert!(fleet.status(0).node.rollouts.iter().all(|rollout| !rollout.paused));
}
