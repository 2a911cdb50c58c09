//! Numbered extensions, which let signed statements gain fields.
//!
//! The fixed form of a statement never changes. An extension has a number, a value, and the minimum agent version that
//! understands it, or none if it may be ignored. A statement without extensions is encoded exactly as in 0.1. The
//! versions below are part of the signed bytes, and never change.
//!
//! | number | in | what | must be understood since |
//! |---|---|---|---|
//! | 0 | all | [`LEAST_AGENT`]: only sets the minimum agent version | 0.2.0 |
//! | 1 | manifest | [`LEFT_OUT`]: members that take no part, their agents being too old | 0.2.0 |
//! | 2 | policy | [`ENDED`]: how rollouts ended; voids all else that removed keys signed | 0.2.0 |
//! | 3 | policy | [`LIMITS`]: limits on all releases | 0.2.0 |
//! | 4 | manifest | [`DEFINITION`]: how the component runs | 0.2.0 |
//! | 5 | manifest | [`TRAFFIC`]: the plan's shares of traffic | 0.2.0 |
//! | 6 | manifest | [`ROLLS_BACK`]: the release brings an earlier version back | 0.2.0 |
//! | 7 | manifest | [`RULES`]: the plan's rules and objective | 0.2.0 |
//! | 8 | vote | [`READINGS`]: the machine's numbers | 0.2.0 |
//! | 9 | manifest | [`SCHEDULE`]: the plan's start, windows and blackout days | 0.2.0 |
//! | 10 | manifest | [`RINGS`]: the plan's rings | 0.2.0 |
//! | 11 | manifest | [`UNAVAILABLE`]: the plan's budgets | 0.2.0 |
//! | 12 | manifest | [`LANE`]: the plan's lane | 0.2.0 |
//! | 13 | manifest | [`USES`]: components that are not tried together with it | 0.2.0 |
//! | 14 | manifest | [`BUNDLE`]: the releases that it goes live with | 0.2.0 |
//! | 15 | policy | [`EMERGENCY`]: the role that signs critical releases | 0.2.0 |
//! | 16 | vote | [`CHECK`]: the result of its ring's check | 0.2.0 |
//! | 17 | beacon | [`CLOCK`]: the author's wall clock | 0.2.0 |
//! | 18 | manifest | [`ENOUGH`]: when the plan's trials end early | 0.3.0 |
//! | 19 | manifest | [`WHOLE_WAVES`]: the plan's waves are not split | 0.3.0 |
//! | 20 | manifest | [`MIGRATES`]: a migration precedes every switch | 0.3.0 |
//! | 21 | manifest | [`OWN_LABELS`]: those of its audience, and who had them | 0.3.0 |
//! | 22 | manifest | [`BUILDS`]: its files for each platform | 0.3.0 |
//! | 23 | manifest | [`PLACEMENT`]: its replicas, and the machines that had them | 0.3.0 |
//! | 24 | manifest | [`REMOVES`]: it takes its component off the machines | 0.3.0 |
//! | 25 | manifest | [`DEVICES`]: the members that are devices | 0.3.0 |
//! | 26 | manifest | [`BUSY`]: how long the plan lets a busy machine wait | 0.3.0 |
//! | 27 | vote | [`BUILD`]: which of the release's builds its numbers are of | 0.3.0 |
//! | 28 | policy | [`RUN`]: whether machines may allow `swell run` | 0.4.0 |
//! | 29 | policy | [`NAMED_KEYS`]: the names and limits of keys | 0.5.0 |
//! | 30 | manifest | [`CONFINES`]: the rings beyond which earlier releases end | 0.5.0 |
//! | 31 | manifest | [`LATER`]: the plan's brief trials after the canary | 0.6.0 |
//! | 32 | manifest | [`WATCH`]: the plan's watch once it is done | 0.6.0 |
//! | 33 | manifest | [`CANARY`]: the check and approval after the canary | 0.6.0 |
//! | 34 | manifest | [`WITH_CLIENTS`]: the members that had clients, which go first | 0.6.0 |
//! | 35 | vote | [`TRIAL`]: the evidence behind it, and its watch | 0.6.0 |
//! | 40 | beacon | [`BEHIND`]: why its author lacks done releases | may be ignored |
//! | 41 | beacon | [`RESTS`]: the next one comes late | may be ignored |
//! | 42 | manifest | [`BY_OLD`]: the plan has `judge = 3`, which its fixed form states as 2 | may be ignored |
//! | 43 | manifest | [`CHANGES`]: it may change data | may be ignored |
//! | 44 | manifest | [`LARGE_FLEET`]: its fleet is too large for agents that ignore this | may be ignored |
//! | 45 | manifest | [`EARLIER_DELTAS`]: the deltas for machines that have missed releases | may be ignored |
//! | 46 | manifest | [`WHOLE_FILES`]: the files that travel as one blob each | may be ignored |
//!
//! **To add a field** to a statement, or to the plan in a manifest: give it the next number here; give the statement's
//! type a field with `#[wincode(skip)]`; write and read it in `extending.rs`. An
//! extension that must be understood needs [`AgentVersion::UNRELEASED`], which `since` gives every new number.

