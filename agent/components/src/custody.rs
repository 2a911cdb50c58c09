//! Keeps this machine's record of a dataset in step with its directories and with the fleet.
//!
//! `groundswell_protocol::state::ownership` makes every decision. This gathers what that needs, and records the outcome.
//! It needs no task, since data may arrive before its component does.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::hearing::Answers;
use groundswell_protocol::state::ownership::{Consent, Files, Obstacle, Origin, Situation, Verdict};
use groundswell_protocol::state::{Claim, DatasetId, Position};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::contents::name_some;
use groundswell_state::dataset::{DatasetRecord, Directories};
use groundswell_state::snapshots::{Reason, Snapshot, Snapshots};
use groundswell_storage::blocking;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a machine waits for answers that no rule requires, but that may show data which it does not know of.
const BRIEFLY: Duration = Duration::from_secs(3);
/// How long a machine that has just joined may need for its links.
const LINKING_MAX: Duration = Duration::from_secs(15);
/// How long one attempt to start waits for the witnesses. The status then says why it stays down, until the next one.
const ATTEMPT_MAX: Duration = Duration::from_secs(20);
/// Later attempts follow each other closely, and an operator's command waits for the one under way.
const RETRY_MAX: Duration = Duration::from_secs(4);
/// How often a wait looks at what may end it without an answer, such as a retirement.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A snapshot in the background changes its component's record too.
static WRITING: Mutex<()> = Mutex::new(());

/// The other machines, as far as datasets go. The daemon implements it.
pub trait Fleet: Send + Sync {
    /// Says what this machine knows now. It asks nobody.
    fn view<'a>(&'a self, component: &'a ComponentName) -> BoxFuture<'a, io::Result<FleetView>>;

    /// Tells the witnesses this machine's claims of a component, and learns theirs. It goes on asking those that do not
    /// answer until the receiver is dropped. With `with_holders` it also looks for copies of this machine's data.
    fn ask(self: Arc<Self>, component: &ComponentName, with_holders: bool) -> mpsc::UnboundedReceiver<Heard>;

    /// Whether the data that this machine has written in the environment `from` is that of its present one.
    fn carries_over<'a>(
        &'a self,
        component: &'a ComponentName,
        from: &'a str,
    ) -> BoxFuture<'a, io::Result<bool>>;

    /// Signs a claim of this machine, and sends it to the witnesses in the background.
    fn announce(&self, claim: Claim) -> BoxFuture<'_, ()>;

    /// Returns a number that changes when another machine's claim or a member list arrives.
    fn revision(&self) -> u64;
}

pub enum Heard {
    Witness(NodeId),
    /// The members that would keep this machine's copies have been asked.
    Holders {
        have_copy: bool,
    },
}

/// What a machine knows of one component's datasets, and of where it is to run.
pub struct FleetView {
    pub me: NodeId,
    pub environment: String,
    /// These two are as in [`Situation`].
    pub placed: Option<Vec<NodeId>>,
    pub is_single: bool,
    pub census: Option<Arc<Census>>,
    pub is_retired: bool,
    /// Those of its environment, whose answers count.
    pub witnesses: Vec<NodeId>,
    /// Any other machine is asked, even if only a witness of another environment.
    pub has_partners: bool,
    pub known: Vec<Claim>,
    /// A new random number.
    pub random: u64,
}

impl FleetView {
    /// Returns a machine's name, or else the beginning of its id.
    pub(crate) fn name_of(&self, node: &NodeId) -> String {
        let name = || {
            let census = self.census.as_ref()?;
            census.enrolment(census.member(node)?)?.description.name
        };
        name().unwrap_or_else(|| node.short())
    }
}

/// Why data may not be used.
pub(crate) enum Refusal {
    /// An operator must decide, or more witnesses must answer. The text names the commands.
    Held(String),
    Failed(io::Error),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

/// What is known already of a service that is to use its data.
#[derive(Clone, Copy, Default)]
pub(crate) struct Circumstances {
    /// It uses the data already, or the witnesses have been asked since it last stopped.
    pub(crate) is_running: bool,
    /// An operator wants it to run although the machine was retired.
    pub(crate) ignores_retirement: bool,
    /// An operator has said that it is to start on its data as it is, whoever answers.
    pub(crate) is_accepted: bool,
    /// It has a failover's lease, which rules a successor out.
    pub(crate) has_lease: bool,
    /// The status says already why it stays down.
    pub(crate) is_held: bool,
}

impl Circumstances {
    /// Whether a service on recorded data may start without the witnesses. With a lease it still gives them a while,
    /// since they may know that its disk is an old image.
    fn need_no_witness(self, inquiry: &Inquiry) -> bool {
        self.is_accepted || (self.has_lease && self.is_time_up(inquiry))
    }

