//! A bandwidth model for bulk transfers.
//!
//! A flow's rate is the smaller of its equal shares of the sender's uplink and the receiver's downlink. Unused
//! bandwidth is not redistributed, so starting or ending a flow affects only its two machines, even in a fleet of
//! 100,000. Progress is tracked in millionths of a byte.

use crate::machine::fetch::FlowId;
use crate::time::Moment;

/// Millionths of a byte.
const MILLION: u64 = 1_000_000;

#[derive(Debug)]
pub struct Flow<T> {
    pub from: u32,
    pub to: u32,
    pub payload: T,
    bytes: u64,
    /// In millionths of a byte.
    remaining: u64,
    /// Bytes per second.
    rate: u64,
    since: Moment,
    /// When the caller will next poll it.
    poll_at: Moment,
}

impl<T> Flow<T> {
    /// Rounded down.
    pub fn transferred_bytes(&self) -> u64 {
        (self.bytes * MILLION - self.remaining) / MILLION
    }

    /// Accounts for progress since the last rate change.
    fn advance(&mut self, now: Moment) {
        let micros = now.0.saturating_sub(self.since.0);
        self.remaining = self.remaining.saturating_sub(self.rate.saturating_mul(micros));
        self.since = now;
    }

    /// When it ends if nothing changes.
    fn due(&self) -> Moment {
        self.since.after_micros(self.remaining.div_ceil(self.rate))
    }
}

pub enum FlowPoll<T> {
    /// The flow has already ended, or this poll was superseded.
    Stale,
    /// Poll again at this time.
    Pending(Moment),
    Done(Flow<T>),
}

#[derive(Default)]
struct MachineFlows {
    up: Vec<FlowId>,
    down: Vec<FlowId>,
}

struct FlowSlot<T> {
    generation: u32,
    flow: Option<Flow<T>>,
}

pub struct Flows<T> {
    rates: Vec<(u64, u64)>,
    by_machine: Vec<MachineFlows>,
    slots: Vec<FlowSlot<T>>,
    free: Vec<u32>,
    count: usize,
    /// Flows that now finish before their scheduled poll.
    rescheduled: Vec<(FlowId, Moment)>,
}

fn slot_of(id: FlowId) -> usize {
    usize::try_from(id & u64::from(u32::MAX)).unwrap_or(usize::MAX)
}

