//! Tests the console's rendering and key handling. Screens are compared with `snapshots/`. Rewrite those with
//! `UPDATE_SNAPSHOTS=1 cargo test console`, and review the diff.

use std::path::Path;

use groundswell_api::messages::{AgentStatus, Counters, EventLine, ServiceView, StreamLine, SwarmView};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::health::sample as health;
use groundswell_explain::outline::Outline;
use groundswell_protocol::device::waves::DeviceTally;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::event::Event;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_web::operations::Preview;
use ratatui::Terminal;
use ratatui::backend::TestBackend;

use super::key::Key;
use super::model::{Action, Model, Overlay, TAIL_MAX};
use super::overview::{Dialogue, Request};
use super::sample::SampleFleet;
use super::screen;

const START_UNIX_MS: u64 = 1_800_000_000_000;

fn explain(_: &Status, rollout: &RolloutStatus, _: &groundswell_explain::Wording) -> String {
    format!(
        "{} {} is done: all of its {} members were opened.",
        rollout.component, rollout.version, rollout.members
    )
}

/// A model fed by a sample fleet.
struct TestConsole {
    fleet: SampleFleet,
    model: Model,
    number: u64,
}

impl TestConsole {
    fn new(nodes: u32) -> Self {
        let mut console =
            Self { fleet: SampleFleet::idle(nodes), model: Model::new(false, explain), number: 0 };
        console.model.view = Some(super::model::View::Rollouts);
        console.deliver(vec![Event::Recovered { boot: 2 }, Event::Census { version: 3, members: nodes }]);
        console
    }

    fn deliver(&mut self, events: Vec<Event>) {
        let lines = events.into_iter().map(|event| {
            self.number += 1;
            let unix_ms = START_UNIX_MS + self.number * 700;
            StreamLine::Event(Box::new(EventLine {
                number: self.number,
                unix_ms,
                event,
                signed_by: Vec::new(),
            }))
        });
        let lines = lines.collect();
        self.model.push_lines(lines);
        self.model.set_status(agent_status(&self.fleet.status, START_UNIX_MS + self.number * 700));
    }

    fn publish(&mut self, version: &str, sequence: u64, bad: bool) {
        let events = self.fleet.publish(version, sequence, bad);
        self.deliver(events);
    }

    fn step(&mut self, steps: usize) {
        for _ in 0..steps {
            let events = self.fleet.step();
            self.deliver(events);
        }
    }

    /// Compares the screen with its snapshots at two terminal sizes.
    fn assert_looks_like(&self, name: &str) {
        for (width, height) in [(80, 24), (120, 40)] {
            assert_snapshot(&format!("{name}-{width}x{height}"), &render(&self.model, width, height));
        }
    }
}

fn agent_status(node: &Status, now_unix_ms: u64) -> AgentStatus {
    AgentStatus {
        maintenance: Default::default(),
        history: Default::default(),
        receivers: Vec::new(),
        rollbacks: Vec::new(),
        hosts: Vec::new(),
        health: Default::default(),
        membership: Default::default(),
        version: "0.1.0".into(),
        pid: 4_242,
        started_unix_ms: START_UNIX_MS,
        now_unix_ms,
        node: node.clone(),
        written: Vec::new(),
        services: vec![ServiceView {
            component: ComponentName::new("web").unwrap(),
            pid: Some(5_151),
            running: true,
            restarts: 0,
            waits: None,
        }],
        components: Vec::new(),
        transfers: vec![],
        swarm: SwarmView::default(),
        counters: Counters {
            uploaded_bytes: 3_100_000,
            downloaded_bytes: 1_250_000,
            resident_bytes: 28_400_000,
            ..Counters::default()
        },
    }
}

fn render(model: &Model, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| screen::draw(frame, model)).unwrap();
    let buffer = terminal.backend().buffer();
    let rows = (0..height).map(|y| {
        let row: String = (0..width).map(|x| buffer[(x, y)].symbol()).collect();
        row.trim_end().to_owned() + "\n"
    });
    rows.collect()
}

