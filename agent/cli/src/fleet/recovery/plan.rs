//! Puts new machines in the place of lost ones.
//!
//! A machine that is to get state is first enrolled in a ring that takes no releases, so that no service starts empty.
//! The lost one stays in the census until that is done. So the census alone says how far an interrupted run came.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::calls::Call;
use groundswell_api::calls::permit::Permit;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers;
use groundswell_storage::copies::transfer::{ReadObject, push};
use groundswell_storage::copies::{CopyStore, RESTORING_RING, StateCopy};
use groundswell_terminal::failure::CliError;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::Screen;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, when};
use serde_json::{Value, json};

use super::folder::Contents;
use crate::copies::{FoundCopy, RecoveryKey};
use crate::fleet::editor::{Applicant, Editor};
use crate::members::{Named, fingerprint};

/// For an admitted machine to learn of it and link.
const LINK_TIMEOUT: Duration = Duration::from_secs(90);

/// A machine that waits to be admitted, or for state.
#[derive(Clone)]
pub(super) struct Newcomer {
    pub(super) named: Named,
    enrolment: Enrolment,
    applicant: Option<Applicant>,
}

impl Newcomer {
    pub(super) fn all(editor: &Editor) -> Result<Vec<Self>, CliError> {
        let waiting = editor.applicants()?.into_iter().filter(|one| one.problem.is_none());
        let waiting = waiting.map(|one| Self {
            named: one.named(),
            enrolment: one.request.machine.enrolment(),
            applicant: Some(one),
        });
        let restoring = editor.members().into_iter().filter(|member| member.ring == RESTORING_RING);
        Ok(waiting
            .chain(restoring.map(|enrolment| Self {
                named: editor.named(enrolment.node),
                enrolment,
                applicant: None,
            }))
            .collect())
    }

    pub(super) fn is_enrolled(&self) -> bool {
        self.applicant.is_none()
    }

    fn check_takes(&self, component: &ComponentName) -> Result<(), Problem> {
        if self.applicant.as_ref().is_none_or(|one| one.request.machine.components.contains(component)) {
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

pub(super) struct Lost {
    pub(super) named: Named,
    pub(super) enrolment: Enrolment,
    /// The newest copy of each component.
    pub(super) state: Vec<FoundCopy>,
}

impl Lost {
    /// `copies` are sorted by owner.
    pub(super) fn new(enrolment: Enrolment, copies: &[FoundCopy], editor: &Editor) -> Self {
        let mut state: Vec<FoundCopy> = Vec::new();
        // It may have been lost before it had copied the state that it took over.
        for owner in editor.admitted.with_predecessors(enrolment.node) {
            let from = copies.partition_point(|found| found.copy.head.owner < owner);
            for found in copies[from..].iter().take_while(|found| found.copy.head.owner == owner) {
                if state.iter().all(|newer| newer.copy.head.component != found.copy.head.component) {
                    state.push(found.clone());
                }
            }
        }
        let mut named = editor.named(enrolment.node);
        named.name = named.name.or_else(|| Some(state.first()?.copy.head.name.clone()));
        Self { named, enrolment, state }
    }
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) replaced: Vec<(Lost, Newcomer)>,
    pub(super) admitted: Vec<Newcomer>,
    pub(super) retired: Vec<Lost>,
    /// They stay members without a seat on juries, to be replaced later.
    pub(super) kept: Vec<Lost>,
}

/// What carrying out a plan takes.
pub(super) struct Means<'a> {
    pub(super) keys: &'a [AnySigner],
    pub(super) recovery: &'a RecoveryKey<'a>,
    pub(super) backup: Option<&'a CopyStore>,
    pub(super) screen: Screen,
}

impl Plan {
    pub(super) fn describe(&self) -> String {
        let mut lines = Vec::new();
        for (lost, new) in &self.replaced {
            lines.push(format!(
                "replace {} by {}{}",
                lost.named,
                new.describe(),
                if lost.state.is_empty() { ", without state" } else { "" }
            ));
            lines.extend(lost.state.iter().map(|found| &found.copy.head).map(|head| {
                format!(
                    "        state of {} {} from {}, {}",
                    head.component,
                    head.version,
                    when(head.unix_ms / 1_000, unix_seconds()),
                    bytes(head.bytes)
                )
            }));
        }
        lines.extend(self.admitted.iter().map(|new| format!("admit   {}", new.describe())));
        lines.extend(self.retired.iter().map(|lost| format!("retire  {}", lost.named)));
        lines.extend(self.kept.iter().map(|lost| {
            format!("keep    {} without a seat on juries, until it is replaced or retired", lost.named)
        }));
        lines.into_iter().map(|line| line + "\n").collect()
    }

    pub(super) fn to_json(&self) -> Value {
        let names = |all: &[Lost]| all.iter().map(|lost| lost.named.clone()).collect::<Vec<_>>();
        let pair = |(lost, new): &(Lost, Newcomer)| {
            let state: Vec<_> = lost.state.iter().map(|found| &found.copy.head).collect();
            json!({ "old": lost.named, "new": new.named, "state": state })
        };
        let replaced: Vec<_> = self.replaced.iter().map(pair).collect();
        let admitted: Vec<_> = self.admitted.iter().map(|new| &new.named).collect();
        json!({ "replaced": replaced, "admitted": admitted, "retired": names(&self.retired), "kept": names(&self.kept) })
    }

