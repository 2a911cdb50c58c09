//! The test fleet's driver: applies a node's effects to its machine and to the network.

use super::*;

impl Fleet {
    pub(super) fn perform(&mut self, node: usize, effects: &Effects) {
        let fleet = self.fixtures.fleet;
        for effect in &effects.list {
            match effect.clone() {
                Effect::Send { to, frame } => {
                    self.checker.check_frame(fleet, &self.machines[node], &frame);
                    self.log_frame(&frame);
                    if (self.network.drops)(&self.checker.unpacked(fleet, unwrapped(&frame))) {
                        continue;
                    }
                    // Cloned machines share a key, so both receive the frame.
                    for other in (0..self.machines.len()).filter(|other| *other != node) {
                        if self.machines[other].id == to {
                            self.check_in_bytes += self.machines[other].line.map_or(0, |_| frame.len());
                            self.transmit(node, other, Via::Direct, &frame);
                        }
                    }
                }
                Effect::CheckIn(frame) => {
                    self.checker.check_frame(fleet, &self.machines[node], &frame);
                    self.check_in(node, &frame);
                }
                Effect::Broadcast(frame) | Effect::BroadcastTo { frame, .. } => {
                    self.checker.check_frame(fleet, &self.machines[node], &frame);
                    self.gossip(node, &frame);
                }
                Effect::Persist { id, record } => {
                    let disk = &mut self.machines[node].disk;
                    assert_eq!(Record::decode(&record.encode()), Ok(record.clone()));
                    disk.queue.push_back(DiskOp::Write(id, record));
                    disk.write_count += 1;
                    if self.machines[node].crash_at_write == Some(self.machines[node].disk.write_count) {
                        self.crash(node);
                        return self.schedule(node, 500, MachineEvent::Restart);
                    }
                    self.schedule(node, 1, MachineEvent::Flush(id));
                }
                Effect::Forget(key) => {
                    assert!(key.len() <= 128, "keys of records are short");
                    self.machines[node].disk.queue.push_back(DiskOp::Forget(key));
                }
                Effect::Fetch { work, holders } => {
                    self.sources.extend(holders.into_iter().map(|holder| (node, holder)));
                    let takes = self.fetch_ms.get(&node).copied().unwrap_or(5);
                    self.schedule(node, takes, MachineEvent::Stored(work.rollout));
                }
                Effect::Stage(work) => self.schedule(node, 5, MachineEvent::Staged(work.rollout)),
                Effect::Activate { component, tree } => {
                    let machine = &self.machines[node];
                    let active = installed(machine, &component).active.map(|slot| slot.order);
                    self.checker.check_activation(fleet, machine, &component, tree, active);
                    self.schedule(
                        node,
                        self.start_ms,
                        MachineEvent::Activated { component, tree: Some(tree) },
                    );
                }
                Effect::EndReplica(component) => {
                    self.schedule(node, 10, MachineEvent::Activated { component, tree: None });
                }
                Effect::Revert { component, tree } => {
                    self.schedule(node, 10, MachineEvent::Activated { component, tree });
                }
                Effect::Probe { component, tree, .. } => {
                    self.schedule(node, 20, MachineEvent::Probed { component, tree });
                }
                Effect::RunCheck { rollout, .. } => self.checks.push((node, rollout)),
                Effect::Migrate { rollout, .. } => self.migrations.push((node, rollout)),
                Effect::Report(event) => {
                    match event {
                        Event::Stopped { rollout, .. } => {
                            self.machines[node].stops.insert(rollout);
                        }
                        Event::StopTakenBack { rollout } => {
                            self.machines[node].stops.remove(&rollout);
                        }
                        _ => {}
                    }
                    self.events.push((self.now, node, event));
                }
                Effect::Confirm { tree, keep, .. } => assert!(keep.contains(&tree), "the anchor is kept"),
                Effect::Cancel(_) | Effect::Admit(_) | Effect::Learn { .. } | Effect::RunUntil { .. } => {}
            }
        }
    }

