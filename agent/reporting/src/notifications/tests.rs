//! Tests notifications without a network: which notices arise, what they say, and when and by whom they are sent.

use std::path::Path;
use std::time::Duration;

use groundswell_api::receivers::{Answer, Item, Step};
use groundswell_api::reports::TroubleKind;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_config::Config;
use groundswell_config::receivers::{EventKind, NotificationsConfig, Receiver, Severity};
use groundswell_explain::health::sample::{fail, fleet};
use groundswell_http::post::SendError;
use groundswell_protocol::device::waves::DeviceTally;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::time::{Span, Time};
use groundswell_release::sample::{self, node};

use super::claims::{Board, Claim, LEASE, decide};
use super::formats::{self, Origin};
use super::notice::{Notice, conditions};
use super::outbox::{Fate, GIVE_UP_AFTER_S, Message, Outbox, WAITING_MAX};
use super::sender::Notifier;

const MINUTE: Duration = Duration::from_secs(60);
const LOST_AFTER: Duration = Duration::from_secs(300);
const DAY_S: u64 = 86_400;
const NOW_UNIX_S: u64 = 1_800_000_000;
const QUIET_HOURS: bool = true;
const USUAL_HOURS: bool = false;

/// Lets the outbox resolve every matter that is no longer current.
fn nothing_stays(_: &Notice) -> bool {
    false
}

/// `chat` gets everything, and `pager` what is still open after 15 minutes.
fn receivers() -> Vec<Receiver> {
    let text = "data = 'd'\nfleet = 'f'\n[[receiver]]\nname = 'chat'\nslack = 'http://a'\n\
                [[receiver]]\nname = 'pager'\npagerduty = 'key'\nafter = '15 min'";
    Config::parse(text, Path::new("/")).unwrap().notifications.receivers
}

fn notices_for(status: &Status) -> Vec<Notice> {
    conditions(status, &|_| 60 * MINUTE, LOST_AFTER, NOW_UNIX_S)
}

fn hold_notices() -> Vec<Notice> {
    let mut web = sample::rollout("web", 1);
    web.hold = Hold::Failures;
    notices_for(&sample::status(vec![web]))
}

fn release_notice(sequence: u64, ending: Option<Ending>) -> Notice {
    let record = RolloutRecord::of(&sample::rollout("web", sequence));
    let record = RolloutRecord { ending, began_unix_ms: Some(1), ended_unix_ms: Some(2), ..record };
    Notice::of_record(&record, &sample::status(Vec::new())).unwrap()
}

/// Delivers what is due, and returns the titles.
fn send(outbox: &mut Outbox, receiver: &str, now: u64) -> Vec<String> {
    let due = outbox.due(receiver, USUAL_HOURS, now);
    outbox.begin_sending(receiver, &due);
    outbox.settle(receiver, &due, &Fate::Sent(None), now);
    due.iter().map(formats::title).collect()
}

// Which notices arise.

#[test]
fn machines_that_die_together_are_one_notice_with_the_same_revision_everywhere() {
    let seen = |silent_s: [u64; 3]| {
        let mut status = sample::status(Vec::new());
        for (member, silent) in status.members.iter_mut().zip(silent_s) {
            member.linked = false;
            member.silent_ms = Some(silent * 1000);
        }
        notices_for(&status)
    };
    assert!(seen([299, 250, 20]).is_empty());
    let early = seen([300, 250, 20]);
    let late = seen([400, 350, 20]);
    assert_eq!((early.len(), early[0].title.as_str()), (1, "2 of 12 machines are lost"));
    assert_eq!(early[0].revision, late[0].revision);
    assert_ne!(early[0].revision, seen([400, 350, 300])[0].revision);
}

