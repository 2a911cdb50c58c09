//! Prometheus metrics of why rollouts and machines wait: holds, rings, wrong clocks, and operators' *pins*, which keep
//! releases from machines.
//!
//! Labels are live rollouts, their rings, and pins, all bounded.

use groundswell_api::rollouts::RingPhase;
use groundswell_explain::describe::gates::{pins_in_force, pins_of};
use groundswell_explain::describe::needs_operator;
use groundswell_explain::watch;
use groundswell_protocol::node::status::gates::{PinStatus, Wait};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};

use super::series::{Labels, Series, rollout_labels, variant_name};

const HOLD: &str = "rollout_hold";
const NEEDS_OPERATOR: &str = "rollout_needs_operator";
const EXPIRES: &str = "rollout_expires_timestamp_seconds";
const RING: &str = "rollout_ring_state";
const OWN_WAIT: &str = "rollout_waits_here";
const BLOCKING: &str = "rollout_blocking_pins";
const FAILED: &str = "rollout_failed_machines";
const PIN: &str = "pin_ends_timestamp_seconds";
const CLOCK: &str = "clock_ahead_seconds";

pub(super) const HELP: [(&str, &str); 9] = [
    (HOLD, "1 for what a live rollout waits for"),
    (NEEDS_OPERATOR, "Whether a live rollout is held, or waits for an approval"),
    (EXPIRES, "When the release of a live rollout expires"),
    (RING, "1 for the state that an environment of a live rollout is in"),
    (OWN_WAIT, "1 for what keeps this machine from beginning a release that is open for it"),
    (BLOCKING, "Pins that keep a release from machines"),
    (
        FAILED,
        "Machines on which a done release has failed under watch, while the fleet has not rolled it back",
    ),
    (PIN, "When a pin in force ends"),
    (CLOCK, "How far this machine's clock is ahead of the fleet's, while that is wrong; negative if behind"),
];

pub(super) fn series(status: &Status) -> Series {
    let mut series = Series::new();
    for rollout in &status.rollouts {
        add_rollout(&mut series, status, rollout);
    }
    for PinStatus { pin, .. } in pins_in_force(status) {
        series.insert((PIN, pin_labels(pin)), pin.until as f64);
    }
    if let Some((node, ahead_s)) = status.clock.wrong.iter().find(|(node, _)| *node == status.node) {
        series.insert((CLOCK, vec![("node", node.short())]), *ahead_s as f64);
    }
    series
}

fn add_rollout(series: &mut Series, status: &Status, rollout: &RolloutStatus) {
    let gates = &rollout.gates;
    let mut add = |metric, further: Labels, value: f64| {
        series.insert((metric, [rollout_labels(rollout), further].concat()), value);
    };
    let lane = || ("lane", gates.lane.as_str().to_owned());

    let pins = pins_of(status, rollout).len();
    if pins > 0 {
        add(BLOCKING, vec![lane(), ("kind", variant_name(&rollout.kind))], pins as f64);
    }
    if let Some(wait) = &gates.my_wait {
        add(OWN_WAIT, vec![("reason", wait_label(wait).to_owned())], 1.0);
    }

    if rollout.watch.is_some() {
        add(FAILED, Vec::new(), watch::failed_on(rollout).len() as f64);
    }

    if rollout.ending.is_some() {
        return;
    }
    add(HOLD, vec![lane(), ("reason", variant_name(&rollout.hold))], 1.0);
    add(NEEDS_OPERATOR, Vec::new(), f64::from(needs_operator(rollout)));
    add(EXPIRES, Vec::new(), gates.expires as f64);
    for ring in &gates.rings {
        let phase = variant_name(&RingPhase::of(ring));
        add(RING, vec![("ring", ring.plan.name.clone()), ("state", phase)], 1.0);
    }
}