use wincode::{SchemaRead, SchemaWrite};

use crate::bounds::EXTENSIONS_MAX;
use crate::version::AgentVersion;

pub const LEAST_AGENT: u16 = 0;
pub const LEFT_OUT: u16 = 1;
pub const ENDED: u16 = 2;
pub const LIMITS: u16 = 3;
pub const DEFINITION: u16 = 4;
pub const TRAFFIC: u16 = 5;
pub const ROLLS_BACK: u16 = 6;
pub const RULES: u16 = 7;
pub const READINGS: u16 = 8;
pub const SCHEDULE: u16 = 9;
pub const RINGS: u16 = 10;
pub const UNAVAILABLE: u16 = 11;
pub const LANE: u16 = 12;
pub const USES: u16 = 13;
pub const BUNDLE: u16 = 14;
pub const EMERGENCY: u16 = 15;
pub const CHECK: u16 = 16;
pub const CLOCK: u16 = 17;
pub const ENOUGH: u16 = 18;
pub const WHOLE_WAVES: u16 = 19;
pub const MIGRATES: u16 = 20;
pub const OWN_LABELS: u16 = 21;
pub const BUILDS: u16 = 22;
pub const PLACEMENT: u16 = 23;
pub const REMOVES: u16 = 24;
pub const DEVICES: u16 = 25;
pub const BUSY: u16 = 26;
pub const BUILD: u16 = 27;
pub const RUN: u16 = 28;
pub const NAMED_KEYS: u16 = 29;
pub const CONFINES: u16 = 30;
pub const LATER: u16 = 31;
pub const WATCH: u16 = 32;
pub const CANARY: u16 = 33;
pub const WITH_CLIENTS: u16 = 34;
pub const TRIAL: u16 = 35;
pub const BEHIND: u16 = 40;
pub const RESTS: u16 = 41;
pub const BY_OLD: u16 = 42;
pub const CHANGES: u16 = 43;
pub const LARGE_FLEET: u16 = 44;
pub const EARLIER_DELTAS: u16 = 45;
pub const WHOLE_FILES: u16 = 46;

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Extension {
    pub number: u16,
    /// Minimum agent version; older agents reject the statement. With `None` they ignore just the extension.
    pub needs: Option<AgentVersion>,
    /// Its value, in the codec's canonical form.
    pub value: Vec<u8>,
}

/// The encoding of a statement with extensions.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(super) struct Extended {
    /// The encoded fixed form.
    pub(super) statement: Vec<u8>,
    /// Sorted by number; at least one.
    pub(super) extensions: Vec<Extension>,
}

impl Extended {
    pub(super) fn is_valid(&self) -> bool {
        (1..=EXTENSIONS_MAX).contains(&self.extensions.len())
            && self.extensions.is_sorted_by(|one, next| one.number < next.number)
    }
}

/// The first agents that read an extension which must be understood.
pub(super) fn since(number: u16) -> AgentVersion {
    match number {
        LEAST_AGENT..=CLOCK => AgentVersion::V0_2,
        ENOUGH..=BUILD => AgentVersion::V0_3,
        RUN => AgentVersion::V0_4,
        NAMED_KEYS | CONFINES => AgentVersion::V0_5,
        _ => AgentVersion::UNRELEASED,
    }
}

pub(super) fn min_agent_of(extensions: &[Extension]) -> AgentVersion {
    let needs = extensions.iter().filter_map(|extension| extension.needs);
    needs.fold(AgentVersion::V0_2, AgentVersion::max)
}

pub(super) fn min_agent_extension(needs: AgentVersion) -> Option<Extension> {
    (!needs.is_first()).then(|| Extension { number: LEAST_AGENT, needs: Some(needs), value: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_released_agent_is_taken_to_understand_a_new_extension() {
        assert_eq!([17, 18, 27].map(|number| since(number).to_string()), ["0.2.0", "0.3.0", "0.3.0"]);
        assert_eq!(since(28).to_string(), "0.4.0");
        assert_eq!([29, 30].map(|number| since(number).to_string()), ["0.5.0", "0.5.0"]);
        assert!((31..=u16::MAX).all(|number| since(number) > AgentVersion::PREVIOUS));
    }
}
