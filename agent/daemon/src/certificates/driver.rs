//! Takes the steps that the core's rule asks for, for one name.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::certificates::{Account, Cause, Failure, Fronts, Progress, Step};
use groundswell_protocol::time::{Span, Time};
use groundswell_units::clock::unix_seconds;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::authority::{Authority, Directory, Setback};
use super::name::{Name, State, Stored};
use super::probe::{Leads, probe};
use super::sharing::exchange_with_all;
use super::{Wanted, binding, keys, order};
use crate::duties::now;

const AT_ONCE: Span = Span(0);
const HOUR: Span = Span::seconds(3_600);
const DAY: Span = HOUR.times(24);
/// Timers stand still while a machine is suspended, and its clock may be set.
const REST_MAX: Span = Span::seconds(600);
/// The time that the other agents get to hand a new thumbprint to their fronts.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// The first checks may come before the fronts are up, so an obstacle is shown only once it has lasted this long.
const QUIET_TIME: Span = Span::seconds(5);
/// After this long, a silent address counts as a lost front, which must not keep the others from a certificate.
/// A renewal waits as long for a check that fails, so that a front whose check passes goes first.
const SILENCE_MAX: Span = Span::seconds(10);
/// Once the authority has confirmed a failed check, it is asked again only after this part of the certificate's
/// lifetime: every 2 days of 90. That keeps the back-off short for when the name is repaired, and Let's Encrypt
/// forgives one failure a day for ever.
const UNCHECKED_ORDERS_A_LIFETIME: u64 = 45;

pub(super) async fn run(name: Arc<Name>) {
    let mut changes = name.changes();
    loop {
        changes.mark_unchanged();
        if let Some(wanted) = name.wanted()
            && let Some(port) = wanted.http_port
        {
            Driver::new(Arc::clone(&name), wanted, port).run().await;
            continue;
        }

        if let Err(why) = name.save().await {
            tracing::warn!("For {}, {why}.", name.host);
        }
        if timeout(duration(DAY), changes.changed()).await.is_err() {
            name.change(forget_if_useless);
        }
    }
}

fn forget_if_useless(state: &mut State) {
    let is_valid =
        state.stored.longest_lasting().is_some_and(|certificate| certificate.not_after > unix_seconds());
    if state.wanted.is_none() && !is_valid {
        state.stored = Stored::default();
    }
}

/// Lasts as long as what is wanted stays the same.
struct Driver {
    name: Arc<Name>,
    wanted: Wanted,
    port: u16,
    progress: Progress,
    /// The authority's date, and when it was read.
    reading: Option<(u64, Time)>,
    next_reading: Time,
    checks: Checks,
    /// Why the last check has failed, if an order follows all the same.
    doubt: Option<String>,
    /// It is held from a check that has passed to the end of its order.
    permit: Option<OwnedSemaphorePermit>,
}

/// The checks that have failed in a row.
#[derive(Default)]
struct Checks {
    failing_since: Option<Time>,
    silent_since: Option<Time>,
    next: Time,
}

impl Driver {
    fn new(name: Arc<Name>, wanted: Wanted, port: u16) -> Self {
        Self {
            name,
            wanted,
            port,
            progress: Progress::default(),
            reading: None,
            next_reading: Time(0),
            checks: Checks::default(),
            doubt: None,
            permit: None,
        }
    }

    async fn run(mut self) {
        let mut changes = self.name.changes();
        while self.name.wanted().as_ref() == Some(&self.wanted) {
            match self.step().await {
                Ok(AT_ONCE) => {}
                Ok(pause) => {
                    let _ = timeout(duration(pause), changes.changed()).await;
                }
                Err(setback) => {
                    self.permit = None;
                    self.note_obstacle(setback);
                    sleep(duration(self.checks.next.since(now()))).await;
                }
            }
        }
    }