    fn is_time_up(self, inquiry: &Inquiry) -> bool {
        inquiry.began.elapsed() >= if self.is_held { RETRY_MAX } else { ATTEMPT_MAX }
    }
}

/// The word that a service may start.
pub(crate) struct Permission {
    claim: Claim,
    circumstances: Circumstances,
    /// The owner before, if the claim takes the dataset over.
    former_owner: Option<NodeId>,
    /// The record says that this machine owns the data already, in its present environment.
    pub(crate) is_recorded: bool,
}

/// One component's dataset on this machine.
#[derive(Clone)]
pub struct Custody {
    pub component: ComponentName,
    pub data: PathBuf,
    pub directories: Directories,
    pub snapshots: Snapshots,
    pub fleet: Arc<dyn Fleet>,
    /// A version of the component is installed or on its way in, so placement says whether it is bound.
    pub has_version: bool,
}

/// All that one decision is made from.
struct Evidence {
    view: FleetView,
    record: DatasetRecord,
    files: Files,
    had_data: bool,
    is_carried_over: bool,
}

impl Evidence {
    /// Returns the environment in which the data was written, unless that is this machine's.
    fn other_environment(&self) -> Option<&str> {
        let written_in = &self.record.holding.claim.as_ref().filter(|claim| !claim.is_purged)?.environment;
        let own = &self.view.environment;
        (!own.is_empty() && !written_in.is_empty() && written_in != own).then_some(written_in.as_str())
    }
}

/// The answers since a machine began to ask.
struct Inquiry {
    heard: Option<mpsc::UnboundedReceiver<Heard>>,
    began: Instant,
    answered: Vec<NodeId>,
    has_copy: Option<bool>,
}

impl Inquiry {
    fn new(heard: Option<mpsc::UnboundedReceiver<Heard>>) -> Self {
        Self { heard, began: Instant::now(), answered: Vec::new(), has_copy: None }
    }

    /// Waits for the next answer. Returns false if none has come by `deadline`, or no more will.
    async fn next(&mut self, deadline: Instant) -> bool {
        let Some(heard) = &mut self.heard else { return false };
        match timeout_at(deadline, heard.recv()).await {
            Ok(Some(Heard::Witness(node))) => self.answered.push(node),
            Ok(Some(Heard::Holders { have_copy })) => self.has_copy = Some(have_copy),
            Ok(None) | Err(_) => return false,
        }
        true
    }

    /// Waits for the next answer, or until it is time for another look.
    async fn pause(&mut self) {
        let deadline = Instant::now() + LOOK_EVERY;
        if !self.next(deadline).await {
            sleep_until(deadline).await;
        }
    }

    fn answers<'a>(&'a self, view: &'a FleetView) -> Answers<'a> {
        Answers { me: view.me, witnesses: &view.witnesses, answered: &self.answered }
    }

