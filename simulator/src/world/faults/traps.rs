//! Crash points: power failures at an exact step of a commit or switch.

use super::super::World;
use crate::scenario::CrashPoint;

/// An armed crash point.
#[derive(Clone, Copy)]
pub(super) struct Trap {
    /// The step that set it.
    pub(super) step: usize,
    pub(super) point: CrashPoint,
    /// Hits remaining until it fires.
    pub(super) left: u32,
    pub(super) back_after: u64,
}

impl World {
    /// Called when a machine reaches `point`. Returns whether it crashed there.
    pub(in crate::world) fn hit_crash_point(&mut self, node: u32, point: CrashPoint) -> bool {
        if self.faults.traps.is_empty() {
            return false;
        }
        let Some(traps) = self.faults.traps.get_mut(&node) else { return false };
        let mut sprung = None;
        traps.retain_mut(|trap| {
            if trap.point == point && sprung.is_none() {
                trap.left -= 1;
                if trap.left == 0 {
                    sprung = Some(trap.back_after);
                    return false;
                }
            }
            true
        });
        if traps.is_empty() {
            self.faults.traps.remove(&node);
        }
        if let Some(back_after) = sprung {
            self.crash(node, Some(back_after));
        }
        sprung.is_some()
    }

    pub(super) fn disarm_traps(&mut self, step: usize) {
        self.faults.traps.retain(|_, traps| {
            traps.retain(|trap| trap.step != step);
            !traps.is_empty()
        });
    }
}