    /// Takes one step. Returns how long nothing is due unless the state changes, or a fault of this machine.
    async fn step(&mut self) -> Result<Span, Setback> {
        // A machine that cannot write would order again after each restart, so it leaves that to the others.
        self.name.save().await?;
        let step = self.decide();
        if matches!(step, Step::Rest(_) | Step::Check(_)) {
            self.permit = None;
        }
        match step {
            Step::Rest(until) => return Ok(self.rest(until).await),
            Step::Wait(span) => sleep(duration(span)).await,
            Step::Exchange => {
                let heard = exchange_with_all(&self.name, &self.wanted).await;
                self.progress.exchanged(heard);
            }
            Step::NewAccount => {
                self.set_account()?;
                exchange_with_all(&self.name, &self.wanted).await;
            }
            Step::Check(_) if now() < self.checks.next => return Ok(self.checks.next.since(now())),
            Step::Check(thumbprint) => match self.check(&thumbprint).await {
                Ok(true) => {
                    self.clear_obstacle();
                    self.progress.checked(thumbprint);
                }
                Ok(false) => self.checks.next = now() + Span::seconds(2),
                Err(setback) => self.note_obstacle(setback),
            },
            Step::Order(account) => {
                if let Err(setback) = self.order(&account).await {
                    self.note_failed_order(setback)?;
                    exchange_with_all(&self.name, &self.wanted).await;
                }
            }
        }
        Ok(AT_ONCE)
    }

    fn decide(&mut self) -> Step {
        let date = self.date();
        let own = self.name.machine.peers.own_node();
        self.name.change(|state| {
            // By an older list, a front that has just been added would look retired.
            let present = &state.wanted.as_ref().unwrap_or(&self.wanted).fronts;
            let fronts = Fronts { own, present, ever: &state.stored.fronts_ever };
            let record = state.stored.records.entry(self.wanted.directory.clone()).or_default();
            self.progress.step(record, fronts, now(), date)
        })
    }

    fn date(&self) -> u64 {
        self.reading.map_or_else(unix_seconds, |(date, read_at)| date + now().since(read_at).0 / 1000)
    }

    /// Reads the authority's directory, and notes its clock.
    async fn read_directory(&mut self) -> Result<Directory, Setback> {
        self.next_reading = now() + HOUR;
        let authority = Authority::new(&self.wanted, &self.name.machine.folder)?;
        let directory = authority.read_directory().await?;
        self.reading = Some((directory.date, now()));
        self.next_reading = now() + DAY;
        Ok(directory)
    }

    async fn rest(&mut self, until: u64) -> Span {
        self.clear_obstacle();
        // A clock that is behind would miss the renewal. A failure here matters to nobody while nothing is due.
        if now() >= self.next_reading {
            let _ = self.read_directory().await;
        }
        Span::seconds(until.saturating_sub(self.date())).min(REST_MAX)
    }

    fn set_account(&self) -> Result<(), Setback> {
        let fronts = &self.wanted.fronts;
        let fresh = keys::new_account()?;
        let account = self.name.machine.accounts.lock().entry(fronts.clone()).or_insert(fresh).clone();
        self.name.with_record(&self.wanted.directory, |record| record.set_account(account, fronts));
        Ok(())
    }

    /// Returns whether an order may follow, or `false` while some fronts may still be starting.
    async fn check(&mut self, thumbprint: &str) -> Result<bool, Setback> {
        let leads = probe(&self.name.host, thumbprint, self.port, self.wanted.fronts.len()).await;
        self.doubt = None;
        match leads {
            Leads::Here => {}
            Leads::Elsewhere(why) if self.may_renew_unchecked() => {
                if lasted(&mut self.checks.silent_since) < SILENCE_MAX {
                    return Ok(false);
                }
                self.doubt = Some(why);
            }
            Leads::Elsewhere(why) => return Err(Setback::new(Cause::LeadsElsewhere, why)),
            Leads::Partly(why) => {
                if lasted(&mut self.checks.silent_since) < SILENCE_MAX {
                    return Ok(false);
                }
                tracing::warn!("An order may fail: {why}.");
            }
        }

        // The waits come before the claim, whose time is limited.
        let turn = self.name.machine.pace.lock().take_turn(&self.wanted.directory, Instant::now());
        sleep_until(turn).await;
        let directory = self.read_directory().await?;
        self.check_binding(&directory)?;
        self.permit = Arc::clone(&self.name.machine.order_permits).acquire_owned().await.ok();
        Ok(true)
    }

    /// Finds a missing or unreadable binding without an order, after whose failure the repair would have to wait.
    fn check_binding(&self, directory: &Directory) -> Result<(), Setback> {
        // A renewal usually has an account that the authority knows.
        if self.name.with_record(&self.wanted.directory, |record| record.certificate().is_some()) {
            return Ok(());
        }
        match &self.wanted.binding {
            Some(configured) => binding::read_key(configured).map(drop),
            None if directory.requires_binding => Err(Setback::binding_required()),
            None => Ok(()),
        }
    }