    /// Whether a machine that is its own only witness should wait a little for those of other environments. They may be
    /// off, but if they are on, they know whether it was replaced.
    fn awaits_outsider(&self, view: &FleetView) -> bool {
        let is_only_witness = view.witnesses == [view.me];
        let may_come = view.has_partners && self.answered.is_empty() && self.began.elapsed() < LINKING_MAX;
        view.placed.is_some() && is_only_witness && may_come
    }
}

impl Custody {
    /// Decides whether the service may use the data. It asks the witnesses if need be, and records nothing.
    pub(crate) async fn permit(&self, circumstances: Circumstances) -> Result<Permission, Refusal> {
        let mut inquiry = Inquiry::new(None);
        if !self.read().await?.is_in_force() {
            inquiry = self.ask_briefly().await;
        }
        loop {
            let mut evidence = self.gather(inquiry.has_copy == Some(true)).await?;
            evidence.view.is_retired &= !circumstances.ignores_retirement;
            if evidence.record.is_in_force() && circumstances.need_no_witness(&inquiry) {
                evidence.view.witnesses.clear();
            }
            let (verdict, last_owner) =
                self.judge(&evidence, &inquiry, circumstances.is_running, |situation| {
                    (situation.decide(), situation.last_owner())
                });
            match verdict {
                Verdict::Hold(obstacle) => {
                    return Err(Refusal::Held(self.describe(obstacle, &evidence.view)));
                }
                Verdict::Wait if circumstances.is_time_up(&inquiry) => {
                    return Err(self.unheard(&inquiry, &evidence.view));
                }
                Verdict::Wait => {}
                Verdict::Start(_) if !circumstances.is_running && inquiry.awaits_outsider(&evidence.view) => {
                }
                Verdict::Start(claim) => {
                    let Evidence { view, record, .. } = &evidence;
                    let is_same_line = |own: &Claim| {
                        own.owner == view.me
                            && own.dataset == claim.dataset
                            && own.environment == claim.environment
                    };
                    let holding = &record.holding;
                    return Ok(Permission {
                        former_owner: (last_owner != view.me && view.placed.is_some()).then_some(last_owner),
                        is_recorded: holding.consent.is_none()
                            && record.is_in_force()
                            && holding.claim.as_ref().is_some_and(is_same_line),
                        claim,
                        circumstances,
                    });
                }
            }
            if inquiry.heard.is_none() {
                inquiry = Inquiry::new(Some(Arc::clone(&self.fleet).ask(&self.component, false)));
            }
            inquiry.pause().await;
        }
    }

    /// Records a permission, whose directories must exist by now. A machine that takes a dataset over waits until the
    /// witnesses know that, and gives way if another has taken it at the same time.
    pub(crate) async fn begin_writing(&self, permission: Permission) -> Result<(), Refusal> {
        if let Err(error) = self.record_claim(permission.claim, false).await {
            // A full disk must not keep a service from data that is its own already.
            if !permission.is_recorded {
                return Err(error.into());
            }
            tracing::warn!(component = %self.component, "The start was not recorded with its data: {error}.");
        }
        let Some(former_owner) = permission.former_owner else { return Ok(()) };
        let mut inquiry = Inquiry::new(Some(Arc::clone(&self.fleet).ask(&self.component, false)));
        loop {
            let view = self.fleet.view(&self.component).await?;
            if inquiry.answers(&view).are_enough(former_owner)
                || permission.circumstances.need_no_witness(&inquiry)
            {
                break;
            }
            if permission.circumstances.is_time_up(&inquiry) {
                return Err(self.unheard(&inquiry, &view));
            }
            inquiry.pause().await;
        }
        self.permit(Circumstances { is_running: true, ..permission.circumstances }).await.map(drop)
    }

    /// Returns the claim for a new snapshot, if this machine owns the data. Fails if the directories are not the data.
    pub(crate) async fn claim_for_snapshot(&self, is_stopped: bool) -> Result<Option<Claim>, Refusal> {
        let Evidence { view, record, files, .. } = self.gather(false).await?;
        if !record.is_in_force() {
            return Ok(None);
        }
        if files != Files::Recorded {
            let obstacle = if files == Files::Empty { Obstacle::Missing } else { Obstacle::Unknown };
            return Err(Refusal::Held(self.describe(obstacle, &view)));
        }
        let own = record.holding.claim.filter(|claim| claim.owner == view.me);
        let Some(claim) = own.filter(|_| record.holding.consent.is_none()) else { return Ok(None) };
        // Nothing was written since the last one. A later position would look like news to the target of a move.
        if is_stopped && record.is_saved_whole {
            return Ok(Some(claim));
        }
        // On a full disk the snapshot shares the position of the one before.
        let is_recorded = self.record_claim(claim.advanced(), is_stopped).await.is_ok();
        Ok(Some(if is_recorded { claim.advanced() } else { claim }))
    }

    /// Begins the next generation after a rollback has restored the snapshot at this position.
    pub(crate) async fn note_rollback(&self, from: Option<Position>) -> io::Result<()> {
        let Evidence { view, record, files, .. } = self.gather(false).await?;
        match record.holding.claim {
            Some(claim)
                if claim.owner == view.me && files == Files::Recorded && record.holding.consent.is_none() =>
            {
                self.record_claim(claim.restored(from), false).await
            }
            _ => Ok(()),
        }
    }