fn assert_snapshot(name: &str, picture: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("src/snapshots/{name}.txt"));
    if std::env::var_os("UPDATE_SNAPSHOTS").is_some() {
        std::fs::write(&path, picture).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(picture == expected, "{name} looks different now:\n{picture}\nbefore:\n{expected}");
}

#[test]
fn renders_an_idle_fleet() {
    TestConsole::new(12).assert_looks_like("idle");
}

#[test]
fn devices_that_are_off_are_neither_alive_nor_reached() {
    let mut console = TestConsole::new(4);
    console.publish("1.0", 1, false);
    for member in &mut console.fleet.status.members[2..] {
        member.enrolment.set_device(true);
    }
    let rollout = &mut console.fleet.status.rollouts[0];
    rollout.open = 4;
    rollout.gates.devices =
        vec![DeviceTally { first_rank: 2, devices: 2, is_open: true, ..DeviceTally::default() }];
    console.deliver(Vec::new());
    let screen = render(&console.model, 120, 36);
    assert!(screen.contains("2 of 4 alive  2 off") && screen.contains(" 2/4"), "{screen}");
}

#[test]
fn renders_a_finished_rollout() {
    let mut console = TestConsole::new(12);
    console.publish("1.2.0", 3, false);
    for _ in 0..100 {
        console.step(1);
    }
    assert!(console.fleet.is_idle());
    console.assert_looks_like("done");
}

#[test]
fn renders_a_rollout_in_progress() {
    let mut console = TestConsole::new(12);
    console.publish("1.2.0", 3, false);
    while console.fleet.status.rollouts[1].open < 12 {
        console.step(1);
    }
    console.step(2);
    console.assert_looks_like("middle");
}

#[test]
fn renders_a_bad_release_being_voted_down() {
    let mut console = TestConsole::new(12);
    console.publish("1.3.0", 4, true);
    while !console.fleet.status.rollouts[1].ballots.iter().any(|ballot| ballot.stop.is_some()) {
        console.step(1);
    }
    console.assert_looks_like("voted-down");
}

#[test]
fn unreachable_agent_raises_an_alarm() {
    let mut console = TestConsole::new(12);
    console.publish("1.2.0", 3, false);
    console.step(4);
    console.model.set_disconnected(
        "nothing listens on /run/swell/agent.sock".into(),
        "start it with `swell agent`".into(),
    );
    console.assert_looks_like("gone");
}

#[test]
fn renders_the_help_and_explanation_overlays() {
    let mut console = TestConsole::new(12);
    console.model.handle_key(Key::Letter('?'));
    assert_snapshot("help-80x24", &render(&console.model, 80, 24));
    console.model.handle_key(Key::Escape);
    console.model.handle_key(Key::Letter('e'));
    assert_snapshot("explain-80x24", &render(&console.model, 80, 24));
}

#[test]
fn renders_a_large_fleet_with_many_waves() {
    let mut console = TestConsole::new(500);
    console.publish("1.2.0", 3, false);
    console.fleet.status.rollouts[1].targets = vec![1, 4, 16, 25, 125, 250, 500];
    console.step(16);
    console.assert_looks_like("large");
}

#[test]
fn drawing_stays_in_bounds_at_any_terminal_size() {
    let mut console = TestConsole::new(12);
    console.publish("1.2.0", 3, true);
    console.step(4);
    for (width, height) in [(1, 1), (10, 3), (72, 20), (73, 21), (300, 100)] {
        for key in
            [Key::Escape, Key::Letter('?'), Key::Escape, Key::Letter('e'), Key::Escape, Key::Letter('a')]
        {
            console.model.handle_key(key);
            render(&console.model, width, height);
        }
        console.model.overlay = Overlay::None;
    }
    render(&Model::new(true, explain), 80, 24);
}

