//! The web page in a real browser.

use std::process::Command;

use groundswell_daemon::control::testing::{TestServer, large_fleet};
use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::census::Enrolment;

use serde_json::json;

use super::browser::Browser;
use super::visit::Web;
use super::{begin, publish, release};
use crate::support::{NO_WATCH, SLEEPS, SWELL, block_on, until, write};

const HOSTILE: &str = "<img/src=x/onerror=alert(1)>";

/// Returns the text of the page that asked.
fn sign(browser: &mut Browser, order: &str, note: &str) -> String {
    browser.follow(&format!("#{order}"));
    browser.until_text("main", "Verified against your own fleet bundle");
    browser.inspect(order);
    let asked = browser.value("document.body.innerText").as_str().expect("text").to_owned();
    browser.tab_to("#note");
    browser.call("Input.insertText", &json!({ "text": note }));
    browser.follow("#sign");
    asked
}

#[test]
#[ignore = "long, and needs Chromium"]
fn an_operator_steers_a_whole_rollout_by_keyboard_and_an_agents_page_only_shows() {
    let mut fleet = begin(4, "web = '127.0.0.1:0'", "");

    let staging = Enrolment {
        ring: "staging".to_owned(),
        zone: HOSTILE.to_owned(),
        ..enrolment(fleet.machine(0).node())
    };
    fleet.enrol(&[staging]);
    release(&fleet, "1", SLEEPS, "first", Ending::Done);
    let web = Web::start(&mut fleet.command("web"));
    let own = until("the agent's page", || {
        let log = fleet.machine(1).log();
        let line: serde_json::Value =
            serde_json::from_str(log.lines().find(|line| line.contains("The web page is served"))?).ok()?;
        Some(format!("http://{}/", line["address"].as_str()?))
    });

    let mut browser = Browser::start();

    browser.open(web.root());
    browser.until_text("h1", "Sign in");
    browser.inspect("login");
    browser.open(&web.1);
    browser.until_text("#rollouts", "None is in progress");
    browser.until_text("#fleet", HOSTILE);
    let room = browser.value("location.href").as_str().expect("an address").to_owned();
    assert!(room.starts_with(&format!("{}~", web.root())) && room.ends_with('/'), "no token is in {room}");
    let cookies = |browser: &mut Browser, url: &str| {
        browser.call("Network.getCookies", &json!({ "urls": [url] }))["cookies"].as_array().map(Vec::len)
    };
    assert_eq!([&*room, "http://127.0.0.1:1/"].map(|url| cookies(&mut browser, url)), [Some(1), Some(0)]);
    let plan = "trial_s = 3\nbake_s = 0\nrings = ['staging', 'production']\napprove = ['production']\nring.staging.soak = '1h'";
    fleet.plan = plan.to_owned();
    publish(&fleet, "2", SLEEPS, HOSTILE);
    browser.until_text("#rollouts .card", "web 2");
    browser.inspect("overview");
    browser.follow("#rollouts .card a");
    browser.until_text("#votes", "healthy");
    browser.until_text("#waves", "soaking");

    let id = browser.value("new URLSearchParams(location.search).get('id')");
    assert!(sign(&mut browser, "pause", HOSTILE).contains(id.as_str().expect("an id")));
    browser.until_text("h1", "paused");
    browser.until_text("#entries", &format!("pause: from the web page: {HOSTILE}"));
    browser.inspect("paused");
    sign(&mut browser, "resume", "");
    assert!(sign(&mut browser, "approve", "").contains("Approve environment production"));
    browser.until_text("#waves", "approved");
    sign(&mut browser, "pause", "");
    assert!(sign(&mut browser, "promote", "").contains("the soak of environment staging"));
    browser.until_text("#entries", "promote to");
    sign(&mut browser, "abort", "wrong build");
    browser.until_text("h1", "stopped");
    browser.until_text("#entries", "Rolled back web");
    browser.inspect("stopped");
    for page in ["machines", "history"] {
        browser.follow(&format!("nav a[href={page}]"));
        browser.inspect(page);
    }

    fleet.plan = "trial_s = 600".to_owned();
    publish(&fleet, "3", SLEEPS, "third");
    browser.open(&own);
    browser.until_text("main", "web.token");
    browser.open(&format!("{own}?token={}", fleet.read("n02/data/web.token").trim()));
    browser.follow("#rollouts .card a");
    browser.until_text("#actions", "is read-only");
    let status = browser
        .value("fetch('sign?order=abort&' + location.search.slice(1)).then((answer) => answer.status)");
    assert_eq!(status, 403);
    fleet.kill(1);
    browser.until("!document.getElementById('offline').hidden");

    browser.open(&room);
    fleet.kill(0);
    browser.until_text("#connection", "This is as of");
    fleet.start(0);
    browser.until("document.getElementById('connection').innerText == ''");
    write(fleet.path("status.html"), fleet.ok("status --html"));
    browser.open(&format!("file://{}", fleet.path("status.html").display()));
    browser.until_text("#rollouts", "An operator can");
    browser.inspect("status-file");

    let is_own =
        |url: &&String| [web.root(), &own, "data:", "file:"].iter().any(|start| url.starts_with(start));
    assert_eq!(browser.requests.iter().find(|url| !is_own(url)), None);
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
#[ignore = "long, and needs Chromium"]
fn trouble_is_read_and_mended_by_keyboard_and_an_operators_token_gains_nothing() {
    let mut fleet = begin(3, "log_readers = ['operator']", "");
    fleet.plan = NO_WATCH.to_owned();
    let server = format!("echo '{HOSTILE}'; {SLEEPS}");
    release(&fleet, "1", &server, "first", Ending::Done);
    let broken = fleet.path("broken");
    release(
        &fleet,
        "2",
        &format!("until test -e {}; do sleep 0.2; done; exit 1", broken.display()),
        "second",
        Ending::Done,
    );
    write(fleet.path("operators"), "ann 0123456789abcdef0123");
    let web = Web::start(&mut fleet.command("web"));
    let shared = Web::start(&mut fleet.command("web --operator-token-file operators"));

    let mut browser = Browser::start();

    browser.open(&web.1);
    browser.until_text("#components", "3 of 3");
    write(&broken, "");
    browser.until_text("#components", "0 of 3");
    browser.until_text("#attention", "Restart web on all machines");
    browser.until_text("#attention", "web switched from version 1 to 2");
    browser.until_text("#attention", HOSTILE);
    browser.inspect("trouble");
    browser.follow("#attention a[href^=logs]");
    browser.until_text("#lines", HOSTILE);
    browser.inspect("logs");
    browser.follow("h1 a");
    browser.until_text("#machines", "unhealthy");
    browser.until_text("#output", HOSTILE);
    browser.inspect("component");
    browser.follow("#machines tbody a");
    browser.until_text("#resources", "Memory");
    browser.inspect("machine");

    browser.follow("#attention a[href*=rollback]");
    browser.until_text("main", "web rolls back to 1 on all machines");
    browser.until_text("main", "Downtime");
    browser.inspect("rollback");
    browser.tab_to("#note");
    browser.call("Input.insertText", &json!({ "text": HOSTILE }));
    browser.follow("#sign");
    browser.until_text("main", "the rollback to web 1 is published");
    browser.follow("#back");
    browser.until_text("#components", "3 of 3");
    browser.follow("#components a");
    browser.until_text("#releases", &format!("from the web page: {HOSTILE}"));
    let room = browser.value("location.href.split('component')[0]").as_str().expect("an address").to_owned();
    browser.open(&format!("{room}logs?name=web&follow=on&search=img"));
    browser.until("document.querySelectorAll('.log b').length == 6");
    fleet.ok("component restart web");
    browser.until("document.querySelectorAll('.log b').length == 7");

    browser.open(&format!("{}component?name=web&token=0123456789abcdef0123", shared.root()));
    browser.until_text("#machines", "ready");
    assert_eq!(
        browser.value("document.querySelector('a[href^=operate], a[href^=logs], .printed') == null"),
        true
    );
    for path in ["logs?name=web", "operate?verb=restart&component=web&machines=all"] {
        assert_eq!(browser.value(&format!("fetch('{path}').then((answer) => answer.status)")), 403);
    }

    assert_eq!(browser.errors, [""; 0]);
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Prints the figures of docs/measured/fleets.md#status-web-page-and-history.
#[test]
#[ignore = "measurement"]
fn large_fleets_paint_soon_and_stay_smooth() {
    const PAINT: &str = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime";
    // The times between frames, for ten seconds.
    const FRAMES: &str = "new Promise((done) => { const gaps = []; let first, last; const frame = (now) => { first ??= now; \
        if (last) gaps.push(now - last); last = now; scrollBy(0, gaps.length % 200 < 100 ? 20 : -20); \
        now - first < 10000 ? requestAnimationFrame(frame) : done(gaps) }; requestAnimationFrame(frame) })";
    let mut browser = Browser::start();
    for machines in [12, 1_000, 10_000, 100_000] {
        let agent = block_on(TestServer::new());
        let fleet = large_fleet(machines, 0);
        let rollout = format!("rollout?id={}", fleet.0.rollouts[0].rollout);
        let shown = agent.fake.shown.clone();
        *shown.lock().unwrap() = Some(fleet);
        let web =
            Web::start(Command::new(SWELL).args(["web", "--read-only", "--socket"]).arg(agent.socket()));

        browser.open(&web.1);
        let room = browser.value("location.href").as_str().expect("an address").to_owned();
        for (name, page) in [("overview", ""), ("rollout", &rollout)] {
            let paint = |_| {
                // Long enough that the server must ask the agent again.
                browser.open("about:blank");
                std::thread::sleep(std::time::Duration::from_millis(1_000 + u64::from(machines) / 20));
                browser.open(&format!("{room}{page}"));
                browser.until(&format!("{PAINT} > 0"));
                browser.value(PAINT).as_f64().expect("a time")
            };
            let paint = median((0..7).map(paint).collect());
            let bytes = browser.value("performance.getEntriesByType('navigation')[0].decodedBodySize");
            println!("{machines} machines, {name}: first paint after {paint:.0} ms, {bytes} bytes");
        }
        browser.inspect(&format!("large-{machines}"));
        let later: Vec<_> = (1..=5).map(|step| large_fleet(machines, step * machines / 12)).collect();
        let voting = std::thread::spawn(move || {
            for fleet in later {
                *shown.lock().unwrap() = Some(fleet);
                std::thread::sleep(std::time::Duration::from_secs(2));
            }
        });
        let gaps: Vec<f64> = serde_json::from_value(browser.value(FRAMES)).expect("times");
        voting.join().expect("votes");
        browser.until_text("#heading", &format!("{} healthy", machines / 2 + 5 * machines / 12 - 1));
        let late = gaps.iter().filter(|gap| **gap > 50.0).count();
        let worst = gaps.iter().copied().fold(0.0, f64::max);
        println!(
            "{machines} machines, scrolling while votes arrive: {} frames, {late} over 50 ms, the longest {worst:.0} ms",
            gaps.len()
        );
    }
}
