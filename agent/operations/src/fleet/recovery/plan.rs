//! Puts new machines in the place of lost ones.
//!
//! A machine that is to get state is first enrolled in a ring that takes no releases, so that no service starts empty.
//! The lost one stays in the census until that is done. So the census alone says how far an interrupted run came.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use groundswell_api::calls::permit::Permit;
use groundswell_api::calls::{CallError, CallErrorKind, request};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::Claim;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers;
use groundswell_state::backup::Contents;
use groundswell_state::copies::member::Member;
use groundswell_state::copies::store::{TransferError, transfer};
use groundswell_state::copies::{CopyError, CopyStore, Head, RESTORING_RING};
use groundswell_state::restore_points::inheritance;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::Screen;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, when};
use serde_json::{Value, json};

use crate::backups::{copy_error, timestamp};
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryKey, undone};
use crate::fleet::editor::{Applicant, Editor};
use crate::incomplete;
use crate::members::{Machine, fingerprint};
use crate::risks::Risk;

/// How long an admitted machine may take to learn of that, and to link.
const LINK_TIMEOUT: Duration = Duration::from_secs(90);

/// A machine that waits to be admitted or for state, or a member that takes over from another.
#[derive(Clone)]
pub(super) struct Newcomer {
    pub(super) named: Machine,
    enrolment: Enrolment,
    /// Its request to join, or `None` if an interrupted run has enrolled it already.
    applicant: Option<Applicant>,
}

impl Newcomer {
    /// Lists the machines that wait with a good token, and the members that wait for state.
    pub(super) fn all(editor: &Editor) -> Result<Vec<Self>, Problem> {
        let mut newcomers = Vec::new();
        for applicant in editor.applicants()? {
            if applicant.problem.is_none() {
                newcomers.push(Self {
                    named: applicant.named(),
                    enrolment: applicant.request.machine.enrolment(),
                    applicant: Some(applicant),
                });
            }
        }
        for enrolment in editor.members() {
            if enrolment.ring == RESTORING_RING {
                newcomers.push(Self { named: editor.named(enrolment.node), enrolment, applicant: None });
            }
        }
        Ok(newcomers)
    }

    /// Takes a member that goes on running what it has, with the labels that it is to have.
    pub(super) fn member(named: Machine, enrolment: Enrolment) -> Self {
        Self { named, enrolment, applicant: None }
    }

    fn is_working_member(&self) -> bool {
        self.is_enrolled() && self.enrolment.ring != RESTORING_RING
    }

    pub(super) fn is_enrolled(&self) -> bool {
        self.applicant.is_none()
    }

    /// Fails if the machine has asked to join without this component.
    fn check_takes(&self, component: &ComponentName) -> Result<(), Problem> {
        let Some(applicant) = &self.applicant else { return Ok(()) };
        let components = &applicant.request.machine.components;
        // A machine that names none but its own agent and operating system takes all.
        if components.iter().all(|name| name.as_str() == "swell" || name.is_os())
            || components.contains(component)
        {
            return Ok(());
        }
        let todo = format!("run `swell join --component {component}` there; nothing was changed");
        Err(Problem::not_found(
            format!("{} cannot take the state of {component}", self.named),
            "that is not in its agent.toml",
            todo,
        ))
    }

    fn describe(&self) -> String {
        format!(
            "{} (fingerprint {})",
            self.named.name.as_deref().unwrap_or("a machine"),
            fingerprint(&self.named.node)
        )
    }
}

/// A member that no longer answers.
pub(super) struct Lost {
    pub(super) named: Machine,
    pub(super) enrolment: Enrolment,
    /// The current copy of each component.
    pub(super) state: Vec<FoundCopy>,
    /// Those among them that a restore has undone, since nothing better was found.
    undone: Vec<Head>,
    /// The copies to take if those are damaged.
    pub(super) earlier: Vec<FoundCopy>,
}

impl Lost {
    /// Finds a member's state among `copies`, which come from `gather`.
    pub(super) fn new(enrolment: Enrolment, copies: &[FoundCopy], claims: &[Claim], editor: &Editor) -> Self {
        let mut state = Vec::new();
        let mut earlier = Vec::new();
        let mut undone = Vec::new();
        let lineage = Vec::from_iter(editor.admitted.with_predecessors(enrolment.node));
        for inherited in inheritance(&lineage, copies, claims) {
            earlier.extend(inherited.earlier);
            if inherited.current.is_undone {
                undone.push(inherited.current.point.copy.head.clone());
            }
            state.push(inherited.current.point);
        }

        let mut named = editor.named(enrolment.node);
        if named.name.is_none() {
            named.name = state.first().map(|found| found.copy.head.name.clone());
        }
        Self { named, enrolment, state, undone, earlier }
    }