#[test]
fn the_policy_is_told_of_at_thirty_days_seven_and_its_end() {
    let left = |days: u64| {
        notices_for(&Status { policy_expires: NOW_UNIX_S + days * DAY_S, ..sample::status(Vec::new()) })
    };
    assert!(left(31).is_empty());
    let told =
        [30, 8, 7, 0].map(|days| left(days).remove(0)).map(|notice| (notice.revision, notice.severity));
    let warning = Severity::Warning;
    let critical = Severity::Critical;
    assert_eq!(
        told,
        [("1-30", warning), ("1-30", warning), ("1-7", critical), ("1-0", critical)]
            .map(|(revision, level)| (revision.to_owned(), level))
    );
}

#[test]
fn a_done_rollout_whose_devices_do_not_come_back_is_told_until_a_later_one_follows() {
    let mut web = sample::rollout("web", 1);
    let tally = DeviceTally {
        devices: 9,
        is_open: true,
        wave: 1,
        missing: 2,
        hold_at: 2,
        stop_at: 2,
        ..DeviceTally::default()
    };
    web.ending = Some(Ending::Done);
    web.hold = Hold::Ended;
    web.gates.devices = vec![tally];
    let told = notices_for(&sample::status(vec![web.clone()]));
    assert!(
        told[0].title.ends_with("is held: no more devices begin") && told[0].text.contains("cut them off"),
        "{told:?}"
    );
    assert_eq!(notices_for(&sample::status(vec![web, sample::rollout("web", 2)])), []);
}

#[test]
fn a_machine_that_was_just_admitted_is_not_lost() {
    let mut status = sample::status(Vec::new());
    status.members.iter_mut().for_each(|member| (member.silent_ms, member.linked) = (Some(0), true));
    let new = status.members.iter_mut().find(|member| member.enrolment.node != status.node).unwrap();
    new.silent_ms = None;
    new.linked = false;
    let is_lost = |known_for: Duration| {
        let notices = conditions(&status, &|_| known_for, LOST_AFTER, NOW_UNIX_S);
        notices.iter().any(|notice| notice.event == EventKind::MachineLost)
    };
    assert_eq!([is_lost(MINUTE), is_lost(6 * MINUTE)], [false, true]);
}

// What they say.

#[test]
fn text_of_users_stays_text() {
    let title = "web <!channel> @here\r\nBcc: x@example.org".to_owned();
    let notice =
        Notice::new(EventKind::Started, Severity::Info, title, "<https://a|b> & \"c\"".repeat(2_000));
    let message = Message { notice, resolved: false };
    let status = sample::status(Vec::new());
    let origin = Origin {
        machine: "web-1".to_owned(),
        fleet: status.fleet,
        fleet_name: "shop".to_owned(),
        node: status.node,
        page: None,
    };
    let slack = formats::slack(std::slice::from_ref(&message), &origin);
    let text = slack["text"].as_str().unwrap();
    assert!(!text.contains(['<', '>']) && !text.contains("@here") && text.len() < 16_000, "{text}");
    assert!(!formats::digest(std::slice::from_ref(&message), &origin).0.contains(['\r', '\n']));
    let [raised, resolved] = [false, true]
        .map(|resolved| formats::pagerduty(&Message { resolved, ..message.clone() }, &origin, "k"));
    assert_eq!(
        (&raised["dedup_key"], resolved["event_action"].as_str()),
        (&resolved["dedup_key"], Some("resolve"))
    );
}

#[test]
fn a_message_about_a_release_names_its_audience() {
    let mut record = RolloutRecord::of(&sample::rollout("web", 1));
    record.began_unix_ms = Some(1);
    record.select.rings = vec!["staging".to_owned()];
    let text = Notice::of_record(&record, &sample::status(Vec::new())).unwrap().text;
    assert!(text.starts_with("Only for environment staging.\n"), "{text}");
    assert!(!release_notice(1, None).text.contains("Only for"));
}

