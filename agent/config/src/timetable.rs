//! When this machine runs a maintenance job, so that the fleet's machines take turns without talking to each other.
//!
//! Each opening of a window is a round, or several if `every` fits into it more than once. Without a window, all time
//! is cut into rounds. A round is divided evenly among the census' zones, by name. A zone's machines begin one after
//! the other in the first half of its part, by id, which leaves the second half for finishing and for late starts.
//!
//! A machine's turn in a round is its [`Slot`]. Times are Unix seconds, and a round is known by the time at which it
//! starts.

use std::collections::BTreeSet;
use std::fmt;

use groundswell_api::maintenance::Slot;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_units::formatting::count;
use serde::{Deserialize, Serialize};

use crate::window::{DAY, LocalWindow};

/// When the clocks go forward, a day is this much shorter.
const CLOCK_CHANGE: u64 = 3_600;

/// When and how often a job runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timetable {
    pub windows: Vec<LocalWindow>,
    /// The seconds between runs, at least one. Without it the job runs once in each opening, or else daily.
    pub every: Option<u64>,
}

/// This machine's zone among all zones, and its rank among the machines of that zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    zone: u64,
    zones: u64,
    rank: u64,
    machines: u64,
}

/// How far a job has come through its timetable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Earlier slots do not count. So a new job waits for its slot, even if all machines get it at once.
    pub since: u64,
    /// The last round in which the job was begun or missed.
    pub tried_round: Option<u64>,
    /// The last round in which the job succeeded.
    pub done_round: Option<u64>,
}

impl Place {
    /// Returns the place of `node` among the fleet's members.
    pub fn of(node: NodeId, members: &[Enrolment]) -> Self {
        let Some(own) = members.iter().find(|member| member.node == node) else {
            // A machine that is not listed takes its rank from the first 16 bits of its id.
            let rank = u16::from_be_bytes([node.0[0], node.0[1]]).into();
            return Self { zone: 0, zones: 1, rank, machines: 1 << 16 };
        };
        let zones: BTreeSet<&String> = members.iter().map(|member| &member.zone).collect();
        let same_zone = || members.iter().filter(|member| member.zone == own.zone);
        Self {
            zone: zones.iter().filter(|zone| ***zone < own.zone).count() as u64,
            zones: zones.len() as u64,
            rank: same_zone().filter(|member| member.node < node).count() as u64,
            machines: same_zone().count() as u64,
        }
    }

    /// Returns this machine's turn in the round that lasts from `round` to `end`.
    fn slot(self, round: u64, end: u64) -> Slot {
        let [from, until] = [self.zone, self.zone + 1].map(|zone| round + (end - round) * zone / self.zones);
        let at = from + (until - from) * self.rank / self.machines / 2;
        Slot { round, at, until: until.max(at + 1) }
    }
}

impl Timetable {
    /// The first slot that is due by `progress` and not over at `now`.
    pub fn next(&self, place: Place, progress: Progress, now: u64) -> Option<Slot> {
        // A round may come a little less than `every` after the last, as when the clocks go forward.
        let pause = self.every.map_or(0, |every| every - CLOCK_CHANGE.min(every / 12));
        let after_success = progress.done_round.map(|round| round.saturating_add(pause));
        let earliest =
            progress.tried_round.map(|round| round.saturating_add(1)).max(after_success).unwrap_or(0);

        let rounds = self.rounds(earliest.max(progress.since).max(now));
        let slots = rounds.into_iter().map(|(start, end)| place.slot(start, end));
        slots
            .filter(|slot| slot.round >= earliest && slot.at >= progress.since && slot.until > now)
            .min_by_key(|slot| slot.at)
    }

    /// The first two rounds of each opening that end after `from`.
    fn rounds(&self, from: u64) -> Vec<(u64, u64)> {
        if self.windows.is_empty() {
            let every = self.every.unwrap_or(DAY);
            let start = from / every * every;
            return vec![(start, start + every), (start + every, start + 2 * every)];
        }

        let mut rounds = Vec::new();
        for (opens, closes) in self.windows.iter().flat_map(|window| window.openings(from)) {
            let length = self.every.unwrap_or(u64::MAX).min(closes - opens);
            let count = (closes - opens) / length;
            let first = (from.saturating_sub(opens) / length).min(count - 1);
            for index in first..count.min(first + 2) {
                let start = opens + index * length;
                // The last round takes the rest of the opening.
                let end = if index + 1 == count { closes } else { start + length };
                rounds.push((start, end));
            }
        }
        rounds
    }
}

/// A job's record stores this text, and other words would make the job start afresh.
impl fmt::Display for Timetable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = self.windows.iter().map(|local| local.window.to_string()).collect();
        if self.every.is_some() || self.windows.is_empty() {
            parts.push(describe_interval(self.every.unwrap_or(DAY)));
        }
        f.write_str(&parts.join(", "))
    }
}

