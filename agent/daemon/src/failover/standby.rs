//! A standby's work: it keeps the newest copy as a snapshot, and restores that once it has been elected.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::{Caller as _, request};
use groundswell_components::admission::could_start;
use groundswell_explain::replicas::describe_obstacle_on;
use groundswell_protocol::failover::{CopyId, Participant};
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_state::snapshots::{Snapshot, Snapshots};
use groundswell_storage::blocking;
use tokio::time::{Instant, sleep};

use super::book::{Duty, Role, id_of};
use super::findings::describe_takeover;
use super::plan::Service;
use super::{Failovers, TICK};
use crate::copies::open_copy;
use crate::duties::now;
use crate::mailbox::Request;

/// A copy shares most of its content with earlier ones, and would inherit what the disk has damaged there.
const VERIFY_EVERY: Duration = Duration::from_secs(3_600);
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// This asks the container engine, so it is done less often while nothing is lacking.
const INSPECT_EVERY: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(3);

pub(super) struct Standby {
    failovers: Arc<Failovers>,
    group: GroupId,
    /// The snapshots that are, or once were, of the done release.
    current: BTreeMap<ComponentName, u64>,
    verified: Option<CopyId>,
    verify_at: Instant,
    check_at: Instant,
    inspect_at: Instant,
    /// What this machine lacks to start the service.
    lack: Option<String>,
    may_have_copy: bool,
}

impl Standby {
    pub(super) fn new(failovers: Arc<Failovers>, group: GroupId) -> Self {
        Self {
            failovers,
            group,
            current: BTreeMap::new(),
            verified: None,
            verify_at: Instant::now() + VERIFY_EVERY,
            check_at: Instant::now(),
            inspect_at: Instant::now(),
            lack: None,
            may_have_copy: true,
        }
    }