    /// Whether a failed check may be overruled. The authority may well reach a name that this machine cannot, as behind
    /// NAT, and the name has worked before. A first order waits, since its failure would delay the real one.
    fn may_renew_unchecked(&self) -> bool {
        let held = self.name.read(State::held);
        let Some(certificate) = held.certificate else { return false };
        let failure = self.name.with_record(&self.wanted.directory, |record| record.failure().cloned());
        let Some(confirmed) = failure.filter(|failure| failure.cause == Cause::LeadsElsewhere) else {
            return true;
        };
        let lifetime = certificate.not_after.saturating_sub(certificate.not_before);
        self.date() >= confirmed.retry_at.saturating_add(lifetime / UNCHECKED_ORDERS_A_LIFETIME)
    }

    async fn order(&self, account: &Account) -> Result<(), Setback> {
        let host = &self.name.host;
        if let Some(doubt) = &self.doubt {
            tracing::warn!("The renewal is tried although this machine's check has failed: {doubt}.");
        }
        tracing::info!("Ordering a certificate for {host}.");
        sleep(SETTLE_TIME).await;
        let (certificate, placed) = order::place(&self.name, &self.wanted, &account.key).await?;
        let date = self.date();
        if certificate.not_after <= date {
            return Err(order::useless("the certificate has expired"));
        }

        // A machine that declines never gets the key, so its retirement must not cost an order.
        let mut fronts = self.name.read(State::participants);
        fronts.insert(self.name.machine.peers.own_node());
        self.name.with_record(&self.wanted.directory, |record| record.succeed(certificate, &fronts, date));
        self.name.change(|state| state.stored.unfinished = None);
        tracing::info!("Got a certificate for {host}.");
        // The next step reports a failure.
        let _ = self.name.save().await;
        exchange_with_all(&self.name, &self.wanted).await;
        if let Err(setback) = order::close(placed).await {
            tracing::warn!("The account keeps its authorization for {host}: {setback}.");
        }
        Ok(())
    }

    fn note_failed_order(&self, setback: Setback) -> Result<(), Setback> {
        let Setback { mut cause, mut why, wait, is_account_closed } = setback;
        if cause == Cause::Refused {
            self.name.change(|state| state.stored.unfinished = None);
            if let Some(doubt) = &self.doubt
                && !is_account_closed
            {
                cause = Cause::LeadsElsewhere;
                why = format!("{doubt}. An order was tried anyway, and {why}");
            }
        }
        tracing::warn!("The order for {} has failed: {why}.", self.name.host);
        let date = self.date();
        let failure = Failure { cause, why, retry_at: date.saturating_add(wait) };
        self.name.with_record(&self.wanted.directory, |record| record.fail(failure, date));
        if is_account_closed {
            self.name.machine.accounts.lock().remove(&self.wanted.fronts);
            self.set_account()?;
        }
        Ok(())
    }

    fn note_obstacle(&mut self, setback: Setback) {
        let Setback { cause, why, wait, .. } = setback;
        let failing_for = lasted(&mut self.checks.failing_since);
        let seconds = failing_for.0 / 1000;
        let pause = match cause {
            // These checks cost the authority nothing, and somebody may be waiting after a repair.
            Cause::LeadsElsewhere | Cause::Local => (seconds / 8).clamp(1, 30),
            Cause::Unreachable | Cause::Refused | Cause::Limited => {
                (seconds / 2).clamp(2, 300).max(wait.min(3_600))
            }
        };
        self.checks.next = now() + Span::seconds(pause);
        if failing_for < QUIET_TIME && Span::seconds(pause) < QUIET_TIME {
            return;
        }

        if self.name.read(|state| state.obstacle.as_ref().map(|before| before.cause)) != Some(cause) {
            tracing::warn!("No certificate can be ordered for {}: {why}.", self.name.host);
        }
        let failure = Failure { cause, why, retry_at: self.date() + pause };
        self.name.change(|state| state.obstacle = Some(failure));
    }

    fn clear_obstacle(&mut self) {
        self.checks = Checks::default();
        self.name.change(|state| state.obstacle = None);
    }
}

/// Returns the time since the first call for `since`.
fn lasted(since: &mut Option<Time>) -> Span {
    now().since(*since.get_or_insert_with(now))
}

fn duration(span: Span) -> Duration {
    Duration::from_millis(span.0)
}