#[test]
fn a_notice_names_the_audience_and_not_the_machine_that_sends() {
    let mut web = sample::rollout("web", 1);
    web.hold = Hold::Failures;
    let mut status = sample::status(vec![web]);
    let explained = groundswell_explain::explain(&status, &status.rollouts[0]);
    let own_line = explained.lines().nth(1).unwrap();
    assert!(!notices_for(&status)[0].text.contains(own_line));

    status.rollouts[0].select.rings = vec!["staging".to_owned()];
    let text = &notices_for(&status)[0].text;
    assert!(text.contains("\nIt is for ") && !text.contains(own_line), "{text}");
}

// When and by whom they are sent.

#[test]
fn a_hold_is_told_once_escalates_and_is_resolved_for_those_who_heard() {
    let mut outbox = Outbox::default();
    let receivers = receivers();
    // Returns what `chat` and `pager` get at that second.
    let mut sent_at = |now, current| {
        outbox.update(current, nothing_stays, &receivers, now);
        // As after a restart.
        outbox = serde_json::from_str(&serde_json::to_string(&outbox).unwrap()).unwrap();
        ["chat", "pager"].map(|name| send(&mut outbox, name, now).join("|"))
    };
    let title = "web 1.1.0 is held: too many open nodes failed";
    let resolved = format!("Resolved: {title}");
    assert_eq!(
        [sent_at(0, hold_notices()), sent_at(10, Vec::new()), sent_at(100, hold_notices())],
        [["", ""]; 3],
        "a short hold is no news"
    );
    assert_eq!(
        [sent_at(120, hold_notices()), sent_at(500, hold_notices()), sent_at(600, Vec::new())],
        [[title, ""], ["", ""], [&resolved, ""]]
    );
    sent_at(1_000, hold_notices());
    assert_eq!([sent_at(1_899, hold_notices()), sent_at(1_900, hold_notices())], [[title, ""], ["", title]]);
    assert_eq!(sent_at(2_000, Vec::new()), [resolved.as_str(); 2]);
}

#[test]
fn a_day_of_failures_and_a_storm_keep_the_rollback_and_bounded_memory() {
    let mut outbox = Outbox::default();
    let receivers = receivers();
    outbox.add(release_notice(0, Some(Ending::Stopped)), &receivers, 0);
    let failed = Fate::Failed(SendError::from("it answered 500".to_owned()));
    let mut tries = 0;
    for now in 0..DAY_S {
        let due = outbox.due("chat", USUAL_HOURS, now);
        if !due.is_empty() {
            tries += 1;
            outbox.settle("chat", &due, &failed, now);
        }
    }
    // That is one try every five minutes, and a few quicker ones at first.
    assert!((288..300).contains(&tries), "{tries}");
    (1..=1_500).for_each(|sequence| outbox.add(release_notice(sequence, None), &receivers, DAY_S));
    outbox.update(Vec::new(), nothing_stays, &receivers, DAY_S);
    let view = outbox.view(&receivers[0], USUAL_HOURS, DAY_S);
    assert_eq!((view.waiting, view.dropped), (WAITING_MAX as u64, 501));
    assert!(view.warning().unwrap().contains("it answered 500"));
    assert_eq!(outbox.due("chat", QUIET_HOURS, 90_000).len(), 1, "only it is sent in quiet hours");
    assert_eq!(formats::title(&outbox.due("chat", USUAL_HOURS, 90_000)[0]), "web 1.0.0 was rolled back");
    outbox.update(Vec::new(), nothing_stays, &receivers, DAY_S + GIVE_UP_AFTER_S);
    let view = outbox.view(&receivers[0], USUAL_HOURS, 0);
    assert_eq!((view.waiting, view.dropped, view.problem), (0, 1_501, None));
}

#[test]
fn a_rollback_that_is_fixed_while_its_receiver_is_down_is_told_and_then_resolved() {
    let mut outbox = Outbox::default();
    let mut receivers = receivers();
    receivers[1].after = Duration::ZERO;
    outbox.add(release_notice(1, Some(Ending::Stopped)), &receivers, 0);
    outbox.update(Vec::new(), nothing_stays, &receivers, 10);
    let told = [20, 21, 22].map(|now| send(&mut outbox, "pager", now).join("|"));
    assert_eq!(told, ["web 1.1.0 was rolled back", "Resolved: web 1.1.0 was rolled back", ""]);
}