fn wait_label(wait: &Wait) -> &'static str {
    match wait {
        Wait::Window { .. } => "window",
        Wait::Pin { .. } => "pin",
        Wait::Part { .. } => "part",
        Wait::Lane { .. } => "lane",
        Wait::Lease { .. } => "lease",
        Wait::Turn => "turn",
        Wait::Busy { .. } => "busy",
    }
}

fn pin_labels(pin: &Pin) -> Labels {
    let (node, ring) = match &pin.machines {
        Machines::One(node) => (node.short(), String::new()),
        Machines::Ring(ring) => (String::new(), ring.clone()),
        Machines::All => (String::new(), String::new()),
    };
    let (keeps, version) = match &pin.keeps {
        Keeps::Running => ("running", ""),
        Keeps::AtMost { version, .. } => ("at_most", version.as_str()),
        Keeps::Skip { version, .. } => ("skip", version.as_str()),
    };
    let component = pin.component.as_ref().map(ToString::to_string).unwrap_or_default();
    vec![
        ("component", component),
        ("node", node),
        ("ring", ring),
        ("keeps", keeps.to_owned()),
        ("version", version.to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::{report_watch, watched};
    use groundswell_protocol::facts::{VoteState, WatchState};
    use groundswell_protocol::node::event::{Event, Hold};
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample;
    use groundswell_release::sample::ring;

    use super::*;
    use crate::telemetry::metrics::Metrics;

    fn pin(ring: &str, counter: u32) -> Pin {
        let machines = Machines::Ring(ring.to_owned());
        let keeps = Keeps::Running;
        Pin {
            register: 7,
            policy: 1,
            counter,
            machines,
            component: None,
            keeps,
            reason: "audit".into(),
            until: 99,
        }
    }

    #[test]
    fn holds_rings_and_pins_are_exported_while_they_last() {
        let mut status = sample::status(vec![sample::rollout("web", 2)]);
        status.rollouts[0].hold = Hold::Approval;
        status.rollouts[0].gates.rings = vec![ring("a\"b", 0, 12)];
        status.pins = vec![PinStatus { pin: pin("staging", 1), in_force: true, signed_by: Vec::new() }];
        let metrics = Metrics::new();
        metrics.set_status(&status);
        let text = metrics.render();
        for expected in [
            r#"rollout_hold{component="web",version="1.2.0",lane="normal",reason="approval"} 1.0"#,
            r#"rollout_needs_operator{component="web",version="1.2.0"} 1.0"#,
            r#"ring="a\"b",state="needs_approval"} 1.0"#,
            r#"ring="staging",keeps="running",version=""} 99.0"#,
        ] {
            assert!(text.contains(expected), "no {expected:?} in\n{text}");
        }
        status.rollouts[0].ending = Some(Ending::Done);
        status.pins[0].in_force = false;
        metrics.set_status(&status);
        assert!(!metrics.render().contains("ring="));
    }

    #[test]
    fn only_a_pin_that_is_replaced_unseen_raises_an_alarm() {
        let metrics = Metrics::new();
        let lifted = Pin { until: 0, ..pin("a", 3) };
        for (pin, alarms) in
            [(pin("a", 1), 0), (pin("a", 2), 0), (lifted, 0), (pin("b", 4), 0), (pin("c", 4), 1)]
        {
            metrics.observe(&Event::Pinned { pin });
            assert!(metrics.render().contains(&format!("alarms_total{{case=\"pin_lost\"}} {alarms}")));
        }
    }

    #[test]
    fn an_alarm_is_exported_until_the_next_release() {
        let mut status = sample::status(vec![watched()]);
        report_watch(&mut status.rollouts[0], 3, VoteState::Healthy, WatchState::Alarm);
        let metrics = Metrics::new();
        metrics.set_status(&status);
        assert!(metrics.render().contains(r#"rollout_failed_machines{component="web",version="1.2.0"} 1.0"#));
        status.rollouts[0].watch = None;
        metrics.set_status(&status);
        assert!(!metrics.render().contains("rollout_failed_machines{"));
    }
}