/// Presses a key that asks for a plan, and answers with one.
fn ask_for_plan(model: &mut Model, key: char) -> Box<Preview> {
    let Action::Request(Request::Preview(operation)) = model.handle_key(Key::Letter(key)) else {
        panic!("{key:?} asks for no plan")
    };
    assert_eq!(model.handle_key(Key::Letter('y')), Action::None, "nothing is shown yet");
    let outline = Outline { steps: vec!["the step".to_owned()], ..Outline::default() };
    let evidence = vec!["the evidence".to_owned()];
    let preview = Box::new(Preview { evidence, ..Preview::new(operation.clone(), outline) });
    assert!(model.overview.answer(&operation, Dialogue::Confirm(preview.clone())));
    preview
}

#[test]
fn an_abort_needs_a_y_and_nothing_else() {
    let mut console = TestConsole::new(4);
    console.publish("1.2.0", 3, false);
    for key in [Key::Letter('n'), Key::Letter('a'), Key::Escape, Key::Letter('\n'), Key::Down] {
        ask_for_plan(&mut console.model, 'a');
        assert_eq!(console.model.handle_key(key), Action::None, "{key:?}");
        assert_eq!(console.model.overview.dialogue, None);
    }
    let preview = ask_for_plan(&mut console.model, 'a');
    assert!(render(&console.model, 80, 24).contains("the step"));
    assert_eq!(console.model.handle_key(Key::Letter('y')), Action::Request(Request::Perform(preview)));
}

#[test]
fn an_abort_is_for_the_rollout_that_was_asked_about() {
    let mut console = TestConsole::new(4);
    console.publish("1.2.0", 3, false);
    let asked = console.model.selected().unwrap().rollout;
    let preview = ask_for_plan(&mut console.model, 'a');
    assert_eq!(preview.operation.command_line(), format!("swell rollout abort {asked}"));
    console.publish("1.3.0", 4, false);
    assert_ne!(console.model.selected().unwrap().rollout, asked, "the newest is followed meanwhile");
    assert_eq!(console.model.handle_key(Key::Letter('y')), Action::Request(Request::Perform(preview)));
}

#[test]
fn inapplicable_commands_are_rejected() {
    let mut console = TestConsole::new(4);
    for letter in ['p', 'r', 'a'] {
        assert_eq!(console.model.handle_key(Key::Letter(letter)), Action::None, "the rollout has ended");
        assert!(console.model.notice.as_ref().unwrap().is_error);
    }
    console.publish("1.2.0", 3, false);
    let rollout = console.model.selected().unwrap().rollout;
    assert_eq!(console.model.handle_key(Key::Letter('r')), Action::None, "it is not paused");
    let pause =
        Action::Request(Request::PerformAtOnce(Operation::new(Verb::Pause).with(&rollout.to_string())));
    assert_eq!(console.model.handle_key(Key::Letter('p')), pause);
    console.model.set_disconnected("gone".into(), "start it".into());
    assert_eq!(console.model.handle_key(Key::Letter('p')), Action::None, "there is no agent");
}

#[test]
fn selection_persists_until_escape() {
    let mut console = TestConsole::new(4);
    console.publish("1.2.0", 3, false);
    let first = console.model.selected().unwrap().version.clone();
    console.model.handle_key(Key::Down);
    let chosen = console.model.selected().unwrap().version.clone();
    assert_eq!((first.as_str(), chosen.as_str()), ("1.2.0", "1.1.0"));
    console.model.handle_key(Key::Down);
    assert_eq!(console.model.selected().unwrap().version, "1.1.0", "the list has an end");
    console.publish("1.3.0", 4, false);
    assert_eq!(console.model.selected().unwrap().version, "1.1.0");
    console.model.handle_key(Key::Escape);
    assert_eq!(console.model.selected().unwrap().version, "1.3.0");
}

#[test]
fn tails_are_bounded() {
    let mut console = TestConsole::new(4);
    for _ in 0..TAIL_MAX {
        console.deliver(vec![Event::PersistFailed, Event::Cloned]);
    }
    console.model.push_lines(vec![StreamLine::Missed { missed: 7 }]);
    assert_eq!(console.model.events.len(), TAIL_MAX);
    assert!(render(&console.model, 80, 24).contains("7 events were missed"));
}

