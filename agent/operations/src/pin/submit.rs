//! Signs a pin, hands it to the agent, and makes sure that it was not lost to another operator's.
//!
//! The fleet keeps its pins in [`PINS_MAX`] numbered slots, called *registers*. Each holds one pin, and a pin is signed
//! for its register. Two operators may choose the same one at the same moment. Only one of their pins then stays, so
//! [`PinSigner::submit`] watches the register for a moment, and tries again if it has lost.

use std::ops::Range;
use std::time::{Duration, Instant};

use groundswell_explain::Wording;
use groundswell_protocol::bounds::PINS_MAX;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::pin::Pin;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::{KeyLimit, Subject};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{self, AnySigner};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers_for;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operator::{COUNTER_MAX, keys_and_documents};

/// How long to wait for a pin that another operator gave to another agent at the same moment to arrive here.
const WATCH: Duration = Duration::from_secs(2);
const WATCH_EVERY: Duration = Duration::from_millis(250);
const TRIES_MAX: u32 = 4;

pub(super) struct PinSigner {
    pub(super) keys: Vec<AnySigner>,
    pub(super) bundle: FleetBundle,
}

impl PinSigner {
    pub(super) fn new(
        trust: &AgentTrust,
        daemon: &Daemon,
        status: &Status,
        context: &Context,
    ) -> Result<Self, Problem> {
        let (keys, bundle) = keys_and_documents(trust, daemon, status.fleet, context)?;
        Ok(Self { keys, bundle })
    }

    /// Returns the registers in which these keys can set the pin: the common ones, or else those of a limited key.
    pub(super) fn registers_for(&self, pin: &Pin) -> Range<u16> {
        let policy = self.bundle.newest_policy();
        let can_sign = |registers: &Range<u16>| {
            let subject = Subject { pin_register: Some(registers.start), ..Subject::pin(pin) };
            choose_signers_for(policy, RoleName::Operator, subject, &self.keys, "").is_ok()
        };
        let common = 0..PINS_MAX;
        if can_sign(&common) {
            return common;
        }
        let limits = self.keys.iter().filter_map(|key| policy.limit_of(&key.public()));
        limits.map(KeyLimit::pin_registers).find(can_sign).unwrap_or(common)
    }

    /// Submits the pin that `decide` makes of the agent's present status, and decides again if another pin takes its
    /// register meanwhile. Returns the last one, or `None` if `decide` never had any.
    pub(super) fn submit(
        &self,
        daemon: &Daemon,
        mut decide: impl FnMut(&Status) -> Result<Option<Pin>, Problem>,
    ) -> Result<Option<Pin>, Problem> {
        let policy = self.bundle.newest_policy();
        let what = "cannot sign the pin";

        for _ in 0..TRIES_MAX {
            let before = daemon.status()?.node;
            let Some(pin) = decide(&before)? else { return Ok(None) };
            if pin.counter > COUNTER_MAX {
                let why = format!("the agent reports {} changes of it, which is implausible", pin.counter);
                return Err(Problem::bad_input(what, why, "name another agent"));
            }
            let signers =
                choose_signers_for(policy, RoleName::Operator, Subject::pin(&pin), &self.keys, what)?;
            let fact =
                keys::sign_statement(self.bundle.fleet(), Statement::Pin(pin.clone().into()), &signers)?;

            // A passphrase or a hardware token may have taken minutes.
            if pin_in(&daemon.status()?.node, pin.register) != pin_in(&before, pin.register) {
                continue;
            }

            if before.policy < policy.version {
                daemon.submit_bundle(&self.bundle)?;
            }
            daemon.submit_fact(&fact.signed)?;
            if survives_race(daemon, &pin)? {
                return Ok(Some(pin));
            }
        }

        let why = "other operators keep changing pins at the same time";
        Err(Problem::refused("the pin was not changed", why, "see `swell pins`, and try again"))
    }
}

fn pin_in(status: &Status, register: u16) -> Option<&Pin> {
    status.pins.iter().map(|entry| &entry.pin).find(|pin| pin.register == register)
}

/// Watches the pin's register for a moment, and returns whether the pin is still in it.
fn survives_race(daemon: &Daemon, pin: &Pin) -> Result<bool, Problem> {
    let began = Instant::now();
    loop {
        let status = daemon.status()?.node;
        if pin_in(&status, pin.register) != Some(pin) {
            return Ok(false);
        }
        if began.elapsed() >= WATCH || status.members.len() <= 1 {
            return Ok(true);
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

/// Returns the pins in force for exactly the machines and component of `like`. Operators who race may leave several.
pub(super) fn of_same_scope<'a>(status: &'a Status, like: &Pin) -> impl Iterator<Item = &'a Pin> {
    in_force(status).filter(|pin| pin.machines == like.machines && pin.component == like.component)
}

pub(super) fn in_force(status: &Status) -> impl Iterator<Item = &Pin> {
    status.pins.iter().filter(|entry| entry.in_force).map(|entry| &entry.pin)
}

/// Returns `wanted` with its register and counter set. It takes the register of the pin for the same machines and
/// component, or else one that holds no pin in force.
///
/// Unless `replaces` is set, a pin in force is only renewed: `wanted` must keep back the same releases for the same
/// reason, and end no sooner. It is refused otherwise, and also if all registers are taken.
pub(super) fn place(
    wanted: &Pin,
    registers: Range<u16>,
    replaces: bool,
    status: &Status,
    wording: &Wording,
) -> Result<Pin, Problem> {
    let is_renewed =
        |old: &Pin| old.keeps == wanted.keeps && old.reason == wanted.reason && old.until <= wanted.until;
    if !replaces && let Some(old) = of_same_scope(status, wanted).find(|old| !is_renewed(old)) {
        return Err(Problem::refused(
            "there is a pin for these machines and this component already",
            wording.pin(old),
            "ask who set it (`swell pins`); --replace puts yours in its place",
        ));
    }

    // This machine's clock may be ahead. A pin that is in force by the agent's clock must not count as ended.
    let mut now = wording.now;
    for pin in in_force(status) {
        now = now.min(pin.until.saturating_sub(1));
    }
    let known: Vec<Pin> = status.pins.iter().map(|entry| entry.pin.clone()).collect();
    wanted.clone().place_in(registers.clone(), &known, now).ok_or_else(|| {
        let why = format!("{} pins are in force, and these keys can set no more", registers.len());
        Problem::refused(
            "cannot add a pin",
            why,
            "lift some with `swell unpin`, or pin an environment instead of its machines",
        )
    })
}