    /// Adds to the error of a copy that may be damaged how to take the one before it.
    fn with_earlier_copy(&self, error: Problem, found: &FoundCopy, new: &Newcomer) -> Problem {
        let earlier =
            self.earlier.iter().find(|other| other.copy.head.component == found.copy.head.component);
        let Some(earlier) = earlier else { return error };
        if !matches!(error.kind, ProblemKind::Local | ProblemKind::BadInput) {
            return error;
        }
        let todo = format!(
            "{}. If this copy is damaged, take the one before it: `swell fleet replace {} {} --at {}{}`",
            error.todo,
            self.named.node.short(),
            new.named.node.short(),
            timestamp(earlier.copy.head.unix_ms),
            if earlier.holders.is_empty() { " --backup DIRECTORY" } else { "" }
        );
        Problem { todo, ..error }
    }

    pub(super) fn has_copy_of(&self, component: &ComponentName) -> bool {
        self.state.iter().any(|found| found.copy.head.component == *component)
    }

    /// Returns its entry for the census, without a seat on juries.
    fn unseated(&self) -> Enrolment {
        Enrolment { elector: false, ..self.enrolment.clone() }
    }
}

/// What becomes of each lost member and each new machine.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) replaced: Vec<(Lost, Newcomer)>,
    pub(super) admitted: Vec<Newcomer>,
    pub(super) retired: Vec<Lost>,
    /// They stay members without a seat on juries, to be replaced later.
    pub(super) kept: Vec<Lost>,
}

/// What carrying out a plan takes.
pub(super) struct Resources<'a> {
    pub(super) keys: &'a [AnySigner],
    pub(super) recovery: &'a RecoveryKey<'a>,
    pub(super) backup: Option<&'a CopyStore>,
    pub(super) screen: Screen,
}

impl Plan {
    /// Returns the plan as lines for the operator to confirm.
    pub(super) fn describe(&self) -> String {
        let mut lines = Vec::new();
        for (lost, new) in &self.replaced {
            lines.push(format!(
                "replace {} by {}{}",
                lost.named,
                new.describe(),
                if lost.state.is_empty() { ", without state" } else { "" }
            ));
            if new.is_working_member() {
                lines.push(
                    "        it keeps what it runs, and gets the labels that this state needs".to_owned(),
                );
            }
            for found in &lost.state {
                let head = &found.copy.head;
                lines.push(format!(
                    "        state of {} {} from {}, {}{}",
                    head.component,
                    head.version,
                    when(head.unix_ms / 1_000, unix_seconds()),
                    bytes(head.bytes),
                    if head.is_incomplete { ", incomplete" } else { "" }
                ));
            }
        }
        lines.extend(self.admitted.iter().map(|new| format!("admit   {}", new.describe())));
        lines.extend(self.retired.iter().map(|lost| format!("retire  {}", lost.named)));
        lines.extend(
            self.kept.iter().map(|lost| {
                format!("keep    {} without a vote, until it is replaced or retired", lost.named)
            }),
        );
        lines.into_iter().map(|line| line + "\n").collect()
    }

    pub(super) fn to_json(&self) -> Value {
        let names = |members: &[Lost]| members.iter().map(|lost| lost.named.clone()).collect::<Vec<_>>();
        let pair = |(lost, new): &(Lost, Newcomer)| {
            let state: Vec<_> = lost.state.iter().map(|found| &found.copy.head).collect();
            json!({ "old": lost.named, "new": new.named, "state": state })
        };
        let replaced: Vec<_> = self.replaced.iter().map(pair).collect();
        let admitted: Vec<_> = self.admitted.iter().map(|new| &new.named).collect();
        json!({
            "replaced": replaced,
            "admitted": admitted,
            "retired": names(&self.retired),
            "kept": names(&self.kept),
        })
    }

