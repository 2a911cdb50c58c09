//! One attempt of a machine to learn a migration's outcome, or to get the lease and run it.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::migration::{Outcome, Standing, Step};
use groundswell_components::jobs::OneOffError;
use groundswell_running::service::watcher::Deadline;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::book::LEASE_TIME;

const HOLD_TIME: Duration = Duration::from_secs(LEASE_TIME.as_secs() * 3 / 4);
const RENEW_EVERY: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// Then the core asks again, if it still waits.
const ATTEMPT_TIME: Duration = Duration::from_secs(9);

/// The grantors of one migration, as one attempt reaches them.
pub(crate) trait Grantors: Sync {
    fn count(&self) -> usize;

    /// `None` if there is no answer.
    fn ask(&self, index: usize, step: Step) -> impl Future<Output = Option<Standing>> + Send;
}

pub(crate) struct Attempt<G>(pub(crate) G);

#[derive(Default)]
struct Answers {
    granted: usize,
    knowing: usize,
    outcome: Option<Outcome>,
}

impl<G: Grantors> Attempt<G> {
    /// `None` if the outcome is still open. `migrate` must end the command at the deadline, and gives `None` if that was
    /// cut short. `random` gives any number.
    pub(crate) async fn run<F>(
        &self,
        random: impl Fn() -> u32,
        migrate: impl FnOnce(watch::Receiver<Deadline>) -> F,
    ) -> Option<Outcome>
    where
        F: Future<Output = Option<Result<(), OneOffError>>>,
    {
        let began = Instant::now();
        let deadline = loop {
            // Most machines need to ask only one.
            match self.ask_one(random() as usize % self.0.count().max(1), Step::Look).await {
                Some(Standing::Ended(outcome)) => return Some(outcome),
                Some(Standing::Taken) if !random().is_multiple_of(8) => {}
                _ => match self.acquire().await {
                    Ok(deadline) => break deadline,
                    Err(outcome) => {
                        self.ask_all(Step::Release, |_| false).await;
                        if outcome.is_some() {
                            return outcome;
                        }
                    }
                },
            }
            if began.elapsed() >= ATTEMPT_TIME {
                return None;
            }
            sleep(Duration::from_millis((200 + random() % 800).into())).await;
        };
        let deadline = watch::Sender::new(deadline);
        let ran = tokio::select! {
            ran = pin!(migrate(deadline.subscribe())) => ran,
            () = self.keep_renewing(&deadline) => None,
        };
        let has_lapsed = deadline.borrow().has_passed();
        match ran {
            Some(Ok(())) => Some(self.end(Ok(())).await),
            Some(Err(OneOffError::Failed(why))) if !has_lapsed => Some(self.end(Err(why)).await),
            Some(Err(OneOffError::NotStarted(why))) => {
                self.ask_all(Step::Release, |_| false).await;
                Some(Err(format!("its migration cannot run: {why}")))
            }
            // Its processes may not be gone yet, so the lease is left to run out.
            _ => None,
        }
    }

    fn majority(&self) -> usize {
        self.0.count() / 2 + 1
    }

    async fn ask_one(&self, index: usize, step: Step) -> Option<Standing> {
        timeout(ANSWER_TIMEOUT, self.0.ask(index, step)).await.ok()?
    }

    async fn ask_all(&self, step: Step, is_enough: impl Fn(&Answers) -> bool) -> Answers {
        let mut open: FuturesUnordered<_> =
            (0..self.0.count()).map(|index| self.ask_one(index, step.clone())).collect();
        let mut answers = Answers::default();
        while !is_enough(&answers)
            && let Some(standing) = open.next().await
        {
            match standing {
                Some(Standing::Granted) => answers.granted += 1,
                Some(Standing::Ended(outcome)) => {
                    answers.knowing += 1;
                    answers.outcome = Some(outcome);
                }
                _ => {}
            }
        }
        answers
    }

    /// Fails with the outcome, if a grantor knows it.
    async fn acquire(&self) -> Result<Deadline, Option<Outcome>> {
        let deadline = Deadline::after(HOLD_TIME);
        match self.ask_all(Step::Acquire, |answers| answers.granted >= self.majority()).await {
            Answers { granted, outcome: None, .. } if granted >= self.majority() => Ok(deadline),
            answers => Err(answers.outcome),
        }
    }

    /// Never returns. A deadline that has passed stays so, since the command has been killed.
    async fn keep_renewing(&self, deadline: &watch::Sender<Deadline>) {
        loop {
            sleep(RENEW_EVERY).await;
            if let Ok(later) = self.acquire().await
                && !deadline.borrow().has_passed()
            {
                deadline.send_replace(later);
            }
        }
    }

    /// If no majority hears of it, another machine repeats the migration.
    async fn end(&self, outcome: Outcome) -> Outcome {
        let began = Instant::now();
        while self.ask_all(Step::End(outcome.clone()), |_| false).await.knowing < self.majority()
            && began.elapsed() < HOLD_TIME
        {
            sleep(Duration::from_secs(1)).await;
        }
        outcome
    }
}