    /// Records that an operator has had this snapshot restored. It counts once the service starts.
    pub async fn note_restore(&self, snapshot: &Snapshot) -> io::Result<()> {
        let origin = match (snapshot.copy_of, snapshot.dataset.zip(snapshot.position)) {
            (Some(owner), stamp) => Origin::Copy { owner, stamp },
            (None, Some(stamp)) => Origin::Snapshot { stamp },
            (None, None) => Origin::Here,
        };
        let inquiry = self.ask_for_consent().await?;
        let evidence = self.gather(false).await?;
        let consent = self.judge(&evidence, &inquiry, false, |situation| situation.consent_to(origin));
        self.update(evidence.view.random, move |record| record.holding.consent = Some(consent)).await
    }

    /// Makes a standby's restored copy the dataset's next generation. Its election takes the place of a consent.
    pub async fn take_over(&self, snapshot: &Snapshot) -> io::Result<()> {
        let Some((dataset, position)) = snapshot.dataset.zip(snapshot.position) else {
            return Err(io::Error::other("its copy has no place in the history of the data"));
        };
        let consent = Consent {
            dataset,
            began_from: Some(position),
            restored_from: Some(position),
            replaces: position,
        };
        let mut evidence = self.gather(false).await?;
        evidence.view.placed = Some(vec![evidence.view.me]);
        let claim =
            self.judge(&evidence, &Inquiry::new(None), false, |situation| situation.claim_under(consent));
        self.record_claim(claim, false).await
    }