    /// Checks that all state can be decrypted, and has a place to go.
    pub(super) fn check(&self, recovery: &RecoveryKey<'_>) -> Result<(), Problem> {
        for (new, found) in self.transfers() {
            new.check_takes(&found.copy.head.component)?;
            recovery.secret(&found.copy.head)?;
        }
        Ok(())
    }

    /// Refuses an incomplete copy, and one that brings back what a restore has undone, unless the operator accepts that.
    pub(super) fn check_current(&self, context: &Context) -> Result<(), Problem> {
        if context.accepts(Risk::LostData) {
            return Ok(());
        }
        for (lost, _) in &self.replaced {
            let what = format!("cannot replace {}", lost.named);
            for found in &lost.state {
                incomplete::check_copy(&what, &found.copy.head, context)?;
            }
            let Some(head) = lost.undone.first() else { continue };
            let why = undone(&head.component, &timestamp(head.unix_ms).to_string());
            let todo = format!(
                "bring back that machine or the members with its copies, or take that copy anyway with {}",
                Risk::LostData
            );
            return Err(Problem::refused(what, why, todo));
        }
        Ok(())
    }

    /// Refuses if a machine had state of which there is no copy.
    pub(super) fn check_complete(&self, backup: &Contents) -> Result<(), Problem> {
        for (lost, _) in &self.replaced {
            for (node, component) in &backup.uncopied {
                if *node != lost.named.node || lost.has_copy_of(component) {
                    continue;
                }
                let why = format!(
                    "the backup lacks the state of {component} on {}, so that would start empty",
                    lost.named
                );
                return Err(Problem::usage(
                    "nothing was restored",
                    why,
                    "use another backup, or say --without-state",
                ));
            }
        }
        Ok(())
    }

    /// Returns each copy of state with the machine that is to get it.
    fn transfers(&self) -> impl Iterator<Item = (&Newcomer, &FoundCopy)> {
        self.replaced.iter().flat_map(|(lost, new)| lost.state.iter().map(move |found| (new, found)))
    }

    /// Changes the census and moves the state, in the order that the top of this file explains.
    pub(super) fn carry_out(&self, editor: &mut Editor, resources: &Resources<'_>) -> Result<(), Problem> {
        self.bring_state(editor, resources, &[])?;
        self.finish(editor, resources)
    }

    /// Does all that needs the lost machines in the census. A working member takes state only with `operator_keys`.
    pub(super) fn bring_state(
        &self,
        editor: &mut Editor,
        resources: &Resources<'_>,
        operator_keys: &[AnySigner],
    ) -> Result<(), Problem> {
        self.check(resources.recovery)?;
        self.record_newcomers(editor)?;
        if self.transfers().next().is_some() || self.has_working_member() {
            editor.change(&self.interim_entries(), &BTreeSet::new(), resources.keys)?;
        }
        for (lost, new) in &self.replaced {
            let (role, keys) = if new.is_working_member() {
                (RoleName::Operator, operator_keys)
            } else {
                (RoleName::Enrol, resources.keys)
            };
            for found in &lost.state {
                send_state(editor, new, found, role, &Resources { keys, ..*resources })
                    .map_err(|error| lost.with_earlier_copy(error, found, new))?;
            }
        }
        Ok(())
    }

    pub(super) fn has_working_member(&self) -> bool {
        self.replaced.iter().any(|(_, new)| new.is_working_member())
    }

    /// Retires the lost machines, and gives the new ones their labels.
    pub(super) fn finish(&self, editor: &mut Editor, resources: &Resources<'_>) -> Result<(), Problem> {
        editor.change(&self.final_entries(), &self.leaving(), resources.keys)
    }

    /// Counts each new machine against its token, and records whose state it takes.
    fn record_newcomers(&self, editor: &mut Editor) -> Result<(), Problem> {
        let successors = self.replaced.iter().map(|(_, new)| new);
        for new in successors.chain(&self.admitted) {
            if let Some(applicant) = &new.applicant {
                editor.use_token(applicant)?;
            }
        }
        for (lost, new) in self.replaced.iter().filter(|(lost, _)| !lost.state.is_empty()) {
            editor.admitted.record_replacement(lost.named.node, new.named.node);
        }
        Ok(())
    }