#[test]
fn a_message_that_is_refused_keeps_no_other_back() {
    let mut outbox = Outbox::default();
    let receivers = receivers();
    for sequence in [1, 2, 1] {
        outbox.add(release_notice(sequence, None), &receivers, 0);
    }
    let refused = Fate::Failed(SendError { why: "400".to_owned(), is_rejection: true, retry_after: None });
    outbox.settle("chat", &outbox.due("chat", USUAL_HOURS, 0)[..1], &refused, 0);
    assert_eq!(
        [0, 300].map(|now| send(&mut outbox, "chat", now)),
        [["web 1.2.0 has started"], ["web 1.1.0 has started"]]
    );
}

#[test]
fn a_trouble_that_was_queued_before_a_restart_is_sent_only_if_it_is_seen_again() {
    let data = tempfile::tempdir().unwrap();
    let well = fleet();
    let mut ill = fleet();
    fail(&mut ill, 1);
    ill.health.troubles[0].kind = TroubleKind::Behind;
    let config = NotificationsConfig { receivers: receivers(), lost_after: Duration::ZERO, page: None };
    let start = || Notifier::open(data.path(), config.clone(), &well.node, &[]);
    let due =
        |notifier: &Notifier| Vec::from_iter(notifier.due(&config.receivers[0]).iter().map(formats::title));
    let first = start();
    let knows_all = true;
    first.observe_troubles(&ill, knows_all);
    assert_eq!(due(&first), ["m1 is behind with web"]);
    first.save().unwrap();
    assert_eq!(due(&first).len(), 1);

    // Agent 0.5.0 has stored it under another key.
    let path = data.path().join("notifications.json");
    let saved = std::fs::read_to_string(&path).unwrap();
    assert!(saved.contains(r#""outbox":"#) && !saved.contains("whole_outbox"));
    std::fs::write(&path, saved.replace(r#""outbox":"#, r#""whole_outbox":"#)).unwrap();
    for (status, knows_all, messages) in [(&well, false, 0), (&well, true, 0), (&ill, false, 1)] {
        let restarted = start();
        assert_eq!(due(&restarted).len(), 0);
        restarted.observe_troubles(status, knows_all);
        assert_eq!(due(&restarted).len(), messages);
    }
}

#[test]
fn one_machine_sends_and_another_takes_over_when_it_dies() {
    let mut boards = [Board::default(), Board::default()];
    let start = Time(0);
    let mut ask = |reached: &[usize], sender, step, (revision, count), after| {
        let items = [(Item::new("chat", "held", revision), count)];
        let answer = |index: &usize| boards[*index].answer(node(sender), step, &items, start + after)[0];
        decide(&reached.iter().map(answer).collect::<Vec<Answer>>())
    };
    let both = &[0, 1];
    let now = Span(0);
    let raised = ("", 1);
    assert_eq!(
        [1, 2].map(|sender| ask(both, sender, Step::Claim, raised, now)),
        [Claim::Mine(1), Claim::Taken]
    );
    assert_eq!(ask(&[1], 2, Step::Claim, raised, now), Claim::Taken, "the first witness is dead");
    assert_eq!(ask(both, 2, Step::Claim, raised, LEASE), Claim::Mine(1));
    ask(both, 2, Step::Delivered, raised, LEASE);
    assert_eq!(ask(both, 3, Step::Claim, raised, LEASE), Claim::Delivered);
    // The first witness misses the end, and must not hide that the matter is back.
    assert_eq!(ask(&[1], 3, Step::Claim, ("resolved", 0), LEASE), Claim::Mine(2));
    ask(&[1], 3, Step::Delivered, ("resolved", 2), LEASE);
    assert_eq!(
        [1, 2].map(|sender| ask(both, sender, Step::Claim, raised, LEASE)),
        [Claim::Mine(3), Claim::Taken]
    );
}
