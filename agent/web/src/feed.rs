//! Asks the agent for what pages show. Readers share each answer, and without readers nothing is asked.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use groundswell_api::Client;
use groundswell_api::calls::{Caller, request};
use groundswell_api::client::{ClientError, ClientErrorKind};
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{ComponentPast, MachineReport, Period};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::Step;
use groundswell_explain::model::releases::Releases;
use groundswell_history::audit::{Entry, line};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

pub(crate) const REFRESH_EVERY: Duration = Duration::from_secs(1);
/// The agent spends at most this part of its time on pages, however large the fleet.
const REST_FACTOR: u32 = 5;
/// The shortest rest is a little less than [`REFRESH_EVERY`].
const REST_MIN: Duration = REFRESH_EVERY.saturating_sub(Duration::from_millis(100));
const SMALL_REST_MAX: Duration = Duration::from_secs(3);
const PAST_FRESH_FOR: Duration = Duration::from_secs(5);
/// An open page asks at most 20 machines a second for their charts.
const PAST_FRESH_PER_MACHINE: Duration = Duration::from_millis(50);
const PASTS_KEPT: usize = 8;
const CALLS_AT_ONCE: usize = 16;
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
const RECONNECT_EVERY: Duration = Duration::from_secs(5);
const ENTRIES_SHOWN: u32 = 200;
const TIMELINES_KEPT: usize = 8;

/// What one agent knows at one moment.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub agent: AgentStatus,
    pub releases: Releases,
    /// The agent's records of rollouts, the newest first.
    pub records: Arc<[RolloutRecord]>,
    /// The end of the audit log, the oldest first.
    pub entries: Arc<[Entry]>,
}

impl Snapshot {
    pub async fn take(client: &Client) -> Result<Self, ClientError> {
        Self::after(client, None).await
    }

    /// Takes a snapshot, and reuses the history of the one `before` if that has not changed.
    async fn after(client: &Client, before: Option<&Self>) -> Result<Self, ClientError> {
        let mut agent = client.fleet_status().await?;
        client.add_votes(&mut agent.node, |_| true).await;
        agent.remove_output();
        let mut releases = before.map(|before| before.releases.clone()).unwrap_or_default();
        crate::releases::update(&mut releases, &agent.node, client).await;
        if let Some(before) =
            before.filter(|before| before.agent.history == agent.history && agent.history.entries > 0)
        {
            return Ok(Self {
                agent,
                releases,
                records: Arc::clone(&before.records),
                entries: Arc::clone(&before.entries),
            });
        }
        let entries = match client.audit_lines(ENTRIES_SHOWN).await.map(|lines| line::entries(&lines)) {
            // There may be no log, and the status tells of a disk that fails.
            Err(error) if matches!(error.kind, ClientErrorKind::NotFound | ClientErrorKind::Disk) => {
                Vec::new()
            }
            entries => entries?,
        };
        Ok(Self { agent, releases, records: client.rollouts().await?.into(), entries: entries.into() })
    }
}

/// The last snapshot, and why there is no newer one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latest {
    pub(crate) snapshot: Option<Arc<Snapshot>>,
    pub(crate) problem: Option<String>,
}

/// Logs in again after a connection has ended. May block.
pub type Reconnect = Arc<dyn Fn() -> Option<Client> + Send + Sync>;

#[derive(Default)]
struct Cache {
    latest: Latest,
    stale_at: Option<Instant>,
    reconnecting: Option<JoinHandle<()>>,
}

struct CachedTimeline {
    rollout: RolloutId,
    /// When the agent started that the steps are from.
    agent_started_unix_ms: u64,
    steps: Arc<Vec<Step>>,
}

struct CachedPasts {
    component: ComponentName,
    period: Period,
    fetched_at: Instant,
    pasts: Pasts,
}

/// One component's past, from each machine that has answered.
pub(crate) type Pasts = Arc<[(NodeId, ComponentPast)]>;

/// The connection to the agent, with a cache for each kind of answer.
pub struct Feed {
    client: std::sync::Mutex<Client>,
    reconnect: Option<Reconnect>,
    cache: Mutex<Cache>,
    timelines: Mutex<VecDeque<CachedTimeline>>,
    pasts: Mutex<VecDeque<CachedPasts>>,
}

/// Returns how long the agent is left alone after a snapshot that `took` this long.
fn rest_after(snapshot: &Snapshot, took: Duration) -> Duration {
    // A small fleet is slow only while the agent waits for a machine, and must be shown soon then.
    let is_small = snapshot.agent.node.members.len() <= JURY_MAX;
    let longest = if is_small { SMALL_REST_MAX } else { ANSWER_WITHIN };
    (took * REST_FACTOR).clamp(REST_MIN, longest)
}

