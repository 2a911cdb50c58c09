//! Carries calls to the witnesses, and documents between machines.

use groundswell_protocol::state::Claim;

use super::checker::FactId;
use super::machine::View;
use super::{MACHINES, World, node};

/// A call and its answer both have all claims that their sender knows.
pub(super) struct Message {
    from: usize,
    to: usize,
    is_answer: bool,
    asking: Option<u64>,
    claims: Vec<(Claim, FactId)>,
}

impl World {
    /// Gives this machine's claims to the witnesses, and asks for theirs.
    pub(super) fn announce(&mut self, from: usize) {
        let asking = self.machines[from].asking.as_ref().map(|asking| asking.id);
        for to in self.machines[from].disk.view.witnesses() {
            if to != from {
                self.send(Message {
                    from,
                    to,
                    is_answer: false,
                    asking,
                    claims: self.machines[from].claims(),
                });
            }
        }
    }

    /// Plays a round of asking within one second. Returns whether all witnesses have answered.
    pub(super) fn ask_at_once(&mut self, from: usize) -> bool {
        let mut is_complete = true;
        for to in self.machines[from].disk.view.witnesses() {
            if !self.gets_through(from, to) || !self.machines[to].disk.view.members[from] {
                is_complete = false;
                continue;
            }
            let answer = self.machines[to].claims();
            self.machines[from].learn(answer);
        }
        is_complete
    }

    pub(super) fn gets_through(&mut self, from: usize, to: usize) -> bool {
        let is_lost = self.is_faulty() && from != to && self.draw.chance(50);
        self.is_on(to) && self.is_cut_off(from) == self.is_cut_off(to) && !is_lost
    }

    fn send(&mut self, message: Message) {
        if !self.gets_through(message.from, message.to) {
            return;
        }
        let delay_max_s = if self.is_faulty() && self.draw.chance(50) { 30 } else { 1 };
        let arrives_s = self.now_s + self.draw.between(1, delay_max_s);
        self.messages.entry(arrives_s).or_default().push(message);
    }

    pub(super) fn deliver(&mut self, message: Message) {
        let Message { from, to, is_answer, asking, claims } = message;
        if !self.is_on(to) || !self.machines[to].disk.view.members[from] {
            return;
        }
        let machine = &mut self.machines[to];
        machine.learn(claims);
        if !is_answer {
            let claims = machine.claims();
            self.send(Message { from: to, to: from, is_answer: true, asking, claims });
        } else if let Some(own) = &mut machine.asking
            && asking == Some(own.id)
            && !own.answered.contains(&node(from))
        {
            own.answered.push(node(from));
        }
    }

    /// Lets a machine catch up now and then, with another machine or with the operator.
    pub(super) fn spread_documents(&mut self, index: usize) {
        if self.machines[index].disk.view == self.view || !self.draw.chance(250) {
            return;
        }
        let peer = self.draw.index(MACHINES);
        if peer == index && self.is_in_reach(index) {
            self.adopt_view(index, self.view);
        } else if self.gets_through(index, peer) {
            self.adopt_view(index, self.machines[peer].disk.view);
        }
    }

    pub(super) fn adopt_view(&mut self, index: usize, theirs: View) {
        let machine = &mut self.machines[index];
        let view = &mut machine.disk.view;
        // A retired machine is told that, and nothing else.
        if theirs.placement > view.placement && theirs.members[index] {
            view.placement = theirs.placement;
            view.placed = theirs.placed;
            machine.disk.is_stopped &= theirs.placed == Some(index);
            machine.has_news = true;
        }
        if theirs.census > view.census {
            view.census = theirs.census;
            view.members = theirs.members;
            machine.asking = None;
            machine.has_news = true;
            self.announce(index);
        }
    }
}
