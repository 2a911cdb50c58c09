//! The health of the whole fleet, known on any member. It travels in calls, and no rollout depends on it.
//!
//! The event loop shows [`Health`] an [`Observation`] of this machine every few seconds. A *symptom* that lasts becomes
//! a *trouble*, and the [`Exchange`] tells other members of the urgent ones.
//!
//! | module | job |
//! |---|---|
//! | `observation` | this machine at one moment |
//! | `symptoms`, `rules`, `uncopied` | what looks wrong in it; which rule a component breaks; which state lacks a copy |
//! | `own`, `charts` | this machine's troubles over time; the last day of its figures |
//! | `report` | what this machine says when it is asked |
//! | `exchange`, `board` | tells and asks other members; what they have said |
//! | `audience` | whom it tells |
//! | `watcher`, `ledger`, `reading` | who is dead in a large fleet: as a member finds it, a collector keeps it, and a reader learns it |
//! | `alerts` | passes the fleet's troubles on to receivers |

mod alerts;
mod audience;
mod board;
mod charts;
mod exchange;
mod ledger;
mod observation;
mod own;
mod reading;
mod report;
mod rules;
mod symptoms;
mod uncopied;
mod watcher;

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_api::reports::TroubleKind;
use groundswell_api::reports::{ComponentPast, MachineReport, Period, Troubles};
use groundswell_components::status::Statuses;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;

pub(crate) use self::alerts::notify_of_troubles;
pub(crate) use self::exchange::Exchange;
pub(crate) use self::observation::Observation;
use self::own::OwnHealth;
pub(crate) use self::report::{MachineDetails, correct_beacons, correct_versions};
pub(crate) use self::uncopied::OwnCopies;
pub(crate) use self::watcher::Watcher;
use crate::peers::Peers;

/// How often the event loop calls [`Health::review`].
pub(crate) const REVIEW_EVERY: Duration = Duration::from_secs(2);

pub(crate) struct Health {
    own: OwnHealth,
    /// The half that talks to other members. Background tasks get clones of it.
    pub(crate) exchange: Exchange,
}

impl Health {
    pub(crate) fn new(peers: Peers) -> Self {
        Self { own: OwnHealth::default(), exchange: Exchange::new(peers) }
    }

    /// Updates this machine's troubles and charts. Other members are told if a trouble has begun or ended.
    pub(crate) fn review(&mut self, observation: &Observation) {
        self.own.review(observation);
        self.exchange.set_own(self.own.troubles());
    }

    pub(crate) fn unhealthy_components(&self) -> BTreeMap<ComponentName, String> {
        let unhealthy =
            self.own.troubles().into_iter().filter(|trouble| trouble.kind == TroubleKind::Unhealthy);
        unhealthy.filter_map(|trouble| Some((trouble.component?, trouble.why))).collect()
    }

    /// Reviews the observation, and returns this machine's report with all its troubles.
    pub(crate) fn report(
        &mut self,
        observation: Observation,
        details: MachineDetails,
    ) -> (MachineReport, Troubles) {
        self.review(&observation);
        let troubles = Troubles { unix_ms: observation.unix_ms, all: self.own.troubles() };
        (report::machine_report(&self.own, observation, details), troubles)
    }

    /// Returns a component's figures over `period`, and its history.
    pub(crate) fn past(
        &self,
        statuses: &Statuses,
        component: &ComponentName,
        period: Period,
        now: Time,
    ) -> ComponentPast {
        let history = statuses.get(component).map(|status| status.borrow().history.clone());
        let points =
            self.own.chart(component).map(|chart| chart.points(period, charts::POINTS, now.0 / 1000));
        ComponentPast { points: points.unwrap_or_default(), history: history.unwrap_or_default() }
    }
}