#[test]
fn a_status_survives_json() {
    let mut fleet = SampleFleet::idle(5);
    fleet.publish("1.2.0", 3, true);
    for _ in 0..6 {
        fleet.step();
    }
    let text = serde_json::to_string(&fleet.status).unwrap();
    assert_eq!(serde_json::from_str::<Status>(&text).unwrap(), fleet.status);
}

#[test]
fn measured_health_has_a_panel() {
    let mut console = TestConsole::new(12);
    console.publish("1.2.0", 3, false);
    console.step(6);
    let status = &mut console.fleet.status;
    status.components[0].condition = Some(groundswell_release::sample::condition());
    status.rollouts[1].measured = Some(groundswell_release::sample::summary(3, 9));
    console.deliver(Vec::new());
    console.assert_looks_like("measured");

    console.fleet.status.components = vec![console.fleet.status.components[0].clone(); 40];
    console.deliver(Vec::new());
    let smallest = render(&console.model, 72, 20);
    assert!(smallest.contains("the worst 1 of 40") && smallest.contains("q quit"), "{smallest}");
}

#[test]
fn a_ring_is_approved_after_its_evidence_was_shown() {
    use groundswell_protocol::node::event::Hold;
    use groundswell_protocol::trust::lane::Lane;
    use groundswell_protocol::trust::pin::Machines;
    use groundswell_release::sample::{pin, ringed};

    let mut web = RolloutStatus { hold: Hold::Approval, ..ringed() };
    web.gates.lane = Lane::Critical;
    web.gates.pins = vec![1];
    web.gates.rings[0].soak_left_ms = None;
    let rollout = web.rollout;
    let mut status = groundswell_release::sample::status(vec![web]);
    status.pins = vec![pin(1, Machines::One(status.node))];
    let mut model = Model::new(false, explain);
    model.set_status(agent_status(&status, START_UNIX_MS));
    assert_snapshot("rings-80x24", &render(&model, 80, 24));
    let preview = ask_for_plan(&mut model, 'g');
    assert_eq!(preview.operation.command_line(), format!("swell rollout approve {rollout}"));
    assert!(render(&model, 80, 24).contains("the evidence"));
    assert_eq!(model.handle_key(Key::Letter('y')), Action::Request(Request::Perform(preview)));
}

#[test]
fn trouble_comes_first_and_its_remedy_needs_a_y() {
    let mut model = Model::new(false, explain);
    let mut agent = health::fleet();
    health::fail(&mut agent, 2);
    model.set_status(agent);
    assert_snapshot("overview-80x24", &render(&model, 80, 24));
    for (answer, is_performed) in [('\n', false), ('y', true)] {
        assert_eq!(model.handle_key(Key::Letter('\n')), Action::None);
        let preview = ask_for_plan(&mut model, '\n');
        assert_eq!(preview.operation.command_line(), "swell component restart web --machine m2");
        for (width, height) in [(1, 1), (20, 6), (40, 12), (200, 60)] {
            render(&model, width, height);
        }
        let performs = model.handle_key(Key::Letter(answer)) == Action::Request(Request::Perform(preview));
        assert_eq!(performs, is_performed);
    }
}

#[test]
fn ten_applications_fit_the_smallest_screen() {
    let mut agent = health::fleet();
    for number in 1..10 {
        health::add_component(&mut agent, &format!("shop{number}"));
    }
    let mut model = Model::new(false, explain);
    model.set_status(agent);
    assert_eq!(render(&model, 80, 24).matches("5 of 5").count(), 10);
}

#[test]
fn a_sync_without_news_is_no_event() {
    let mut console = TestConsole::new(3);
    let before = console.model.events.len();
    let with = health::fleet().node.node;
    console.deliver(vec![Event::Synced { with, learned: 0 }, Event::Synced { with, learned: 1 }]);
    assert_eq!(console.model.events.len(), before + 1);
}