impl<T> Flows<T> {
    /// `rates` holds each machine's (upload, download) bytes per second.
    pub fn new(rates: Vec<(u64, u64)>) -> Self {
        let ends = rates.iter().map(|_| MachineFlows::default()).collect();
        Self {
            rates,
            by_machine: ends,
            slots: Vec::new(),
            free: Vec::new(),
            count: 0,
            rescheduled: Vec::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn upload_count(&self, node: u32) -> usize {
        self.by_machine[node as usize].up.len()
    }

    /// The flows from and to a machine.
    pub fn of(&self, node: u32) -> Vec<FlowId> {
        let ends = &self.by_machine[node as usize];
        ends.up.iter().chain(&ends.down).copied().collect()
    }

    pub fn all(&self) -> impl Iterator<Item = (FlowId, &Flow<T>)> {
        (0..).zip(&self.slots).filter_map(|(index, slot): (u64, _)| {
            Some((u64::from(slot.generation) << 32 | index, slot.flow.as_ref()?))
        })
    }

    pub fn get(&self, id: FlowId) -> Option<&Flow<T>> {
        let slot = self.slots.get(slot_of(id))?;
        if u64::from(slot.generation) == id >> 32 { slot.flow.as_ref() } else { None }
    }

    /// Starts a flow. [`Flows::take_rescheduled`] gives the time to poll it.
    pub fn begin(&mut self, now: Moment, from: u32, to: u32, bytes: u64, payload: T) -> FlowId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(FlowSlot { generation: 0, flow: None });
            u32::try_from(self.slots.len() - 1).expect("BUG: flows are bounded by the machines")
        });
        let slot = &mut self.slots[index as usize];
        let id = u64::from(slot.generation) << 32 | u64::from(index);
        let left = bytes.saturating_mul(MILLION);
        let poll_at = Moment(u64::MAX);
        slot.flow = Some(Flow { from, to, payload, bytes, remaining: left, rate: 1, since: now, poll_at });
        self.by_machine[from as usize].up.push(id);
        self.by_machine[to as usize].down.push(id);
        self.count += 1;
        self.rebalance(now, from, to);
        id
    }

    /// Removes a flow, complete or not.
    pub fn end(&mut self, now: Moment, id: FlowId) -> Option<Flow<T>> {
        self.get(id)?;
        let slot = &mut self.slots[slot_of(id)];
        let mut flow = slot.flow.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(u32::try_from(slot_of(id)).expect("BUG: slot indices fit into u32"));
        flow.advance(now);
        self.by_machine[flow.from as usize].up.retain(|one| *one != id);
        self.by_machine[flow.to as usize].down.retain(|one| *one != id);
        self.count -= 1;
        self.rebalance(now, flow.from, flow.to);
        Some(flow)
    }

    /// Removes and returns the flow if it is complete.
    pub fn poll(&mut self, now: Moment, id: FlowId) -> FlowPoll<T> {
        let Some(flow) = self.get(id) else { return FlowPoll::Stale };
        if flow.poll_at > now {
            return FlowPoll::Stale;
        }
        let due = flow.due();
        if due > now {
            if let Some(flow) = self.slots[slot_of(id)].flow.as_mut() {
                flow.poll_at = due;
            }
            return FlowPoll::Pending(due);
        }
        self.end(now, id).map_or(FlowPoll::Stale, FlowPoll::Done)
    }

    /// Takes the new poll times that the caller must schedule.
    pub fn take_rescheduled(&mut self) -> Vec<(FlowId, Moment)> {
        std::mem::take(&mut self.rescheduled)
    }

    /// Recomputes the rates on `from`'s uplink and `to`'s downlink.
    fn rebalance(&mut self, now: Moment, from: u32, to: u32) {
        let ups = &self.by_machine[from as usize].up;
        let downs = &self.by_machine[to as usize].down;
        for id in ups.iter().chain(downs) {
            let Some(flow) = self.slots.get_mut(slot_of(*id)).and_then(|slot| slot.flow.as_mut()) else {
                continue;
            };
            let up =
                self.rates[flow.from as usize].0 / self.by_machine[flow.from as usize].up.len().max(1) as u64;
            let down =
                self.rates[flow.to as usize].1 / self.by_machine[flow.to as usize].down.len().max(1) as u64;
            flow.advance(now);
            flow.rate = up.min(down).max(1);
            let due = flow.due();
            if due < flow.poll_at {
                flow.poll_at = due;
                self.rescheduled.push((*id, due));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generator::Generator;

    /// Returns when each flow ended.
    fn run_to_completion(
        flows: &mut Flows<u32>,
        mut now: Moment,
        calendar: &mut Vec<(Moment, FlowId)>,
    ) -> Vec<(u32, Moment)> {
        let mut ended = Vec::new();
        loop {
            calendar.extend(flows.take_rescheduled().into_iter().map(|(id, at)| (at, id)));
            calendar.sort_unstable_by(|one, other| other.cmp(one));
            let Some((at, id)) = calendar.pop() else { return ended };
            now = now.max(at);
            match flows.poll(now, id) {
                FlowPoll::Stale => {}
                FlowPoll::Pending(due) => calendar.push((due, id)),
                FlowPoll::Done(flow) => {
                    assert_eq!(flow.transferred_bytes(), flow.bytes);
                    ended.push((flow.payload, now));
                }
            }
        }
    }

    #[test]
    fn flows_share_both_ends_and_speed_up_when_others_end() {
        // One sender of 1,000 bytes a second; receivers of 1,000.
        let mut flows = Flows::new(vec![(1_000, 1_000); 4]);
        flows.begin(Moment(0), 0, 1, 1_000, 1);
        flows.begin(Moment(0), 0, 2, 3_000, 2);
        let ended = run_to_completion(&mut flows, Moment(0), &mut Vec::new());
        // Half each for two seconds; then the second has 2,000 left, alone.
        assert_eq!(ended, [(1, Moment::seconds(2)), (2, Moment::seconds(4))]);
        assert!(flows.is_empty());
    }

    #[test]
    fn a_slow_receiver_limits_the_rate() {
        let mut flows = Flows::new(vec![(1_000, 1_000), (1, 100)]);
        flows.begin(Moment(0), 0, 1, 1_000, 1);
        assert_eq!(run_to_completion(&mut flows, Moment(0), &mut Vec::new()), [(1, Moment::seconds(10))]);
    }

    #[test]
    fn an_aborted_flow_reports_its_partial_progress() {
        let mut flows = Flows::new(vec![(1_000, 1_000); 2]);
        let id = flows.begin(Moment(0), 0, 1, 5_000, 1);
        let flow = flows.end(Moment(2_500_999), id).expect("it is in progress");
        assert_eq!(flow.transferred_bytes(), 2_500);
        assert!(flows.get(id).is_none() && flows.end(Moment::seconds(9), id).is_none());
        let next = flows.begin(Moment::seconds(3), 1, 0, 10, 2);
        assert_ne!(next, id, "a reused slot gets a new id");
    }

    #[test]
    fn flows_stay_within_bandwidth_and_all_complete() {
        for seed in 0..20 {
            let mut rng = Generator::new(seed);
            let rates: Vec<(u64, u64)> =
                (0..6).map(|_| (rng.between(1, 5_000), rng.between(1, 5_000))).collect();
            let mut flows = Flows::new(rates.clone());
            let mut calendar = Vec::new();
            let mut sizes = Vec::new();
            for what in 0..40 {
                let from = u32::try_from(rng.below(6)).expect("small");
                let to = (from + 1 + u32::try_from(rng.below(5)).expect("small")) % 6;
                let bytes = rng.between(1, 20_000);
                sizes.push((from, to, bytes));
                flows.begin(Moment(rng.below(3) * u64::from(what)), from, to, bytes, what);
                for node in 0..6 {
                    let up: u64 = flows.all().filter(|(_, f)| f.from == node).map(|(_, f)| f.rate).sum();
                    let down: u64 = flows.all().filter(|(_, f)| f.to == node).map(|(_, f)| f.rate).sum();
                    let most = flows.len() as u64;
                    let (up_most, down_most) = rates[node as usize];
                    assert!(up <= up_most.max(most) && down <= down_most.max(most));
                }
            }
            let ended = run_to_completion(&mut flows, Moment(0), &mut calendar);
            assert_eq!(ended.len(), 40);
            for (from, _, bytes) in sizes {
                let soonest = bytes * MILLION / rates[from as usize].0;
                assert!(ended.iter().any(|(_, at)| at.0 >= soonest));
            }
        }
    }
}