impl Feed {
    pub fn new(client: Client, reconnect: Option<Reconnect>) -> Arc<Self> {
        Arc::new(Self {
            client: client.into(),
            reconnect,
            cache: Mutex::default(),
            timelines: Mutex::default(),
            pasts: Mutex::default(),
        })
    }

    pub(crate) fn client(&self) -> Client {
        self.client.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes the next page ask the agent again, so that it shows the effect of a command.
    pub(crate) async fn expire(&self) {
        self.cache.lock().await.stale_at = None;
    }

    pub(crate) async fn latest(self: &Arc<Self>) -> Latest {
        let mut cache = self.cache.lock().await;
        if cache.stale_at.is_none_or(|at| at <= Instant::now()) {
            self.refresh(&mut cache).await;
        }
        cache.latest.clone()
    }

    async fn refresh(self: &Arc<Self>, cache: &mut Cache) {
        let began = Instant::now();
        let client = self.client();
        let answer =
            tokio::time::timeout(ANSWER_WITHIN, Snapshot::after(&client, cache.latest.snapshot.as_deref()))
                .await;
        let problem = match answer {
            Ok(Ok(snapshot)) => {
                cache.stale_at = Some(Instant::now() + rest_after(&snapshot, began.elapsed()));
                cache.latest = Latest { snapshot: Some(Arc::new(snapshot)), problem: None };
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the agent has not answered for {} s", ANSWER_WITHIN.as_secs()),
        };

        cache.stale_at = Some(Instant::now() + REST_MIN);
        cache.latest.problem = Some(problem);
        let is_reconnecting = cache.reconnecting.as_ref().is_some_and(|task| !task.is_finished());
        if !is_reconnecting && let Some(reconnect) = self.reconnect.clone() {
            cache.reconnecting = Some(tokio::spawn(Arc::clone(self).log_in_again(reconnect)));
        }
    }

    async fn log_in_again(self: Arc<Self>, reconnect: Reconnect) {
        if let Ok(Some(client)) = tokio::task::spawn_blocking(move || reconnect()).await {
            *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
        }
        tokio::time::sleep(RECONNECT_EVERY).await;
    }

    pub(crate) async fn pasts(
        &self,
        component: &ComponentName,
        period: Period,
        agent: &AgentStatus,
    ) -> Pasts {
        let mut cache = self.pasts.lock().await;
        let reporting = u32::try_from(agent.health.reports.len()).unwrap_or(u32::MAX);
        let fresh_for = PAST_FRESH_FOR.max(PAST_FRESH_PER_MACHINE * reporting);
        cache.retain(|entry| entry.fetched_at.elapsed() < fresh_for);
        if let Some(entry) =
            cache.iter().find(|entry| entry.component == *component && entry.period == period)
        {
            return Arc::clone(&entry.pasts);
        }

        let machines = agent.health.reports.iter().filter(|report| report.component(component).is_some());
        let ask = |report: &MachineReport| {
            let client = self.client();
            let node = report.node;
            let request = request::Past { component: component.clone(), period };
            async move { Some((node, client.ask(node, &request).await.ok()?)) }
        };
        let calls: Vec<_> = machines.map(ask).collect();
        let mut answers: Vec<_> =
            futures::stream::iter(calls).buffer_unordered(CALLS_AT_ONCE).collect().await;
        answers.sort_by_key(|answer| answer.as_ref().map(|(node, _)| *node));
        let pasts: Pasts = answers.into_iter().flatten().collect();

        cache.truncate(PASTS_KEPT - 1);
        cache.push_front(CachedPasts {
            component: component.clone(),
            period,
            fetched_at: Instant::now(),
            pasts: Arc::clone(&pasts),
        });
        pasts
    }

    /// Returns a rollout's steps. It fetches only the new ones, and nothing from an agent that has just failed to answer.
    pub(crate) async fn timeline(&self, rollout: RolloutId, latest: &Latest) -> Arc<Vec<Step>> {
        let Some(snapshot) = &latest.snapshot else { return Arc::default() };
        let agent_started_unix_ms = snapshot.agent.started_unix_ms;
        let mut cache = self.timelines.lock().await;
        let index = cache.iter().position(|entry| {
            entry.rollout == rollout && entry.agent_started_unix_ms == agent_started_unix_ms
        });
        let cached = index.and_then(|index| cache.remove(index));
        let mut steps = cached.map(|entry| entry.steps).unwrap_or_default();

        if latest.problem.is_none() {
            let answer =
                tokio::time::timeout(ANSWER_WITHIN, self.client().timeline(rollout, steps.len())).await;
            if let Ok(Ok(new)) = answer
                && !new.is_empty()
            {
                Arc::make_mut(&mut steps).extend(new);
            }
        }

        cache.truncate(TIMELINES_KEPT - 1);
        cache.push_front(CachedTimeline { rollout, agent_started_unix_ms, steps: Arc::clone(&steps) });
        steps
    }
}
