//! Runs the golden scenarios in `tests/stories`. Each step is a command line, then `----`, then its expected output.
//! `GROUNDSWELL_REWRITE=1` regenerates the output for review.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::command::Instruction;

use crate::fleet::Fleet;
use crate::fleet::fixtures::web;
use crate::fleet::machine::DiskMode;
use crate::vectors::should_rewrite;

const TIMEOUT: Span = Span::seconds(1200);

struct ScenarioRunner {
    fleet: Fleet,
    began: Time,
    events_printed: usize,
    /// Fleet-wide events already printed. Only the first node's report is shown.
    once: BTreeMap<String, ()>,
    rollouts: BTreeMap<String, RolloutId>,
    newest: Option<RolloutId>,
    counter: u32,
}

type Args<'a> = &'a [&'a str];

impl ScenarioRunner {
    fn run_step(line: &str, scenario: &mut Option<ScenarioRunner>) -> String {
        let args: Vec<&str> = line.split_whitespace().collect();
        let (verb, rest) = args.split_first().expect("a step has a verb");
        if *verb == "fleet" {
            *scenario = Some(ScenarioRunner::fleet(rest));
            return scenario.as_mut().unwrap().new_events();
        }
        let scenario = scenario.as_mut().expect("a scenario begins with a fleet");
        match *verb {
            "release" => scenario.release(rest),
            "sick" => scenario.health(rest, true),
            "well" => scenario.health(rest, false),
            "deadly" => scenario.deadly(rest),
            "crash" => scenario.crash(rest),
            "start" => scenario.start(rest),
            "disk" => scenario.disk(rest),
            "partition" => scenario.partition(rest),
            "heal" => scenario.heal(),
            "order" => scenario.order(rest),
            "advance" => scenario.advance(rest),
            "until" => scenario.until(rest),
            "status" => scenario.status(),
            _ => panic!("no such verb: {verb}"),
        }
    }

    fn fleet(args: Args<'_>) -> Self {
        let mut fleet = Fleet::new(args[0].parse().unwrap());
        let began = fleet.now;
        assert!(fleet.run_until(TIMEOUT, Fleet::all_can_sign));
        fleet.advance(Span::seconds(5));
        let rollouts = BTreeMap::new();
        let once = BTreeMap::new();
        Self { fleet, began, events_printed: 0, once, rollouts, newest: None, counter: 0 }
    }

    /// `release VERSION SEQUENCE AT`
    fn release(&mut self, args: Args<'_>) -> String {
        let (rollout, fact) = self.fleet.release(args[1].parse().unwrap(), args[0]);
        self.rollouts.insert(args[0].to_owned(), rollout);
        self.newest = Some(rollout);
        let ranked: Vec<String> = self.fleet.rank_order(rollout).into_iter().map(name).collect();
        let quorum = self.fleet.checker.published[&rollout].roster.quorum;
        let leaders: Vec<String> = (0..3).map(|term| name(self.fleet.leader(rollout, term))).collect();
        let at = self.parse_node(args[2]);
        self.fleet.submit(at, fact);
        format!(
            "line {} · leaders {} · {} of {} jurors open, {} stop\n{}",
            ranked.join(" "),
            leaders.join(" "),
            quorum.quorum,
            quorum.jurors,
            quorum.stoppers(),
            self.new_events()
        )
    }

    /// `sick VERSION WHO...`, `well VERSION WHO...`
    fn health(&mut self, args: Args<'_>, sick: bool) -> String {
        for node in self.parse_nodes(&args[1..]) {
            self.fleet.set_unhealthy(node, args[0], sick);
        }
        self.new_events()
    }

    /// `deadly VERSION WHO...`: activating this version crashes the machine.
    fn deadly(&mut self, args: Args<'_>) -> String {
        for node in self.parse_nodes(&args[1..]) {
            self.fleet.crashing.insert((node, Digest::of(args[0].as_bytes())));
        }
        self.new_events()
    }

    /// `crash WHO...`
    fn crash(&mut self, args: Args<'_>) -> String {
        let nodes = self.parse_nodes(args);
        for node in &nodes {
            self.fleet.crash(*node);
        }
        format!("{} is down\n{}", names(&nodes), self.new_events())
    }

    /// `start WHO...`
    fn start(&mut self, args: Args<'_>) -> String {
        let nodes = self.parse_nodes(args);
        for node in &nodes {
            self.fleet.start(*node);
        }
        format!("{} is up\n{}", names(&nodes), self.new_events())
    }

    /// `disk MODE WHO...`
    fn disk(&mut self, args: Args<'_>) -> String {
        let mode = match args[0] {
            "sound" => DiskMode::Healthy,
            "held" => DiskMode::Stalled,
            "failing" => DiskMode::Failing,
            other => panic!("no such disk: {other}"),
        };
        for node in self.parse_nodes(&args[1..]) {
            self.fleet.set_disk(node, mode);
        }
        self.new_events()
    }

    /// `partition WHO... | WHO...`
    fn partition(&mut self, args: Args<'_>) -> String {
        let sides: Vec<Vec<usize>> =
            args.split(|word| *word == "|").map(|side| self.parse_nodes(side)).collect();
        let sides: Vec<&[usize]> = sides.iter().map(Vec::as_slice).collect();
        self.fleet.partition(&sides);
        let sides: Vec<String> = sides.iter().map(|side| names(side)).collect();
        format!("{}\n{}", sides.join(" | "), self.new_events())
    }

    fn heal(&mut self) -> String {
        self.fleet.partition(&[]);
        self.new_events()
    }

    /// `order VERSION pause|resume|abort|promote [OPEN] AT`
    fn order(&mut self, args: Args<'_>) -> String {
        self.counter += 1;
        let instruction = match args[1] {
            "pause" => Instruction::Flow { counter: self.counter, pause: true },
            "resume" => Instruction::Flow { counter: self.counter, pause: false },
            "abort" => Instruction::Stop,
            "promote" => Instruction::Promote(args[2].parse().unwrap()),
            other => panic!("no such order: {other}"),
        };
        let at = self.parse_node(args.last().unwrap());
        self.fleet.command(at, self.rollouts[args[0]], instruction);
        self.new_events()
    }

    /// `advance SECONDS`
    fn advance(&mut self, args: Args<'_>) -> String {
        self.fleet.advance(Span::seconds(args[0].parse().unwrap()));
        self.new_events()
    }

    /// `until VERSION STAGE WHO...`, or `stopped`, `done` in place of a stage
    fn until(&mut self, args: Args<'_>) -> String {
        let rollout = self.rollouts[args[0]];
        let nodes = self.parse_nodes(&args[2..]);
        let there = |fleet: &Fleet, node: usize| {
            let Some(status) = fleet.machines[node].node.as_ref().and_then(|_| fleet.rollout(node, rollout))
            else {
                return false;
            };
            match args[1] {
                "stopped" => status.ending == Some(Ending::Stopped),
                "done" => status.ending == Some(Ending::Done),
                stage => format!("{:?}", status.my_stage).to_lowercase() == stage,
            }
        };
        let reached = self.fleet.run_until(TIMEOUT, |fleet| nodes.iter().all(|node| there(fleet, *node)));
        let news = self.new_events();
        if reached { news } else { format!("{news}it never came to that\n") }
    }

    fn status(&mut self) -> String {
        let mut text = String::new();
        for node in 0..self.fleet.machines.len() {
            let _ = write!(text, "{}", name(node));
            if self.fleet.machines[node].node.is_none() {
                let _ = writeln!(text, " is down");
                continue;
            }
            let runs = self.fleet.machines[node].runs.get(&web());
            let _ = write!(text, " runs {}", runs.map_or("nothing".into(), |tree| self.version(*tree)));
            for status in self.fleet.status(node).rollouts {
                let hold =
                    if status.hold == Hold::None { String::new() } else { format!(", {:?}", status.hold) };
                let _ = write!(
                    text,
                    " · {}: {:?}, open {}/{}{hold}",
                    status.version, status.my_stage, status.open, status.members
                );
            }
            let _ = writeln!(text);
        }
        text
    }

    fn version(&self, tree: Digest) -> String {
        let published = self.fleet.checker.published.values().find(|p| p.trees.contains(&tree));
        published.map_or_else(|| crate::fleet::FIRST.to_owned(), |p| p.version.clone())
    }

    /// Parses `n3`, or `rank2` or `leader` of the newest release.
    fn parse_node(&self, word: &str) -> usize {
        let newest = || self.newest.expect("a release");
        if word == "leader" {
            let term =
                self.fleet.running().filter_map(|n| self.fleet.rollout(n, newest())).map(|r| r.term).max();
            return self.fleet.leader(newest(), term.unwrap_or(0));
        }
        if let Some(rank) = word.strip_prefix("rank") {
            return self.fleet.rank_order(newest())[rank.parse::<usize>().unwrap()];
        }
        word.strip_prefix('n').and_then(|number| number.parse::<usize>().ok()).expect("a node") - 1
    }

    fn parse_nodes(&self, args: Args<'_>) -> Vec<usize> {
        match args {
            [] | ["all"] => (0..self.fleet.machines.len()).collect(),
            ["running"] => self.fleet.running().collect(),
            words => words.iter().map(|word| self.parse_node(word)).collect(),
        }
    }

    /// Formats the events since the last step.
    fn new_events(&mut self) -> String {
        let mut text = String::new();
        let events: Vec<(Time, usize, Event)> = self.fleet.events[self.events_printed..].to_vec();
        self.events_printed = self.fleet.events.len();
        for (at, node, event) in events {
            let Some((line, once)) = self.describe(node, &event) else { continue };
            if once && self.once.insert(line.clone(), ()).is_some() {
                continue;
            }
            let since = at.since(self.began).0;
            let by = if once { format!(" (first to {})", name(node)) } else { String::new() };
            let _ = writeln!(text, "{:>4}.{:03} {line}{by}", since / 1000, since % 1000);
        }
        text
    }

    /// Returns an event's text and whether it is fleet-wide, or `None` if it is not printed.
    fn describe(&self, node: usize, event: &Event) -> Option<(String, bool)> {
        let version = |rollout: &RolloutId| self.fleet.checker.published[rollout].version.clone();
        let me = name(node);
        let id = self.fleet.machines[node].id;
        Some(match event {
            Event::Opened { rollout, from, to } => {
                (format!("{}: open rises from {from} to {to}", version(rollout)), true)
            }
            Event::Term { rollout, term, leader } => {
                let leader = self.fleet.machines.iter().position(|m| m.id == *leader)?;
                (format!("{}: term {term}, led by {}", version(rollout), name(leader)), true)
            }
            Event::Stopped { rollout, why } => (format!("{}: stopped: {why}", version(rollout)), true),
            Event::Done { rollout } => (format!("{}: done", version(rollout)), true),
            Event::Commanded { rollout, instruction, .. } => {
                (format!("{}: an operator orders {instruction:?}", version(rollout)), true)
            }
            Event::Conflict { what } => (format!("conflict: {what}"), true),
            Event::Proposed { rollout, term, open } => {
                (format!("{me} leads term {term} and proposes {open} of {}", version(rollout)), false)
            }
            Event::StopBallot { rollout, reason } => {
                (format!("{me} says stop {}: {reason:?}", version(rollout)), false)
            }
            Event::Vote { rollout, node: of, state, attempt, note, .. }
                if *of == id && *state != VoteState::Staged =>
            {
                let note = if note.is_empty() { String::new() } else { format!(" ({note})") };
                let again = if *attempt > 1 { format!(", attempt {attempt}") } else { String::new() };
                (format!("{me} votes on {}: {state:?}{again}{note}", version(rollout)), false)
            }
            Event::Stage { rollout, from, to, note } => {
                let printed =
                    [Stage::Trial, Stage::Reverting, Stage::Reverted, Stage::Confirmed, Stage::Stuck];
                if !printed.contains(to) {
                    return None;
                }
                let note = if note.is_empty() { String::new() } else { format!(": {note}") };
                (format!("{me} {}: {from:?} → {to:?}{note}", version(rollout)), false)
            }
            Event::Recovered { boot } => (format!("{me} may sign, start {boot}"), false),
            Event::Cloned => (format!("{me} hears its own key elsewhere"), false),
            Event::PersistFailed => (format!("{me} cannot write"), false),
            _ => return None,
        })
    }
}

fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

fn names(nodes: &[usize]) -> String {
    nodes.iter().map(|node| name(*node)).collect::<Vec<_>>().join(" ")
}

/// Runs a scenario file and returns its text with the actual output.
fn run_scenario(text: &str) -> String {
    let mut scenario = None;
    let mut out = String::new();
    let mut skipping = false;
    for line in text.lines() {
        if line == "----" {
            skipping = true;
            continue;
        }
        if skipping {
            skipping = !line.is_empty();
            if skipping {
                continue;
            }
        }
        if line.is_empty() || line.starts_with('#') {
            let _ = writeln!(out, "{line}");
            continue;
        }
        let output = ScenarioRunner::run_step(line, &mut scenario);
        let _ = write!(out, "{line}\n----\n{output}");
    }
    out.truncate(out.trim_end().len());
    out + "\n"
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stories")
}

#[test]
fn scenarios_match_their_golden_output() {
    let mut paths: Vec<PathBuf> =
        std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() >= 8, "scenarios are missing");
    let mut changed = Vec::new();
    for path in paths {
        let text = std::fs::read_to_string(&path).unwrap();
        let actual = run_scenario(&text);
        if should_rewrite() {
            std::fs::write(&path, &actual).unwrap();
        } else if actual != text {
            let differs = actual.lines().zip(text.lines()).find(|(now, then)| now != then);
            changed.push(format!("{}: {differs:?}", path.file_name().unwrap().display()));
        }
    }
    assert!(changed.is_empty(), "output changed (GROUNDSWELL_REWRITE=1 rewrites): {changed:#?}");
}