    pub(super) fn check_needs(&self, node: usize, rollout: RolloutId) -> Result<(), DriverError> {
        match self.needs.get(&rollout) {
            Some(needed) if self.machines[node].runs.values().all(|tree| tree != needed) => {
                Err(DriverError::Refused("it needs another component".into()))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_free_space(&self, node: usize) -> Result<(), DriverError> {
        if self.disk_full.contains(&node) {
            Err(DriverError::NoSpace("the disk is full".into()))
        } else {
            Ok(())
        }
    }

    pub(super) fn flush(&mut self, node: usize, id: WriteId) {
        let fleet = self.fixtures.fleet;
        let disk = &mut self.machines[node].disk;
        let waits = disk.queue.iter().any(|w| matches!(w, DiskOp::Write(number, _) if *number <= id));
        match disk.mode {
            DiskMode::Healthy if waits => {
                disk.flush(id, fleet);
                self.input(node, Input::Persisted(id));
            }
            DiskMode::Failing if waits => {
                disk.fail(id);
                self.input(node, Input::PersistFailed(id));
            }
            _ => {}
        }
    }

    pub(super) fn finish_activation(&mut self, node: usize, component: ComponentName, tree: Option<Digest>) {
        let machine = &mut self.machines[node];
        let outcome = match tree {
            Some(tree) if self.unstartable.contains(&(node, tree)) => {
                Err(DriverError::Local("it does not start".into()))
            }
            Some(tree) => {
                machine.slot.insert(component.clone(), tree);
                machine.runs.insert(component.clone(), tree);
                Ok(())
            }
            None => {
                machine.slot.remove(&component);
                machine.runs.remove(&component);
                Ok(())
            }
        };
        if tree.is_some_and(|tree| self.crashing.contains(&(node, tree))) {
            self.crash(node);
            return self.schedule(node, 500, MachineEvent::Restart);
        }
        self.input(node, Input::Activated { component, tree, outcome });
    }

    pub(super) fn finish_probe(&mut self, node: usize, component: ComponentName, tree: Digest) {
        let is_stopped = self.stopped.contains(&node);
        let health = if is_stopped || self.health_unknown.contains(&(node, tree)) {
            Health::Unknown
        } else if self.unhealthy.contains(&(node, tree)) {
            Health::Unhealthy
        } else {
            Health::Healthy
        };
        let note = if health == Health::Unhealthy { "the probe failed" } else { "" }.to_owned();
        let numbers = if is_stopped { HealthNumbers::UNSTARTED } else { HealthNumbers::default() };
        let report = HealthReport { health, numbers, note };
        self.input(node, Input::Probed { component, tree, report });
    }

    fn gossip(&mut self, from: usize, frame: &[u8]) {
        self.log_frame(frame);
        let reached = if self.network.gossip { self.machines.len() } else { 0 };
        for to in (0..reached).filter(|to| *to != from) {
            if self.machines[to].line.is_none() {
                self.transmit(from, to, Via::Gossip, frame);
            }
        }
    }

    fn log_frame(&mut self, frame: &[u8]) {
        if let Some(sent) = &mut self.sent {
            sent.push(self.checker.unpacked(self.fixtures.fleet, unwrapped(frame)));
        }
    }

    fn transmit(&mut self, from: usize, to: usize, via: Via, frame: &[u8]) {
        let reachable = self.reaches(from, to) && (via == Via::Gossip || self.is_linked(from, to));
        if !reachable || self.generator.below(1000) < self.network.loss_permille {
            return;
        }
        let is_in_tunnel = via == Via::Direct && !self.are_neighbours(from, to);
        if is_in_tunnel && self.machines[from].version != self.machines[to].version {
            self.schedule(from, 1, MachineEvent::TunnelOpened { with: to });
            self.schedule(to, 1, MachineEvent::TunnelOpened { with: from });
        }
        let twice = self.generator.below(1000) < self.network.duplicate_permille;
        for _ in 0..=u8::from(twice) {
            let delay = 1 + self.generator.below(self.network.jitter_ms + 1);
            self.schedule(to, delay, MachineEvent::Frame { from, via, bytes: frame.to_vec() });
        }
    }
}

fn unwrapped(bytes: &[u8]) -> Frame {
    match Frame::decode(bytes).expect("what a node sends is a frame") {
        Frame::ForAgents { frame, .. } => unwrapped(&frame),
        frame => frame,
    }
}
