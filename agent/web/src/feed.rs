//! Asks the agent for what pages show. Readers share each answer, and without readers nothing is asked.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use groundswell_api::Client;
use groundswell_api::calls::{Call, Caller};
use groundswell_api::client::{ClientError, ClientErrorKind};
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{ComponentPast, MachineReport, Period};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::Step;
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
const SMALL_REST_MAX: Duration = Duration::from_secs(3);
const PAST_FRESH_FOR: Duration = Duration::from_secs(5);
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
    /// The newest first.
    pub records: Arc<[RolloutRecord]>,
    /// The end of the audit log, the oldest first.
    pub entries: Arc<[Entry]>,
}

impl Snapshot {
    pub async fn take(client: &Client) -> Result<Self, ClientError> {
        Self::after(client, None).await
    }

    async fn after(client: &Client, before: Option<&Self>) -> Result<Self, ClientError> {
        let mut agent = client.fleet_status().await?;
        agent.remove_output();
        if let Some(before) =
            before.filter(|before| before.agent.history == agent.history && agent.history.entries > 0)
        {
            return Ok(Self {
                agent,
                records: Arc::clone(&before.records),
                entries: Arc::clone(&before.entries),
            });
        }
        let entries = match client.audit_lines(ENTRIES_SHOWN).await.map(|lines| line::entries(&lines)) {
            // An older agent has none, and the status tells of a disk that fails.
            Err(error) if matches!(error.kind, ClientErrorKind::NotFound | ClientErrorKind::Disk) => {
                Vec::new()
            }
            entries => entries?,
        };
        Ok(Self { agent, records: client.rollouts().await?.into(), entries: entries.into() })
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

/// With the start of the agent that it is from.
type Timeline = (RolloutId, u64, Arc<Vec<Step>>);

/// Of one component, from each machine that has answered.
pub(crate) type Pasts = Arc<[(NodeId, ComponentPast)]>;

type KeptPasts = ((ComponentName, Period), Instant, Pasts);

pub struct Feed {
    client: std::sync::Mutex<Client>,
    reconnect: Option<Reconnect>,
    cache: Mutex<Cache>,
    timelines: Mutex<VecDeque<Timeline>>,
    pasts: Mutex<VecDeque<KeptPasts>>,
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

    /// After a command, whose effect the next page must show.
    pub(crate) async fn expire(&self) {
        self.cache.lock().await.stale_at = None;
    }

    pub(crate) async fn latest(self: &Arc<Self>) -> Latest {
        let mut cache = self.cache.lock().await;
        if cache.stale_at.is_none_or(|at| at <= Instant::now()) {
            let began = Instant::now();
            let client = self.client();
            let taken = tokio::time::timeout(
                ANSWER_WITHIN,
                Snapshot::after(&client, cache.latest.snapshot.as_deref()),
            )
            .await;
            let mut rest = REFRESH_EVERY * 9 / 10;
            cache.latest.problem = match taken {
                Ok(Ok(snapshot)) => {
                    // A small fleet is slow only while the agent waits for a machine, and must be shown soon then.
                    let most = if snapshot.agent.node.members.len() <= JURY_MAX {
                        SMALL_REST_MAX
                    } else {
                        ANSWER_WITHIN
                    };
                    cache.latest.snapshot = Some(Arc::new(snapshot));
                    rest = rest.max(began.elapsed() * REST_FACTOR).min(most);
                    None
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some(format!("the agent has not answered for {} s", ANSWER_WITHIN.as_secs())),
            };
            cache.stale_at = Some(Instant::now() + rest);
            if let Some(reconnect) = self.reconnect.clone().filter(|_| cache.latest.problem.is_some())
                && cache.reconnecting.as_ref().is_none_or(JoinHandle::is_finished)
            {
                cache.reconnecting = Some(tokio::spawn(Arc::clone(self).log_in_again(reconnect)));
            }
        }
        cache.latest.clone()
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
        let mut kept = self.pasts.lock().await;
        let subject = (component.clone(), period);
        kept.retain(|(_, at, _)| at.elapsed() < PAST_FRESH_FOR);
        if let Some((.., pasts)) = kept.iter().find(|(of, ..)| *of == subject) {
            return Arc::clone(pasts);
        }
        let machines = agent.health.reports.iter().filter(|report| report.component(component).is_some());
        let ask = |report: &MachineReport| {
            let client = self.client();
            let node = report.node;
            let call = Call::Past { component: component.clone(), period };
            async move { Some((node, client.call(node, call).await.ok()?)) }
        };
        let calls: Vec<_> = machines.map(ask).collect();
        let answers: Vec<_> = futures::stream::iter(calls).buffered(CALLS_AT_ONCE).collect().await;
        let pasts: Pasts = answers.into_iter().flatten().collect();
        kept.truncate(PASTS_KEPT - 1);
        kept.push_front((subject, Instant::now(), Arc::clone(&pasts)));
        pasts
    }

    /// Fetches only the steps that are new. Empty if the agent is too old to have any.
    pub(crate) async fn timeline(
        &self,
        rollout: RolloutId,
        agent: &AgentStatus,
        asks: bool,
    ) -> Arc<Vec<Step>> {
        let mut kept = self.timelines.lock().await;
        let start = agent.started_unix_ms;
        let found = kept.iter().position(|(id, of, _)| (*id, *of) == (rollout, start));
        let mut steps =
            found.and_then(|index| kept.remove(index)).map(|(.., steps)| steps).unwrap_or_default();
        if asks
            && let Ok(Ok(new)) =
                tokio::time::timeout(ANSWER_WITHIN, self.client().timeline(rollout, steps.len())).await
            && !new.is_empty()
        {
            Arc::make_mut(&mut steps).extend(new);
        }
        kept.truncate(TIMELINES_KEPT - 1);
        kept.push_front((rollout, start, Arc::clone(&steps)));
        steps
    }
}