    /// Returns the entries of the census that change while state is on its way.
    fn interim_entries(&self) -> Vec<Enrolment> {
        let mut entries = Vec::new();
        for (_, new) in &self.replaced {
            if new.is_working_member() {
                entries.push(new.enrolment.clone());
            } else {
                entries.push(Enrolment { ring: RESTORING_RING.to_owned(), ..new.enrolment.clone() });
            }
        }
        entries.extend(self.admitted.iter().map(|new| new.enrolment.clone()));
        entries.extend(self.replaced.iter().map(|(lost, _)| lost.unseated()));
        entries
    }

    /// Returns the entries of the census that change in the end. A successor gets the labels of the machine that it replaces.
    fn final_entries(&self) -> Vec<Enrolment> {
        let mut entries = Vec::new();
        for (lost, new) in self.replaced.iter().filter(|(_, new)| !new.is_working_member()) {
            entries.push(Enrolment {
                node: new.named.node,
                elector: new.enrolment.elector,
                description: Description {
                    name: new.named.name.clone(),
                    ..lost.enrolment.description.clone()
                },
                ..lost.enrolment.clone()
            });
        }
        entries.extend(self.admitted.iter().map(|new| new.enrolment.clone()));
        entries.extend(self.kept.iter().map(Lost::unseated));
        entries
    }

    fn leaving(&self) -> BTreeSet<NodeId> {
        let replaced = self.replaced.iter().map(|(lost, _)| lost);
        replaced.chain(&self.retired).map(|lost| lost.named.node).collect()
    }
}

/// Orders a machine to restore a copy of state. The machine tries each member that has it, and the backup comes last.
fn send_state(
    editor: &Editor,
    new: &Newcomer,
    found: &FoundCopy,
    role: RoleName,
    resources: &Resources<'_>,
) -> Result<(), Problem> {
    let component = &found.copy.head.component;
    let machine = &new.named;
    let node = machine.node;
    let what = format!("cannot bring the state of {component} to {machine}");
    let failed = |error: CallError| transfer_error(&what, component, &error);

    let label = format!("bringing {} of {component} to {machine}", bytes(found.copy.head.bytes));
    let shown = spinner(&label, resources.screen);
    if shown.is_none() && !resources.screen.json {
        print_note(&label);
    }

    let fetch = |found: &FoundCopy| -> Result<(), Problem> {
        let order = resources.recovery.order(found, &node)?;
        let permit = Permit { node, challenge: wait_for_challenge(editor, node).map_err(failed)?, order };
        let signers = choose_signers(editor.bundle.newest_policy(), role, resources.keys, &what)?;
        let permit = Signed::new(&permit, &signers)?;
        editor.daemon.ask(node, &request::Obey::<u64>::permitted(permit)).map(drop).map_err(failed)
    };
    // A working member takes no upload.
    let backup =
        resources.backup.filter(|store| !new.is_working_member() && store.list().contains(&found.copy));
    let Some(backup) = backup else { return fetch(found) };
    if !found.holders.is_empty() {
        match fetch(found) {
            // The members' copies may be damaged.
            Err(error) if error.kind == ProblemKind::Local => {}
            outcome => return outcome,
        }
    }

    wait_for_challenge(editor, node).map_err(failed)?;
    match transfer(&found.copy, backup, &Member { line: &editor.daemon, node }, &mut |_| {}) {
        Ok(()) => fetch(&FoundCopy { copy: found.copy.clone(), holders: Vec::new() }),
        Err(TransferError::Target(CopyError::Member(error))) => Err(failed(error)),
        Err(TransferError::Source(error) | TransferError::Target(error)) => Err(copy_error(&what, error)),
    }
}

fn transfer_error(what: &str, component: &ComponentName, error: &CallError) -> Problem {
    let first = if error.kind() == CallErrorKind::NotFound {
        format!("run `swell join --component {component}` there")
    } else {
        "remove the cause".to_owned()
    };
    Problem {
        todo: format!("{first}, then this command again; until then that machine starts nothing"),
        ..error.to_problem(what)
    }
}

/// Waits until the machine answers, and returns the challenge that a permit for it must have.
pub(super) fn wait_for_challenge(editor: &Editor, node: NodeId) -> Result<Digest, CallError> {
    let began = Instant::now();
    loop {
        match editor.daemon.ask(node, &request::Challenge) {
            Err(_) if began.elapsed() < LINK_TIMEOUT => std::thread::sleep(Duration::from_millis(200)),
            answer => return answer,
        }
    }
}
