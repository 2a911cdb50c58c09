//! The page's forms over plain HTTP: they do what their commands do, once, and say how that has ended.

use std::io::{Read, Write};
use std::net::TcpStream;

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

#[test]
fn a_pause_is_signed_once_and_a_promotion_is_not_offered_before_an_approval() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--labels ring=staging");
    fleet.join("b", "--labels ring=production");
    fleet.admit(&["a", "b"]);
    fleet.plan = "trial_s = 2\nrings = ['staging', 'production']\napprove = ['production']".to_owned();
    fleet.add_script("web", "1", SLEEPS, "");
    fleet.sign_and_publish(&fleet.build("web", "1", "--everywhere"), "");
    let id = fleet.until_rollout("1", |rollout| rollout.tally.good == 1).rollout;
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
    fleet.until_rollout("1", |rollout| rollout.ending == Some(Ending::Stopped));
}