/// Writes an interval in the largest unit that divides it, as in "every day" or "every 90 minutes".
fn describe_interval(seconds: u64) -> String {
    let units = [(DAY, "day"), (3_600, "hour"), (60, "minute")];
    let (unit, name) =
        units.into_iter().find(|(unit, _)| seconds.is_multiple_of(*unit)).unwrap_or((1, "second"));
    match seconds / unit {
        1 => format!("every {name}"),
        number => format!("every {}", count(number, name)),
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::trust::inventory::Description;
    use groundswell_protocol::trust::schedule::Window;
    use jiff::Timestamp;
    use jiff::tz::TimeZone;

    use super::*;

    const ALONE: Place = Place { zone: 0, zones: 1, rank: 0, machines: 1 };

    fn unix(text: &str) -> u64 {
        format!("{text}Z").parse::<Timestamp>().unwrap().as_second().unsigned_abs()
    }

    fn in_paris(days: u8, [from_s, to_s]: [u32; 2], every: Option<u64>) -> Timetable {
        let time_zone = Some(TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap());
        let window = Window { days, from_s: from_s * 60, to_s: to_s * 60, time_zone: None };
        Timetable { windows: vec![LocalWindow { window, time_zone }], every }
    }

    /// The first successful runs after `since`, in UTC.
    fn runs(timetable: &Timetable, since: &str, count: usize) -> Vec<String> {
        let mut progress = Progress { since: unix(since), ..Progress::default() };
        let run = |_| {
            let slot = timetable.next(ALONE, progress, progress.since).unwrap();
            progress =
                Progress { since: slot.at, tried_round: Some(slot.round), done_round: Some(slot.round) };
            Timestamp::from_second(slot.at.cast_signed()).unwrap().strftime("%a %d %H:%M").to_string()
        };
        (0..count).map(run).collect()
    }

    #[test]
    fn windows_and_every_combine() {
        let friday = "2027-01-01T12:00:00";
        let weekend = |every| runs(&in_paris(0b110_0000, [120, 300], every), friday, 3);
        assert_eq!(weekend(None), ["Sat 02 01:00", "Sun 03 01:00", "Sat 09 01:00"]);
        assert_eq!(weekend(Some(7 * DAY)), ["Sat 02 01:00", "Sat 09 01:00", "Sat 16 01:00"]);
        assert_eq!(weekend(Some(366 * DAY)), ["Sat 02 01:00", "Sat 08 01:00", "Sat 13 01:00"]);
        assert_eq!(weekend(Some(80 * 60)), ["Sat 02 01:00", "Sat 02 02:20", "Sun 03 01:00"]);
        let overnight = in_paris(0b1, [23 * 60, 60], Some(3_600));
        assert_eq!(runs(&overnight, friday, 3), ["Mon 04 22:00", "Mon 04 23:00", "Mon 11 22:00"]);
        let daily = Timetable { windows: Vec::new(), every: None };
        assert_eq!(runs(&daily, friday, 2), ["Sat 02 00:00", "Sun 03 00:00"]);
        assert_eq!(daily.to_string(), "every day");
    }

    #[test]
    fn a_change_of_the_clocks_neither_drops_nor_doubles_a_run() {
        let skipped = in_paris(Window::EVERY_DAY, [120, 180], Some(DAY));
        assert_eq!(
            runs(&skipped, "2027-03-27T00:00:00", 3),
            ["Sat 27 01:00", "Sun 28 01:00", "Mon 29 00:00"]
        );
        let nightly = in_paris(Window::EVERY_DAY, [150, 240], Some(DAY));
        assert_eq!(
            runs(&nightly, "2027-03-27T00:00:00", 3),
            ["Sat 27 01:30", "Sun 28 01:00", "Mon 29 00:30"]
        );
        assert_eq!(
            runs(&nightly, "2027-10-30T00:00:00", 3),
            ["Sat 30 00:30", "Sun 31 00:30", "Mon 01 01:30"]
        );
    }

    #[test]
    fn a_late_run_stays_in_its_part_and_a_failed_one_is_repeated_in_the_next_round() {
        let weekly = in_paris(0b110_0000, [120, 300], Some(7 * DAY));
        let place = Place { zones: 3, ..ALONE };
        let progress = Progress { since: unix("2027-01-01T00:00:00"), ..Progress::default() };
        let saturday = unix("2027-01-02T01:00:00");
        let sunday = unix("2027-01-03T01:00:00");
        let next = |progress, now| weekly.next(place, progress, now).unwrap().at;
        assert_eq!([next(progress, saturday + 3_599), next(progress, saturday + 3_600)], [saturday, sunday]);
        assert_eq!(next(Progress { tried_round: Some(saturday), ..progress }, saturday + 5), sunday);
        assert_eq!(next(Progress { since: saturday + 5, ..progress }, saturday + 5), sunday, "a new job");
    }

    #[test]
    fn zones_take_turns_and_their_machines_too() {
        let member = |number: u8| Enrolment {
            node: PublicKey([number; 32]),
            zone: ["b", "c", "a"][usize::from(number % 3)].to_owned(),
            ring: String::new(),
            class: String::new(),
            elector: true,
            description: Description::default(),
        };
        let members: Vec<Enrolment> = (0..6).map(member).collect();
        let minutes = |number| {
            let slot = Place::of(PublicKey([number; 32]), &members).slot(0, 3 * 3_600);
            (slot.at / 60, slot.until / 60)
        };
        assert_eq!(
            [2, 5, 0, 3, 1, 4].map(minutes),
            [(0, 60), (15, 60), (60, 120), (75, 120), (120, 180), (135, 180)]
        );
        assert_eq!(minutes(128), (45, 180), "a guest");
    }
}