    /// Makes whatever is in the directories the dataset's next generation, because an operator has said so. Returns
    /// whether it has: a retired machine can take nothing over.
    pub async fn accept(&self) -> io::Result<bool> {
        let inquiry = self.ask_for_consent().await?;
        let evidence = self.gather(false).await?;
        if evidence.view.is_retired {
            return Ok(false);
        }
        let (elsewhere, claim) = self.judge(&evidence, &inquiry, false, |situation| {
            (situation.placed_elsewhere(), situation.claim_under(situation.consent_to(Origin::Here)))
        });
        if let Some(node) = elsewhere {
            let why = format!(
                "{} is bound to {}, which has its data; use `swell component move` to bring it here",
                self.component,
                evidence.view.name_of(&node)
            );
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        let snapshots = self.snapshots.clone();
        blocking(move || snapshots.abandon_restore().map_err(io::Error::other)).await?;
        self.record_claim(claim, false).await.map(|()| true)
    }

    /// Tells the fleet that an operator has had the data deleted, so that the next deployment may start empty.
    pub(crate) async fn note_purge(&self) -> io::Result<()> {
        let Evidence { view, record, .. } = self.gather(false).await?;
        let known = view.known.iter().filter(|claim| claim.owner == view.me);
        let own = record
            .holding
            .claim
            .iter()
            .chain(known)
            .filter(|claim| claim.owner == view.me && !claim.is_purged);
        let purged =
            own.max_by_key(|claim| claim.position).map(|claim| Claim { is_purged: true, ..claim.advanced() });
        if let Some(claim) = purged {
            return self.record_claim(claim, false).await;
        }
        if record.is_in_force() {
            self.update(view.random, |record| record.holding = Default::default()).await?;
        }
        Ok(())
    }

    /// Returns the claim of the machine that has taken this one's dataset over, until [`Self::note_settled`].
    pub(crate) async fn find_successor(&self) -> io::Result<Option<(DatasetRecord, Claim)>> {
        let record = self.read().await?;
        let is_open = record.is_in_force() && !record.is_settled && record.holding.consent.is_none();
        let Some(own) = record.holding.claim.clone().filter(|_| is_open) else { return Ok(None) };
        let view = self.fleet.view(&self.component).await?;
        let successor = view.known.iter().find(|claim| claim.supersedes(&own) && claim.owner != own.owner);
        if successor.is_none()
            && own.owner == view.me
            && view.placed.is_some_and(|all| !all.contains(&view.me))
        {
            // Placement has moved on, so the witnesses will soon answer with a successor.
            self.fleet.announce(own).await;
        }
        Ok(successor.map(|successor| (record, successor.clone())))
    }

    /// Says so if this machine has data that belongs to its former environment, and that no machine there has taken over.
    pub(crate) async fn describe_stranded(&self) -> io::Result<Option<String>> {
        if self.read().await?.is_settled {
            return Ok(None);
        }
        self.describe_foreign().await
    }

    /// Says so if this machine has data of its former environment, even if that is only an outdated copy.
    pub(crate) async fn describe_foreign(&self) -> io::Result<Option<String>> {
        let record = self.read().await?;
        if !record.is_in_force() || record.holding.consent.is_some() {
            return Ok(None);
        }
        let evidence = self.gather(false).await?;
        let is_foreign = evidence.other_environment().is_some()
            && !evidence.is_carried_over
            && evidence.files != Files::Empty;
        Ok(is_foreign.then(|| self.describe(Obstacle::OtherEnvironment, &evidence.view)))
    }

    pub(crate) async fn note_settled(&self) -> io::Result<()> {
        let Self { data, component, .. } = self.clone();
        blocking(move || {
            let _turn = WRITING.lock();
            let mut record = DatasetRecord::read(&data, &component)?;
            record.is_settled = true;
            record.write(&data, &component)
        })
        .await
    }

    pub async fn read(&self) -> io::Result<DatasetRecord> {
        let Self { data, component, .. } = self.clone();
        blocking(move || DatasetRecord::read(&data, &component)).await
    }

    async fn record_claim(&self, claim: Claim, is_saved_whole: bool) -> io::Result<()> {
        let recorded = claim.clone();
        let change = move |record: &mut DatasetRecord| {
            record.holding.claim = Some(recorded);
            record.holding.consent = None;
            record.is_saved_whole = is_saved_whole;
            record.is_settled = false;
        };
        self.update(self.fleet.view(&self.component).await?.random, change).await?;
        self.fleet.announce(claim).await;
        Ok(())
    }

    /// Changes the record, and makes it one of the directories as they are now.
    async fn update(
        &self,
        random: u64,
        change: impl FnOnce(&mut DatasetRecord) + Send + 'static,
    ) -> io::Result<()> {
        let Self { data, component, directories, .. } = self.clone();
        blocking(move || {
            let _turn = WRITING.lock();
            let mut record = DatasetRecord::read(&data, &component)?;
            change(&mut record);
            record.mark(&directories, random)?;
            record.write(&data, &component)
        })
        .await
    }

    /// Waits until all have answered, or for a moment.
    async fn ask_briefly(&self) -> Inquiry {
        let mut inquiry = Inquiry::new(Some(Arc::clone(&self.fleet).ask(&self.component, true)));
        let deadline = inquiry.began + BRIEFLY;
        while inquiry.next(deadline).await {}
        inquiry
    }

    /// A claim that arrives after an operator's consent would end it, so this also waits for witnesses that are slow. One
    /// may be the lost machine. If none answers, the whole fleet is being restored.
    async fn ask_for_consent(&self) -> io::Result<Inquiry> {
        let mut inquiry = self.ask_briefly().await;
        let view = self.fleet.view(&self.component).await?;
        let deadline = inquiry.began + LINKING_MAX;
        while !inquiry.answered.is_empty() && inquiry.answers(&view).silent().count() > 1 {
            if !inquiry.next(deadline).await {
                break;
            }
        }
        Ok(inquiry)
    }

    async fn gather(&self, has_copy: bool) -> io::Result<Evidence> {
        let mut view = self.fleet.view(&self.component).await?;
        let was_bound =
            view.known.iter().any(|claim| claim.is_bound && claim.environment == view.environment);
        if view.placed.is_none() && !self.has_version && was_bound {
            view.placed = Some(Vec::new());
        }
        let Self { data, component, directories, snapshots, .. } = self.clone();
        let mut evidence = blocking(move || {
            let record = DatasetRecord::read(&data, &component)?;
            let files = record.inspect(&directories);
            let had_files = || {
                let is_own =
                    |snapshot: &Snapshot| !matches!(snapshot.reason, Reason::Fetched | Reason::BeforeRestore);
                let newest = snapshots.list().unwrap_or_default().into_iter().rfind(is_own);
                newest.is_some_and(|snapshot| snapshot.files > 0)
            };
            let had_data = !record.is_in_force() && (has_copy || had_files());
            Ok(Evidence { view, record, files, had_data, is_carried_over: false })
        })
        .await?;
        if let Some(from) = evidence.other_environment() {
            evidence.is_carried_over = self.fleet.carries_over(&self.component, from).await?;
        }
        Ok(evidence)
    }

    fn judge<T>(
        &self,
        evidence: &Evidence,
        inquiry: &Inquiry,
        is_running: bool,
        rule: impl FnOnce(&Situation<'_>) -> T,
    ) -> T {
        let Evidence { view, record, files, had_data, is_carried_over } = evidence;
        rule(&Situation {
            component: &self.component,
            environment: &view.environment,
            is_carried_over: *is_carried_over,
            placed: view.placed.as_deref(),
            is_single: view.is_single,
            is_member: &|node| view.census.as_ref().is_some_and(|census| census.member(node).is_some()),
            is_retired: view.is_retired,
            known: &view.known,
            answers: inquiry.answers(view),
            holding: &record.holding,
            files: *files,
            had_data: *had_data,
            is_running,
            unused_id: DatasetId::from_random(view.random),
        })
    }

    fn unheard(&self, inquiry: &Inquiry, view: &FleetView) -> Refusal {
        let silent: Vec<String> =
            inquiry.answers(view).silent().map(|witness| view.name_of(witness)).collect();
        Refusal::Held(format!(
            "it cannot learn whether another machine has taken its data over, since there is no answer from {}: it starts \
             by itself once they answer; if you know that none has, start it with `swell component start {} --as-is \
             --machine {}`",
            name_some(&silent),
            self.component,
            view.name_of(&view.me)
        ))
    }

    fn describe(&self, obstacle: Obstacle, view: &FleetView) -> String {
        let component = &self.component;
        let machine = view.name_of(&view.me);
        let restore = format!("`swell snapshot restore {component} --at now --machine {machine}`");
        let fresh = format!("`swell component start {component} --as-is --machine {machine}`");
        let cause = match obstacle {
            Obstacle::Missing => "its data is missing: mount its disk".to_owned(),
            Obstacle::Unknown => {
                return format!(
                    "its directory is not the one that it had: mount the right disk, or restore with {restore}; if this \
                     is a complete copy, start on it with {fresh}"
                );
            }
            Obstacle::Outdated => "its data is an old copy: put the current data back".to_owned(),
            Obstacle::Superseded { by: other } | Obstacle::Elsewhere { on: other } => {
                let is_member = view.census.as_ref().is_some_and(|census| census.member(&other).is_some());
                let other = view.name_of(&other);
                if !is_member {
                    return format!(
                        "its current data was on {other}, which has left the fleet: restore with {restore}, or start \
                         fresh on what is here with {fresh}"
                    );
                }
                if view.placed.is_none() {
                    return format!("{other} has taken its data over: start on what is here with {fresh}");
                }
                format!(
                    "{other} has its current data: run it there with `swell component move {component} --to {other}`"
                )
            }
            Obstacle::OtherEnvironment => {
                return format!(
                    "its data is from another environment: put this machine back there; or empty its directory if you \
                     do not want that data, and start on what is there with {fresh}"
                );
            }
            Obstacle::Retired => {
                return format!(
                    "this machine was retired, and the fleet may run it elsewhere; its data stays, and `swell component \
                     start {component} --as-is` starts it here anyway"
                );
            }
        };
        format!("{cause}, restore with {restore}, or start fresh on what is there with {fresh}")
    }
}

/// The fleet of a machine that is in none.
#[cfg(test)]
pub(crate) struct Alone;

#[cfg(test)]
impl Fleet for Alone {
    fn view<'a>(&'a self, _: &'a ComponentName) -> BoxFuture<'a, io::Result<FleetView>> {
        Box::pin(std::future::ready(Ok(FleetView {
            me: groundswell_protocol::identity::PublicKey([1; 32]),
            environment: String::new(),
            placed: None,
            is_single: false,
            census: None,
            is_retired: false,
            witnesses: Vec::new(),
            has_partners: false,
            known: Vec::new(),
            random: u64::MAX,
        })))
    }

    fn ask(self: Arc<Self>, _: &ComponentName, _: bool) -> mpsc::UnboundedReceiver<Heard> {
        mpsc::unbounded_channel().1
    }

    fn carries_over<'a>(&'a self, _: &'a ComponentName, _: &'a str) -> BoxFuture<'a, io::Result<bool>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn announce(&self, _: Claim) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn revision(&self) -> u64 {
        0
    }
}