    /// Checks that all state can be decrypted, and has a place to go.
    pub(super) fn check(&self, recovery: &RecoveryKey<'_>) -> Result<(), Problem> {
        self.transfers().try_for_each(|(new, found)| {
            new.check_takes(&found.copy.head.component)
                .and_then(|()| recovery.secret(&found.copy.head))
                .map(drop)
        })
    }

    /// Refuses if a machine had state of which there is no copy.
    pub(super) fn check_complete(&self, backup: &Contents) -> Result<(), Problem> {
        for (lost, _) in &self.replaced {
            let mut uncopied = backup.uncopied.iter().filter(|(node, _)| *node == lost.named.node);
            if let Some((_, component)) = uncopied
                .find(|(_, component)| lost.state.iter().all(|found| found.copy.head.component != *component))
            {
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

    fn transfers(&self) -> impl Iterator<Item = (&Newcomer, &FoundCopy)> {
        self.replaced.iter().flat_map(|(lost, new)| lost.state.iter().map(move |found| (new, found)))
    }

    pub(super) fn carry_out(&self, editor: &mut Editor, means: &Means<'_>) -> Result<(), CliError> {
        self.check(means.recovery)?;
        let successors = || self.replaced.iter().map(|(_, new)| new);
        successors()
            .chain(&self.admitted)
            .flat_map(|new| &new.applicant)
            .try_for_each(|applicant| editor.use_token(applicant))?;
        for (lost, new) in self.replaced.iter().filter(|(lost, _)| !lost.state.is_empty()) {
            editor.admitted.record_replacement(lost.named.node, new.named.node);
        }
        let admitted = || self.admitted.iter().map(|new| new.enrolment.clone());
        let unseated = |lost: &Lost| Enrolment { elector: false, ..lost.enrolment.clone() };
        let leaving = || self.replaced.iter().map(|(lost, _)| lost).chain(&self.retired);
        if self.transfers().next().is_some() {
            let restoring = successors()
                .map(|new| Enrolment { ring: RESTORING_RING.to_owned(), ..new.enrolment.clone() });
            editor.change(
                &restoring
                    .chain(admitted())
                    .chain(self.replaced.iter().map(|(lost, _)| unseated(lost)))
                    .collect::<Vec<_>>(),
                &BTreeSet::new(),
                means.keys,
            )?;
        }
        for (new, found) in self.transfers() {
            send_state(editor, &new.named, found, means)?;
        }
        let heirs = self.replaced.iter().map(|(lost, new)| Enrolment {
            node: new.named.node,
            elector: new.enrolment.elector,
            description: Description { name: new.named.name.clone(), ..lost.enrolment.description.clone() },
            ..lost.enrolment.clone()
        });
        let kept = self.kept.iter().map(unseated);
        let leaving = leaving().map(|lost| lost.named.node);
        editor.change(
            &heirs.chain(admitted()).chain(kept).collect::<Vec<_>>(),
            &leaving.collect(),
            means.keys,
        )
    }
}

fn send_state(
    editor: &Editor,
    machine: &Named,
    found: &FoundCopy,
    means: &Means<'_>,
) -> Result<(), CliError> {
    let component = &found.copy.head.component;
    let node = machine.node;
    let what = format!("cannot bring the state of {component} to {machine}");
    let failed = |error: io::Error| {
        let first = if error.kind() == io::ErrorKind::NotFound {
            format!("run `swell join --component {component}` there")
        } else {
            "remove the cause".to_owned()
        };
        CliError {
            todo: format!("{first}, then this command again; until then that machine starts nothing"),
            ..CliError::of_call(&what, &error)
        }
    };
    let label = format!("bringing {} of {component} to {machine}", bytes(found.copy.head.bytes));
    let shown = spinner(&label, means.screen);
    if shown.is_none() && !means.screen.json {
        print_note(&label);
    }
    if let Some(store) = means.backup.filter(|_| found.holders.is_empty()) {
        challenge_of(editor, node).and_then(|_| upload(editor, node, &found.copy, store)).map_err(failed)?;
    }
    let order = means.recovery.order(found, &node)?;
    let permit = Permit { node, challenge: challenge_of(editor, node).map_err(failed)?, order };
    let permit = Signed::new(
        &permit,
        &choose_signers(editor.bundle.newest_policy(), RoleName::Enrol, means.keys, &what)?,
    )?;
    editor.daemon.call::<u64>(node, Call::Permitted { permit }).map(drop).map_err(failed)
}

/// Waits until the machine answers.
fn challenge_of(editor: &Editor, node: NodeId) -> io::Result<Digest> {
    let began = Instant::now();
    loop {
        match editor.daemon.call(node, Call::Challenge) {
            Err(_) if began.elapsed() < LINK_TIMEOUT => std::thread::sleep(Duration::from_millis(200)),
            answer => return answer,
        }
    }
}

fn upload(editor: &Editor, node: NodeId, copy: &StateCopy, store: &CopyStore) -> io::Result<()> {
    let names = store.names(&copy.head)?;
    let store = store.clone();
    let head = copy.head.clone();
    let read: ReadObject = Arc::new(move |name| store.get(&head, name));
    editor.daemon.run(async |client| push(client, node, copy, &names, &read, async |_| {}).await)
}
