//! Puts new machines in the place of lost ones.
//!
//! A machine that is to get state is first enrolled in a ring that takes no releases, so that no service starts empty.
//! The lost one stays in the census until that is done. So the census alone says how far an interrupted run came.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_explain::outline::Outline;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::state::Claim;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_state::backup::BackupFolder;
use groundswell_state::copies::{Head, RESTORING_RING};
use groundswell_state::restore_points::inheritance;
use groundswell_units::formatting::{bytes, when};

use crate::backups::{SavedCopies, timestamp};
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryKey, undone};
use crate::courier::{Authority, Courier};
use crate::daemon::Daemon;
use crate::fleet::editor::{Applicant, Editor};
use crate::incomplete;
use crate::members::{Machine, fingerprint};
use crate::risks::Risk;
use crate::transit::{self, Cargo, Executor, Site, Step};

/// The fleet as planning sees it.
pub(super) struct Roster {
    pub(super) status: Status,
    /// The members of the operator's census, which the agent may lack.
    pub(super) members: Vec<Enrolment>,
    pub(super) names: Admitted,
    pub(super) waiting: Vec<Newcomer>,
}

impl Roster {
    pub(super) fn of(editor: &Editor) -> Result<Self, Problem> {
        Ok(Self {
            status: editor.status.node.clone(),
            members: editor.members(),
            names: editor.admitted.clone(),
            waiting: Newcomer::all(editor)?,
        })
    }

    pub(super) fn named(&self, node: NodeId) -> Machine {
        Machine::of(node, &self.names)
    }

    /// Returns the members that do not wait for state.
    pub(super) fn settled(&self) -> impl Iterator<Item = &Enrolment> {
        self.members.iter().filter(|member| member.ring != RESTORING_RING)
    }
}

/// A machine that waits to be admitted or for state, or a member that takes over from another.
#[derive(Clone)]
pub struct Newcomer {
    pub named: Machine,
    pub(super) enrolment: Enrolment,
    /// Its request to join, or `None` if an interrupted run has enrolled it already.
    applicant: Option<Applicant>,
}

