//! An operator's signed order that fixes a feature flag's answer on every machine at once, without waves.
//!
//! Like pins, kills live in numbered registers, and one that was lifted is overwritten, never removed.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::names::is_note;
use crate::bounds::KILLS_MAX;
use crate::digest::{Digest, prefix_u64};

#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Kill {
    /// See [`Kill::place`].
    pub register: u16,
    /// The policy whose operator role signs it. A later one outranks any counter.
    pub policy: u32,
    pub counter: u32,
    pub flag: String,
    /// What the flag answers. `None`: its variant that is `false`, or else the caller's own default.
    pub variant: Option<String>,
    pub reason: String,
    pub is_lifted: bool,
}

impl Kill {
    /// Of two orders given at the same moment, the kill wins over its lifting.
    pub fn rank(&self) -> u64 {
        u64::from(self.policy) << 32 | u64::from(self.counter) << 1 | u64::from(!self.is_lifted)
    }

    /// Sets register and counter so that it replaces the `known` kill of the same flag, or else one that was lifted.
    /// `None` if all are in force.
    pub fn place(self, known: &[Self]) -> Option<Self> {
        let held = |register: u16| known.iter().find(|kill| kill.register == register);
        let hash = prefix_u64(&Digest::of(self.flag.as_bytes()).0);
        let first = u16::try_from(hash % u64::from(KILLS_MAX)).unwrap_or(0);
        let mut registers = (first..KILLS_MAX).chain(0..first);
        let same = known.iter().filter(|kill| kill.flag == self.flag).min_by_key(|kill| kill.is_lifted);
        let register = match same {
            Some(same) => same.register,
            None => registers.find(|register| held(*register).is_none_or(|kill| kill.is_lifted))?,
        };
        let before = held(register).filter(|kill| kill.policy >= self.policy);
        Some(Self { register, counter: before.map_or(0, |kill| kill.counter).saturating_add(1), ..self })
    }

    pub fn is_valid(&self) -> bool {
        self.register < KILLS_MAX
            && self.counter < 1 << 31
            && !self.flag.is_empty()
            && [&self.flag, &self.reason].into_iter().chain(&self.variant).all(|text| is_note(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kill(flag: &str, is_lifted: bool) -> Kill {
        let flag = flag.to_owned();
        let reason = String::new();
        Kill { register: 0, policy: 1, counter: 0, flag, variant: None, reason, is_lifted }
    }

    #[test]
    fn a_flag_keeps_its_register_and_a_later_order_outranks_an_earlier_one() {
        let first = kill("a", false).place(&[]).unwrap();
        let known = [first.clone()];
        let lifted = kill("a", true).place(&known).unwrap();
        let again = kill("a", false).place(&known).unwrap();
        assert_eq!(lifted.register, first.register);
        assert!(first.rank() < lifted.rank() && lifted.rank() < again.rank());
    }

    #[test]
    fn no_kill_in_force_is_replaced_by_that_of_another_flag() {
        let mut all: Vec<Kill> =
            (0..KILLS_MAX).map(|register| Kill { register, ..kill("a", false) }).collect();
        assert_eq!(kill("b", false).place(&all), None);
        all[7].is_lifted = true;
        assert_eq!(kill("b", false).place(&all).unwrap().register, 7);
    }
}
