//! Signs orders about state, and gives them to machines.

use std::time::Duration;

use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request::{self, Obey};
use groundswell_api::calls::{CallError, Request};
use groundswell_api::reports::MachineReport;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;

use super::{SILENCE_TIMEOUT, poll};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Machine;
use crate::orders::{Command, call_error_with_name};

/// How long an admitted machine may take to learn of that, and to link.
const LINK_TIMEOUT: Duration = Duration::from_secs(90);

/// Why a machine obeys.
#[derive(Clone, Copy)]
pub enum Authority<'a> {
    /// It is the agent's own machine, so nothing is signed.
    Socket,
    Operator(&'a [AnySigner]),
    Enrol(&'a Policy, &'a [AnySigner]),
    Recovery(&'a AnySigner),
}

#[derive(Clone, Copy)]
pub struct Courier<'a> {
    pub context: &'a Context,
    pub daemon: &'a Daemon,
    pub authority: Authority<'a>,
    /// The headline of any error.
    pub what: &'a str,
}

impl Courier<'_> {
    /// Shows `label` until the machine has answered the order.
    pub fn give<A>(&self, machine: &Machine, order: Order, label: &str) -> Result<A, Problem>
    where
        Obey<A>: Request<Answer = A>,
    {
        let Self { context, daemon, authority, what } = *self;
        let command = match authority {
            Authority::Socket => {
                let _spinner = context.observer.spinner(label);
                let answer = daemon.ask(machine.node, &Obey::<A>::direct(order));
                return answer.map_err(|error| self.call_error(machine, &error));
            }
            Authority::Operator(keys) => Command::of_operators(daemon, machine, order, "", what, keys)?,
            Authority::Enrol(policy, keys) => {
                let signers = choose_signers(policy, RoleName::Enrol, keys, what)?;
                Command { machine, order, reason: "", signers, what }
            }
            Authority::Recovery(key) => Command { machine, order, reason: "", signers: vec![key], what },
        };
        command.give(daemon, label, &*context.observer)
    }

    /// Waits until a machine that has just been admitted answers.
    pub fn await_link(&self, machine: &Machine) -> Result<(), Problem> {
        let answer = poll(LINK_TIMEOUT, || self.daemon.ask(machine.node, &request::Challenge));
        answer.map(drop).map_err(|error| self.call_error(machine, &error))
    }

    /// Repeats the call for a while, since its time limit is shorter than a restart of the agent may take.
    pub fn ask<R: Request>(&self, machine: &Machine, request: &R) -> Result<R::Answer, Problem> {
        let answer = poll(SILENCE_TIMEOUT, || self.daemon.ask(machine.node, request));
        answer.map_err(|error| self.call_error(machine, &error))
    }

    pub fn report_of(&self, machine: &Machine) -> Result<MachineReport, Problem> {
        let (report, _) = self.ask(machine, &request::Report)?;
        Ok(report)
    }

    pub(super) fn call_error(&self, machine: &Machine, error: &CallError) -> Problem {
        call_error_with_name(self.what, error, &machine.to_string())
    }

    pub fn refusal(&self, why: &str, todo: &str) -> Problem {
        Problem::refused(self.what, why, todo)
    }
}
