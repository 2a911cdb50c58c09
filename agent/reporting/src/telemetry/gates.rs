//! Prometheus metrics of why rollouts and machines wait: holds, rings, pins, clocks. Also notices pins that are lost.
//!
//! Labels are live rollouts, their rings, and pins, all bounded.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use groundswell_api::rollouts::describe_ring;
use groundswell_explain::describe::gates::{pins_in_force, pins_of};
use groundswell_explain::describe::needs_operator;
use groundswell_protocol::node::status::gates::Wait;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};
use prometheus_client::registry::Registry;
use serde::Serialize;

use super::behind::BehindMetrics;
use super::series::{Gauges, Labels, Series};

const HOLD: &str = "rollout_hold";
const NEEDS_OPERATOR: &str = "rollout_needs_operator";
const EXPIRES: &str = "rollout_expires_timestamp_seconds";
const RING: &str = "rollout_ring_state";
const OWN_WAIT: &str = "rollout_waits_here";
const BLOCKING: &str = "rollout_blocking_pins";
const PIN: &str = "pin_ends_timestamp_seconds";
const CLOCK: &str = "clock_ahead_seconds";

const HELP: [(&str, &str); 8] = [
    (HOLD, "1 for what a live rollout waits for"),
    (NEEDS_OPERATOR, "Whether a live rollout is held, or waits for an approval"),
    (EXPIRES, "When the release of a live rollout expires"),
    (RING, "1 for the state that a ring of a live rollout is in"),
    (OWN_WAIT, "1 for what keeps this machine from beginning a release that is open for it"),
    (BLOCKING, "Pins that keep a release from machines"),
    (PIN, "When a pin in force ends"),
    (CLOCK, "How far this machine's clock is ahead of the fleet's, while that is wrong; negative if behind"),
];

#[derive(Default)]
pub(super) struct GateMetrics {
    gauges: Gauges,
    exported: Mutex<Series>,
    behind: BehindMetrics,
    /// By register, the pins in force as last seen.
    pins: Mutex<BTreeMap<u16, Pin>>,
}

impl GateMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        let behind = BehindMetrics::registered_in(registry);
        Self { gauges: Gauges::registered_in(registry, &HELP), behind, ..Self::default() }
    }

    pub(super) fn set(&self, status: &Status) {
        self.behind.set(status);
        let mut now = Series::new();
        status.rollouts.iter().for_each(|rollout| add_rollout(&mut now, status, rollout));
        let pins = pins_in_force(status);
        now.extend(pins.iter().map(|one| ((PIN, pin_labels(&one.pin)), one.pin.until as f64)));
        let own = status.clock.wrong.iter().find(|(node, _)| *node == status.node);
        now.extend(own.map(|(node, ahead_s)| ((CLOCK, vec![("node", node.short())]), *ahead_s as f64)));
        self.gauges.replace(&self.exported, now);
        *self.pins.lock().unwrap_or_else(PoisonError::into_inner) =
            pins.into_iter().map(|one| (one.pin.register, one.pin.clone())).collect();
    }

    /// The pin in force that `new` replaces although its operator cannot have seen it, as across a split network.
    pub(super) fn displaced_by(&self, new: &Pin) -> Option<Pin> {
        let mut pins = self.pins.lock().unwrap_or_else(PoisonError::into_inner);
        let old =
            if new.until == 0 { pins.remove(&new.register) } else { pins.insert(new.register, new.clone()) }?;
        let is_other_scope = (&old.machines, &old.component) != (&new.machines, &new.component);
        // Lifting a pin and using its register again takes two steps.
        let is_unseen = old.rank() == new.rank() || is_other_scope && new.rank() == old.rank() + 1;
        (is_unseen && old != *new).then_some(old)
    }
}

/// As in JSON.
pub(super) fn name_of(variant: &impl Serialize) -> String {
    serde_json::to_value(variant).ok().and_then(|value| Some(value.as_str()?.to_owned())).unwrap_or_default()
}

fn add_rollout(series: &mut Series, status: &Status, rollout: &RolloutStatus) {
    let gates = &rollout.gates;
    let mut add = |metric, further: Labels, value: f64| {
        let of = vec![("component", rollout.component.to_string()), ("version", rollout.version.clone())];
        series.insert((metric, [of, further].concat()), value);
    };
    let lane = || ("lane", gates.lane.as_str().to_owned());
    let pins = pins_of(status, rollout).len();
    if pins > 0 {
        add(BLOCKING, vec![lane(), ("kind", name_of(&rollout.kind))], pins as f64);
    }
    if let Some(wait) = &gates.my_wait {
        let reason = match wait {
            Wait::Window { .. } => "window",
            Wait::Pin { .. } => "pin",
            Wait::Part { .. } => "part",
            Wait::Lane { .. } => "lane",
            Wait::Lease { .. } => "lease",
            Wait::Turn => "turn",
            Wait::Busy { .. } => "busy",
        };
        add(OWN_WAIT, vec![("reason", reason.to_owned())], 1.0);
    }
    if rollout.ending.is_some() {
        return;
    }
    add(HOLD, vec![lane(), ("reason", name_of(&rollout.hold))], 1.0);
    add(NEEDS_OPERATOR, Vec::new(), f64::from(u8::from(needs_operator(rollout))));
    add(EXPIRES, Vec::new(), gates.expires as f64);
    for ring in &gates.rings {
        add(
            RING,
            vec![("ring", ring.plan.name.clone()), ("state", describe_ring(ring).replace(' ', "_"))],
            1.0,
        );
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
    use groundswell_protocol::node::event::{Event, Hold};
    use groundswell_protocol::node::record::Ending;
    use groundswell_protocol::node::status::gates::PinStatus;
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
}