impl Newcomer {
    /// Lists the machines that wait with a good token, and the members that wait for state.
    fn all(editor: &Editor) -> Result<Vec<Self>, Problem> {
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

    pub(super) fn is_working_member(&self) -> bool {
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
#[derive(Clone)]
pub struct Lost {
    pub named: Machine,
    pub(super) enrolment: Enrolment,
    /// The current copy of each component.
    pub state: Vec<FoundCopy>,
    /// Those among them that a restore has undone, since nothing better was found.
    pub(super) undone: Vec<Head>,
    /// The copies to take if those are damaged.
    pub(super) earlier: Vec<FoundCopy>,
    /// Why the recovery key does not decrypt some of the current ones.
    pub(super) locked: BTreeMap<ComponentName, Problem>,
}

impl Lost {
    /// Finds a member's state among `copies`, which come from `gather`.
    pub(super) fn new(
        enrolment: Enrolment,
        copies: &[FoundCopy],
        claims: &[Claim],
        names: &Admitted,
    ) -> Self {
        let mut state = Vec::new();
        let mut earlier = Vec::new();
        let mut undone = Vec::new();
        let lineage = Vec::from_iter(names.with_predecessors(enrolment.node));
        for inherited in inheritance(&lineage, copies, claims) {
            earlier.extend(inherited.earlier);
            if inherited.current.is_undone {
                undone.push(inherited.current.point.copy.head.clone());
            }
            state.push(inherited.current.point);
        }

        let mut named = Machine::of(enrolment.node, names);
        if named.name.is_none() {
            named.name = state.first().map(|found| found.copy.head.name.clone());
        }
        Self { named, enrolment, state, undone, earlier, locked: BTreeMap::new() }
    }

    /// Finds out which of its copies cannot be decrypted.
    pub(super) fn try_key(&mut self, recovery: &RecoveryKey, context: &Context) {
        for head in self.state.iter().map(|found| &found.copy.head) {
            if let Err(problem) = recovery.secret(head, context) {
                self.locked.insert(head.component.clone(), problem);
            }
        }
    }

    /// Returns the command that takes the component's copy before the current one.
    fn earlier_copy(&self, component: &ComponentName, new: &Newcomer) -> Option<String> {
        let earlier = self.earlier.iter().find(|earlier| earlier.copy.head.component == *component)?;
        Some(format!(
            "swell fleet replace {} {} --at {}{}",
            self.named.node.short(),
            new.named.node.short(),
            timestamp(earlier.copy.head.unix_ms),
            if earlier.holders.is_empty() { " --backup DIRECTORY" } else { "" }
        ))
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
pub struct Succession {
    pub replaced: Vec<(Lost, Newcomer)>,
    pub admitted: Vec<Newcomer>,
    pub retired: Vec<Lost>,
    /// They stay members without a seat on juries, to be replaced later.
    pub kept: Vec<Lost>,
}

/// What the steps of a succession take, besides the editor of the member list.
#[derive(Clone, Copy)]
pub(super) struct Resources<'a> {
    pub(super) context: &'a Context,
    pub(super) daemon: &'a Daemon,
    pub(super) enrol_keys: &'a [AnySigner],
    /// Only they can give state to a working member.
    pub(super) operator_keys: Option<&'a [AnySigner]>,
    pub(super) recovery: &'a RecoveryKey,
    pub(super) backup: Option<&'a BackupFolder>,
}

impl Resources<'_> {
    pub(super) fn run(&self, steps: &[Step], editor: &mut Editor) -> Result<(), Problem> {
        let policy = editor.bundle.newest_policy().clone();
        let authority = match self.operator_keys {
            Some(keys) => Authority::Operator(keys, ""),
            None => Authority::Enrol(&policy, self.enrol_keys),
        };
        let backup = self.backup.map(SavedCopies::of);
        let Self { context, daemon, .. } = *self;
        let mut executor =
            Executor::new(Courier { context, daemon, authority, what: "cannot replace a machine" });
        executor.recovery = Some(self.recovery);
        executor.backup = backup.as_ref();
        executor.editor = Some((editor, self.enrol_keys));
        executor.run(steps).map(drop)
    }
}

impl Succession {
    /// `now` is in Unix seconds. It must stay the same while a person is asked.
    pub(super) fn outline(&self, now: u64) -> Outline {
        let mut outline = Outline { steps: self.describe(now), ..transit::outline(&self.steps()) };
        outline.signs.dedup();
        outline
    }

    fn describe(&self, now: u64) -> Vec<String> {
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
                    when(head.unix_ms / 1_000, now),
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
        lines
    }

    /// Checks that all state has a place to go, and can be decrypted.
    pub(super) fn check(&self) -> Result<(), Problem> {
        for (lost, new) in &self.replaced {
            for component in lost.state.iter().map(|found| &found.copy.head.component) {
                new.check_takes(component)?;
                if let Some(problem) = lost.locked.get(component) {
                    return Err(problem.clone());
                }
            }
        }
        Ok(())
    }

    /// Refuses an incomplete copy, and one that brings back what a restore has undone, unless the operator accepts that.
    pub(super) fn check_current(&self, accepts_loss: bool) -> Result<(), Problem> {
        if accepts_loss {
            return Ok(());
        }
        for (lost, _) in &self.replaced {
            let what = format!("cannot replace {}", lost.named);
            for found in &lost.state {
                incomplete::check_copy(&what, &found.copy.head, accepts_loss)?;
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
    pub(super) fn check_complete(&self, uncopied: &[(NodeId, ComponentName)]) -> Result<(), Problem> {
        for (lost, _) in &self.replaced {
            for (node, component) in uncopied {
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

    /// Returns the steps in the order that the top of this file explains. Only the last one retires the lost machines.
    pub(super) fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        if self.replaced.iter().any(|(lost, _)| !lost.state.is_empty()) || self.has_working_member() {
            steps.push(Step::ChangeMembers { coming: self.interim_entries(), leaving: BTreeSet::new() });
        }
        for (lost, new) in &self.replaced {
            for found in &lost.state {
                let component = &found.copy.head.component;
                let cargo = Cargo::Inherited {
                    found: Box::new(found.clone()),
                    takes_upload: !new.is_working_member(),
                    instead: lost.earlier_copy(component, new),
                };
                steps.push(Step::Transfer { to: Site::new(component, &new.named), cargo });
            }
        }
        steps.push(Step::ChangeMembers { coming: self.final_entries(), leaving: self.leaving() });
        steps
    }

    pub(super) fn has_working_member(&self) -> bool {
        self.replaced.iter().any(|(_, new)| new.is_working_member())
    }

    /// Locks the directory, and has the editor's record of machines follow this plan.
    pub(super) fn begin(&self, editor: &mut Editor) -> Result<(), Problem> {
        editor.lock()?;
        self.record(&mut editor.admitted)
    }

    /// Counts each new machine against its token, and records whose state it takes. Fails if a token is good for fewer.
    pub(super) fn record(&self, admitted: &mut Admitted) -> Result<(), Problem> {
        let successors = self.replaced.iter().map(|(_, new)| new);
        for new in successors.chain(&self.admitted) {
            if let Some(applicant) = &new.applicant {
                applicant.use_token(admitted)?;
            }
        }
        for (lost, new) in self.replaced.iter().filter(|(lost, _)| !lost.state.is_empty()) {
            admitted.record_replacement(lost.named.node, new.named.node);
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
