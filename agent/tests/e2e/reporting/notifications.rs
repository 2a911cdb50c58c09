//! Messages from real agents to servers on loopback.

use groundswell_protocol::node::record::Ending;

use super::receivers::{Behaviour, HttpServer, Received, smtp_server};
use super::{begin, publish, release};
use crate::support::{Fleet, Machine, SLEEPS, read, until, write};

fn titles(server: &HttpServer) -> Vec<String> {
    let taken = server.received("/hook", Behaviour::Takes);
    taken.iter().map(|one| one.json()["title"].as_str().expect("a title").to_owned()).collect()
}

/// Until every machine has queued so many messages for each receiver, and has none left.
fn until_settled(fleet: &Fleet, counts: &[u64]) {
    until(&format!("{counts:?} messages on each machine"), || {
        let mut all = fleet.machines().iter().filter_map(Machine::status);
        all.all(|status| {
            status
                .receivers
                .iter()
                .map(|one| (one.sent + one.sent_by_others, one.waiting))
                .eq(counts.iter().map(|count| (*count, 0)))
        })
    });
}

#[test]
fn each_kind_of_receiver_gets_one_message_for_an_event() {
    let server = HttpServer::start();
    let (smtp, mails) = smtp_server();
    let notes = tempfile::tempdir().expect("a folder");
    let at = server.address;
    let token = notes.path().join("token");
    let said = notes.path().join("said");
    write(&token, "\u{feff}Bearer sesame\r\n");
    let receivers = format!(
        "[[receiver]]\nwebhook = 'http://{at}/hook'\nheaders.Authorization = 'file:{}'
        [[receiver]]\nslack = 'http://{at}/slack'
        [[receiver]]\npagerduty = 'routing'\nurl = 'http://{at}/pager'
        [[receiver]]\nemail = 'gone@example.org, ops@example.org'\nfrom = 'swell@example.org'\nsmtp = 'smtp+plain://{smtp}'\nseverity = 'critical'
        [[receiver]]\nrun = ['sh', '-c', 'echo \"$SWELL_MESSAGE_TEXT\" >> {}']\nevents = 'started'",
        token.display(),
        said.display()
    );
    let mut fleet = begin(3, "log_readers = ['operator']\n", &receivers);
    // The policy of these fleets lasts a day.
    until_settled(&fleet, &[1, 1, 1, 1, 0]);
    release(&fleet, "1", SLEEPS, "$(false)<!channel>", Ending::Done);
    until_settled(&fleet, &[3, 3, 1, 1, 1]);
    release(&fleet, "2", "sleep 1; exit 1", "bad", Ending::Stopped);
    until_settled(&fleet, &[5, 5, 2, 2, 2]);
    fleet.crash_and_restart(0);
    release(&fleet, "3", SLEEPS, "fix", Ending::Done);
    until_settled(&fleet, &[8, 7, 3, 2, 3]);

    let mut told = titles(&server);
    assert!(told.remove(0).starts_with("The fleet's policy expires in 2"));
    told.sort();
    let expected = [
        "Resolved: web 2 was rolled back",
        "web 1 has finished",
        "web 1 has started",
        "web 2 has started",
        "web 2 was rolled back",
    ];
    assert_eq!(told, [&expected[..], &["web 3 has finished", "web 3 has started"]].concat());
    assert_eq!(server.received("/hook", Behaviour::Takes)[0].headers["authorization"], "Bearer sesame");
    let slack = server.received("/slack", Behaviour::Takes);
    assert!(
        slack.len() == 7 && slack[1].json()["text"].as_str().unwrap().contains("&lt;!channel&gt;"),
        "{slack:?}"
    );
    let pager: Vec<_> = server.received("/pager", Behaviour::Takes).iter().map(Received::json).collect();
    assert_eq!(
        pager.iter().map(|one| one["event_action"].as_str().unwrap()).collect::<Vec<_>>(),
        ["trigger", "trigger", "resolve"]
    );
    assert_eq!(pager[1]["dedup_key"], pager[2]["dedup_key"]);
    let mails = mails.lock().unwrap().clone();
    assert!(
        mails.len() == 2 && mails[1].contains("web 2 was rolled back") && mails[1].contains("MIME-Version"),
        "{mails:?}"
    );
    assert!(
        read(&said).contains("Note: $(false)<!channel>") && read(&said).matches("Note:").count() == 3,
        "{}",
        read(&said)
    );
    fleet.ok("rollback web 1 --key fleet/keys/release.key --waves --yes");
    until("the rollback", || titles(&server).contains(&"Resolved: web is being rolled back to 1".to_owned()));
    assert!(fleet.ok("history report --dir fleet").contains(">rolled back<"));
    let tested = String::from_utf8_lossy_owned(fleet.run("notifications test").stdout);
    assert!(
        tested.matches("delivered").count() == 4 && tested.contains("only some: gone@example.org"),
        "{tested}"
    );
}

