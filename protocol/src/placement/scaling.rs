//! The number of replicas that a group's total load asks for.

use crate::time::{Span, Time};
use crate::trust::placement::Autoscaling;

/// A load this far above the target, in thousandths, asks for no more.
const TOLERANCE: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// In thousandths of one replica's target.
    pub(super) total: u64,
    /// Every wanted replica is ready and has a value.
    pub(super) is_complete: bool,
}

#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    /// Since when more have been asked for, and the least number meanwhile.
    up: Option<(Time, u16)>,
    /// Since when fewer would have done, and the highest number meanwhile.
    down: Option<(Time, u16)>,
}

pub(super) fn replicas_for(load: u64) -> u16 {
    u16::try_from(load.div_ceil(1000)).unwrap_or(u16::MAX)
}

impl Autoscaler {
    /// The number from now on. What is known of an incomplete load can only ask for more, and no `load` for nothing.
    pub(super) fn follow(&mut self, now: Time, rules: Autoscaling, wanted: u16, load: Option<Load>) -> u16 {
        let asked = load.map_or(wanted, |load| replicas_for(load.total));
        let is_high = load.is_some_and(|load| load.total > u64::from(wanted) * (1000 + TOLERANCE));
        let is_low = load.is_some_and(|load| load.is_complete) && asked < wanted;
        self.up = is_high.then(|| self.up.map_or((now, asked), |(since, least)| (since, least.min(asked))));
        self.down = is_low.then(|| self.down.map_or((now, asked), |(since, most)| (since, most.max(asked))));
        let is_due =
            |seconds: u32| move |(since, _): &mut (Time, u16)| now >= *since + Span::seconds(seconds.into());
        match (self.up.take_if(is_due(rules.up_after_s)), self.down.take_if(is_due(rules.down_after_s))) {
            (Some((_, least)), _) => least.min(wanted.saturating_add(rules.step)),
            (_, Some((_, most))) => most.max(wanted.saturating_sub(rules.step)),
            _ => wanted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers that follow from one load a second, beginning with four replicas.
    fn numbers(loads: &[Option<(u64, bool)>]) -> Vec<u16> {
        let rules = Autoscaling { up_after_s: 1, down_after_s: 2, step: 3, is_ahead: false };
        let mut scaler = Autoscaler::default();
        let mut wanted = 4;
        let mut follow = |(second, load): (u64, &Option<(u64, bool)>)| {
            let load = load.map(|(total, is_complete)| Load { total, is_complete });
            wanted = scaler.follow(Time(second * 1000), rules, wanted, load);
            wanted
        };
        (0..).zip(loads).map(&mut follow).collect()
    }

    #[test]
    fn only_a_lasting_load_changes_the_number_and_by_one_step_at_most() {
        let whole = |all: &[u64]| numbers(&all.iter().map(|total| Some((*total, true))).collect::<Vec<_>>());
        assert_eq!(whole(&[4400, 4400, 9000, 4000, 9000, 5000]), [4, 4, 4, 4, 4, 5]);
        assert_eq!(whole(&[20_000; 4]), [4, 7, 7, 10]);
        assert_eq!(whole(&[100, 2500, 100, 100, 100, 100]), [4, 4, 3, 3, 3, 1]);
    }

    #[test]
    fn missing_data_removes_nothing_and_ends_a_wait() {
        assert_eq!(numbers(&[Some((100, false)); 5]), [4; 5]);
        assert_eq!(numbers(&[Some((9000, true)), None, Some((9000, true))]), [4; 3]);
    }
}