    pub(super) async fn work(&mut self, role: &Role) -> io::Result<()> {
        self.check_fitness_if_due(role).await?;
        let is_standing_by = matches!(role.duty, Duty::Fetch(_) | Duty::Prepare);
        self.may_have_copy |= is_standing_by;
        let outcome = match role.duty {
            Duty::Fetch(offered) => self.fetch(role, offered).await,
            Duty::Prepare => self.verify(&role.service).await,
            Duty::Restore => self.take_over(role).await,
            Duty::Own | Duty::None if self.may_have_copy => self.discard(role).await,
            Duty::Own | Duty::None => return Ok(()),
        };

        let found = if is_standing_by { self.usable_copy(&role.service).await } else { Ok(None) };
        let held = found.as_ref().ok().copied().flatten();
        let is_verified = held == self.verified;
        let has_failed = outcome.is_err();
        let problem = outcome.and(found).err().map(|error| error.to_string());
        let group = self.group;
        let noted = self.failovers.with_book(move |book| {
            book.note(group, |facts| {
                facts.held = held;
                facts.is_verified = is_verified;
                facts.standby_problem = problem;
            });
        });
        noted.await?;
        if has_failed {
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Lets the owner prefer other machines if this one could not run the service.
    async fn check_fitness_if_due(&mut self, role: &Role) -> io::Result<()> {
        let service = &role.service;
        if !service.is_for_this_machine || Instant::now() < self.check_at {
            return Ok(());
        }
        self.check_at = Instant::now() + CHECK_EVERY;
        let Ok(Some(offer)) = self.failovers.mailbox.ask(Request::Offer).await else { return Ok(()) };
        // A machine that was passed over for a lack must find out when that is mended.
        let is_due = matches!(role.duty, Duty::Fetch(_)) && Instant::now() >= self.inspect_at;
        if is_due || self.lack.is_some() {
            self.inspect_at = Instant::now() + INSPECT_EVERY;
            self.lack = self.find_lack(service).await?;
        }
        let has_obstacle =
            service.parts.iter().any(|part| offer.check(&part.component, &part.rules).is_err());
        let is_unfit = has_obstacle || self.lack.is_some();
        let group = self.group;
        self.failovers.with_book(move |book| book.note(group, |facts| facts.is_unfit = is_unfit)).await
    }

    async fn find_lack(&self, service: &Service) -> io::Result<Option<String>> {
        let config = self.failovers.mailbox.ask(Request::Config).await?;
        for part in &service.parts {
            let Some(settings) = config.component(&part.component) else { continue };
            if let Err(why) = could_start(&part.definition, &settings, &self.failovers.data).await {
                return Ok(Some(format!("for {}, {why}", part.component)));
            }
        }
        Ok(None)
    }

    /// Returns the snapshot of each component, or nothing if one is missing or does not fit the done release.
    async fn snapshots(&mut self, service: &Service) -> io::Result<Vec<Snapshot>> {
        let mut found = Vec::new();
        for part in service.parts_with_state() {
            let snapshots = Snapshots::new(&self.failovers.data, part.component.as_str());
            let Some(snapshot) = blocking(move || snapshots.standby_copy().map_err(io::Error::other)).await?
            else {
                return Ok(Vec::new());
            };
            // The owner may be lost just as a rollout completes.
            let is_from_before = self.current.get(&part.component) == Some(&snapshot.id);
            let fits = snapshot.version == part.version || (is_from_before && part.takes_earlier_data);
            if !fits {
                return Ok(Vec::new());
            }
            self.current.insert(part.component.clone(), snapshot.id);
            found.push(snapshot);
        }
        Ok(found)
    }

    /// Fails if this machine could not run the service.
    async fn usable_copy(&mut self, service: &Service) -> io::Result<Option<CopyId>> {
        let Some(mut offer) = self.failovers.mailbox.ask(Request::Offer).await? else { return Ok(None) };
        // That is planned, and the owner says so if no other standby is ready.
        if offer.is_drained {
            return Ok(None);
        }
        if let Some(lack) = &self.lack {
            return Err(io::Error::other(lack.clone()));
        }
        for part in &service.parts {
            if let Err(obstacle) = offer.check(&part.component, &part.rules) {
                let why = describe_obstacle_on("this machine", obstacle, &part.rules);
                return Err(io::Error::other(format!("for {}, {why}", part.component)));
            }
            if !offer.staged.contains(&part.component) {
                return Err(io::Error::other(format!("the files of {} have not arrived", part.component)));
            }
            offer.add(&part.component, &part.rules);
        }

        let snapshots = self.snapshots(service).await?;
        let needed: u64 = snapshots.iter().map(|snapshot| snapshot.bytes).sum();
        let unpacked = &self.failovers.copies.unpacked;
        let taken: u64 = service.parts_with_state().map(|part| unpacked.bytes_of(&part.component)).sum();
        let disk = rustix::fs::statvfs(&self.failovers.data)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < needed.saturating_sub(taken) {
            return Err(io::Error::other("its disk has no room to restore the copy"));
        }
        Ok(id_of(&snapshots))
    }

    async fn fetch(&mut self, role: &Role, offered: Option<CopyId>) -> io::Result<()> {
        if offered.is_none() || offered == id_of(&self.snapshots(&role.service).await?) {
            if Instant::now() >= self.verify_at {
                self.verified = None;
                self.verify(&role.service).await?;
            }
            return Ok(());
        }
        tokio::select! {
            fetched = self.fetch_newest(role) => fetched,
            // A call to a lost machine can hang for minutes, with the snapshots locked.
            lost = self.until_owner_is_lost(role) => lost,
        }
    }

    async fn fetch_newest(&self, role: &Role) -> io::Result<()> {
        let Failovers { peers, copies, .. } = &*self.failovers;
        let owner = role.record.owner.node;
        for sealed in peers.ask(owner, &request::StandbyCopies { group: self.group }).await? {
            let copy = open_copy(sealed.head)?;
            let is_part = role.service.parts_with_state().any(|part| part.component == copy.head.component);
            if is_part && copy.head.owner == owner {
                copies.fetch_as_standby(copy, &sealed.secret).await?;
            }
        }
        Ok(())
    }

    async fn until_owner_is_lost(&self, began: &Role) -> io::Result<()> {
        let group = self.group;
        loop {
            sleep(TICK).await;
            let Some(role) = self.failovers.with_book(move |book| book.role(group)).await? else {
                return Ok(());
            };
            if !matches!(role.duty, Duty::Fetch(_)) || role.record.owner != began.record.owner {
                return Ok(());
            }
        }
    }

    async fn verify(&mut self, service: &Service) -> io::Result<()> {
        let found = self.snapshots(service).await?;
        let id = id_of(&found);
        if id == self.verified {
            return Ok(());
        }
        self.verify_at = Instant::now() + VERIFY_EVERY;
        for (part, snapshot) in service.parts_with_state().zip(found) {
            let snapshots = Snapshots::new(&self.failovers.data, part.component.as_str());
            blocking(move || snapshots.verify_standby_copy(snapshot.id).map_err(io::Error::other)).await?;
        }
        self.verified = id;
        Ok(())
    }

    async fn take_over(&mut self, role: &Role) -> io::Result<()> {
        let found = self.snapshots(&role.service).await?;
        let Failovers { copies, mailbox, plan, .. } = &*self.failovers;
        if found.is_empty() && role.service.terms.is_some() {
            return Err(io::Error::other("it has no copy that the present release has written"));
        }
        for (part, snapshot) in role.service.parts_with_state().zip(found) {
            let custody = copies.restore_standby_copy(&part.component, snapshot.id).await?;
            custody.take_over(&snapshot).await?;
        }

        let group = self.group;
        let noted = self.failovers.with_book(move |book| {
            book.note(group, |facts| facts.took_over_at = Some(now()));
            book.drive(group, Participant::note_restored)
        });
        noted.await?;
        let Some(takeover) = role.record.takeover else { return Ok(()) };
        let what = describe_takeover(&takeover, &plan.borrow());
        mailbox.ask(|done| Request::Note(Some(role.record.component.clone()), what, done)).await
    }

    /// An owner keeps the copy until its first own snapshot, which then shares that content with the other standbys.
    async fn discard(&mut self, role: &Role) -> io::Result<()> {
        let mut components = Vec::from_iter(role.service.parts.iter().map(|part| part.component.clone()));
        components.push(role.record.component.clone());
        let keeps_last = role.duty == Duty::Own;
        let data = self.failovers.data.clone();
        let is_left = blocking(move || {
            let mut is_left = false;
            for component in components {
                let snapshots = Snapshots::new(&data, component.as_str());
                let all = snapshots.list().map_err(io::Error::other)?;
                if keeps_last && all.last().is_some_and(|last| last.is_standby_copy) {
                    is_left = true;
                } else if all.iter().any(|snapshot| snapshot.is_standby_copy) {
                    snapshots.remove_standby_copies(None).map_err(io::Error::other)?;
                }
            }
            Ok(is_left)
        });
        self.may_have_copy = is_left.await?;
        Ok(())
    }
}