#[test]
#[ignore = "long"]
fn another_machine_sends_when_the_sender_dies_and_tells_of_its_loss() {
    let server = HttpServer::start();
    let receivers = format!(
        "[notifications]\nlost_after = '5s'\n[[receiver]]\nwebhook = 'http://{}/hook'\nevents = ['finished', 'machine_lost']",
        server.address
    );
    let mut fleet = begin(4, "", &receivers);
    server.behave(Behaviour::Hangs);
    publish(&fleet, "1", SLEEPS, "first");
    let hanging = until("a request that hangs", || server.received("/hook", Behaviour::Hangs).pop());
    let sender = fleet.place_of(&hanging.json()["sender"].as_str().unwrap().parse().unwrap());
    fleet.kill(sender);
    server.behave(Behaviour::Takes);
    until_settled(&fleet, &[2]);
    fleet.start(sender);
    fleet.until_ready();
    until("the end of the loss", || titles(&server).len() >= 3);
    until("empty queues", || {
        fleet.machines().iter().filter_map(Machine::status).all(|one| one.receivers[0].waiting == 0)
    });
    let mut told = titles(&server);
    told.sort();
    assert_eq!(told, ["1 of 4 machines is lost", "Resolved: 1 of 4 machines is lost", "web 1 has finished"]);
}

#[test]
#[ignore = "long"]
fn a_receiver_hears_of_the_writes_that_a_rollback_has_set_aside() {
    let server = HttpServer::start();
    let mut fleet = begin(1, "", &format!("[[receiver]]\nwebhook = 'http://{}/hook'", server.address));
    let state = "state.restore_on_rollback = true";
    fleet.release("web", "1", SLEEPS, state);
    fleet.plan = "trial_s = 30".to_owned();
    fleet.publish("web", "2", "echo hats >$STATE_DIRECTORY/orders; sleep 3; exit 1", state);
    until("the message", || titles(&server).iter().any(|title| title.contains("data of web was set aside")));
}

#[test]
fn what_cannot_be_delivered_is_shown_outlasts_a_restart_and_comes_in_order() {
    let server = HttpServer::start();
    server.behave(Behaviour::Fails);
    let mut fleet = begin(
        1,
        "",
        &format!(
            "[[receiver]]\nwebhook = 'http://{}/hook?key=sesame'\nevents = 'started, finished'",
            server.address
        ),
    );
    release(&fleet, "1", SLEEPS, "first", Ending::Done);
    let saved = fleet.machine(0).data("notifications.json");
    until("both on the disk", || read(&saved).contains("has finished") && read(&saved).contains("500"));
    fleet.kill(0);
    fleet.start(0);
    fleet.until_ready();
    let shown = fleet.run("notifications");
    let text =
        format!("{}{}{}", String::from_utf8_lossy(&shown.stdout), fleet.ok("status"), fleet.machine(0).log());
    assert_eq!(shown.status.code(), Some(1));
    assert!(
        text.contains("web 1 has started")
            && text.contains("alarm   the receiver webhook")
            && !text.contains("sesame"),
        "{text}"
    );
    server.behave(Behaviour::Takes);
    fleet.ok("reload");
    until_settled(&fleet, &[2]);
    assert_eq!(titles(&server), ["web 1 has started", "web 1 has finished"]);
}
