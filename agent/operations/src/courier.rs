//! Signs an order to one machine, such as "restart this component", and gives it.
//!
//! The operator signs a permit, which holds the order and a challenge from the machine. Any agent then passes it on.

use std::time::{Duration, Instant};

use groundswell_api::calls::permit::{ExplainedPermit, Order, Permit, REPEAT_AFTER, REPETITIONS_MAX};
use groundswell_api::calls::request::{self, Obey};
use groundswell_api::calls::{CallError, Request};
use groundswell_api::reports::MachineReport;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::signed::Signed;
use groundswell_release::signers::{choose_signers, choose_signers_for};

use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Machine;
use crate::orders::call_error_with_name;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// For so long a call is repeated, before its machine counts as silent.
pub(crate) const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an admitted machine may take to learn of that, and to link.
const LINK_TIMEOUT: Duration = Duration::from_secs(90);

/// Why a machine obeys.
#[derive(Clone, Copy)]
pub enum Authority<'a> {
    /// It is the agent's own machine, so nothing is signed.
    Socket,
    /// As many of the keys sign as the role asks for. The text is their reason for the history, and may be empty.
    Operator(&'a [AnySigner], &'a str),
    Enrol(&'a Policy, &'a [AnySigner]),
    /// A key that the machine itself names: the recovery key, or one of its `log_readers`.
    Key(&'a AnySigner),
}

#[derive(Clone, Copy)]
pub struct Courier<'a> {
    pub context: &'a Context,
    pub daemon: &'a Daemon,
    pub authority: Authority<'a>,
    /// The headline of any error.
    pub what: &'a str,
}

impl<'a> Courier<'a> {
    /// Shows `label` until the machine has answered the order. If its agent restarts meanwhile, a signed order that may be
    /// carried out twice is given again (L15).
    pub fn give<A>(&self, machine: &Machine, order: Order, label: &str) -> Result<A, Problem>
    where
        Obey<A>: Request<Answer = A>,
    {
        if matches!(self.authority, Authority::Socket) {
            let _spinner = self.context.observer.spinner(label);
            let answer = self.daemon.ask(machine.node, &Obey::<A>::direct(order));
            return answer.map_err(|error| self.call_error(machine, &error));
        }

        let signers = self.signers(machine, &order)?;
        let mut repetitions_left = if order.is_repeatable() { REPETITIONS_MAX } else { 0 };
        loop {
            let request = self.permit::<A>(machine, &order, &signers)?;
            let _spinner = self.context.observer.spinner(label);
            match self.daemon.ask(machine.node, &request) {
                Ok(answer) => return Ok(answer),
                Err(error) if error.is_interruption() && repetitions_left > 0 => repetitions_left -= 1,
                Err(error) => return Err(self.failure(machine, &order, &error)),
            }
            std::thread::sleep(REPEAT_AFTER);
        }
    }

    /// Returns a signed request that carries the order once. `A` is the type of its answers.
    pub fn sign<A>(&self, machine: &Machine, order: &Order) -> Result<Obey<A>, Problem> {
        self.permit(machine, order, &self.signers(machine, order)?)
    }

    fn signers(&self, machine: &Machine, order: &Order) -> Result<Vec<&'a AnySigner>, Problem> {
        match self.authority {
            Authority::Socket => Ok(Vec::new()),
            Authority::Operator(keys, _) => {
                let bundle = self.daemon.bundle()?;
                let environment = bundle.environment_of(&machine.node);
                let subject = Subject::new(environment.as_slice(), order.component());
                choose_signers_for(bundle.newest_policy(), RoleName::Operator, subject, keys, self.what)
            }
            Authority::Enrol(policy, keys) => choose_signers(policy, RoleName::Enrol, keys, self.what),
            Authority::Key(key) => Ok(vec![key]),
        }
    }

    fn permit<A>(
        &self,
        machine: &Machine,
        order: &Order,
        signers: &[&AnySigner],
    ) -> Result<Obey<A>, Problem> {
        let asking = self.context.observer.spinner(&format!("waiting for {machine}"));
        let challenge = self.daemon.ask(machine.node, &request::Challenge);
        let challenge = challenge.map_err(|error| self.call_error(machine, &error))?;
        // A key may ask something on the terminal.
        drop(asking);

        let permit = Permit { node: machine.node, challenge, order: order.clone() };
        let signed = match self.authority {
            Authority::Operator(_, reason) if !reason.is_empty() => {
                Signed::new(&ExplainedPermit { permit, reason: reason.to_owned() }, signers)?
            }
            _ => Signed::new(&permit, signers)?,
        };
        Ok(Obey::permitted(signed))
    }

    /// Converts the error of a signed order's call.
    pub fn failure(&self, machine: &Machine, order: &Order, error: &CallError) -> Problem {
        let mut failure = self.call_error(machine, error);
        if error.is_interruption() {
            failure.kind = ProblemKind::Unreachable;
        }
        if failure.kind == ProblemKind::Unreachable && !order.is_repeatable() {
            failure.todo = format!(
                "it was not repeated, since {machine} may have carried it out: look at `swell history` there first"
            );
        }
        // The operators' signatures were checked here, so the refusal must be the component's.
        if failure.kind == ProblemKind::Refused && matches!(order, Order::Act { .. } | Order::Task { .. }) {
            "check the command against the definition".clone_into(&mut failure.todo);
        }
        failure
    }

    /// Waits until a machine that has just been admitted answers.
    pub(crate) fn await_link(&self, machine: &Machine) -> Result<(), Problem> {
        let answer = poll(LINK_TIMEOUT, || self.daemon.ask(machine.node, &request::Challenge));
        answer.map(drop).map_err(|error| self.call_error(machine, &error))
    }

    /// Repeats the call for a while, since its time limit is shorter than a restart of the agent may take.
    pub fn ask<R: Request>(&self, machine: &Machine, request: &R) -> Result<R::Answer, Problem> {
        let answer = poll(SILENCE_TIMEOUT, || self.daemon.ask(machine.node, request));
        answer.map_err(|error| self.call_error(machine, &error))
    }

    pub(crate) fn report_of(&self, machine: &Machine) -> Result<MachineReport, Problem> {
        let (report, _) = self.ask(machine, &request::Report)?;
        Ok(report)
    }

    pub(crate) fn call_error(&self, machine: &Machine, error: &CallError) -> Problem {
        call_error_with_name(self.what, error, &machine.to_string())
    }

    pub fn refusal(&self, why: &str, todo: &str) -> Problem {
        Problem::refused(self.what, why, todo)
    }
}

/// Repeats `attempt` until it succeeds, for at most `limit`. Returns its last result.
pub(crate) fn poll<T, E>(limit: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || began.elapsed() >= limit {
            return result;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
