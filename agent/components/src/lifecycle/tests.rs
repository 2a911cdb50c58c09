//! Switches real slots with a driver that only takes notes, and without any process.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use async_trait::async_trait;
use groundswell_delta::{Entry, EntryKind, Tree, TreePath};
use groundswell_measuring::Machine;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::definition::Definition;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Audience, Envelope, Header};
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_running::service::{OWN_BINARY, Supervisor};
use groundswell_state::snapshots::Reason;
use groundswell_storage::slots::{Slots, StagingSource};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::drivers::{Driver, Observer};
use crate::installation::Host;
use crate::measuring_task::MeasuringTask;
use crate::outbox::Outbox;
use crate::record::{ComponentRecord, SwitchRecord, SwitchStep};
use crate::warning::Warning;

#[derive(Default)]
struct Script {
    calls: Vec<String>,
    /// The call that fails.
    fails: &'static str,
    /// The call that never returns.
    hangs: &'static str,
}

#[derive(Clone, Default)]
struct Fake(Arc<Mutex<Script>>);

impl Fake {
    async fn call(&self, step: &str, version: &str) -> Result<(), WorkError> {
        let call = format!("{step} {version}");
        let (fails, hangs) = {
            let mut script = self.0.lock().unwrap();
            script.calls.push(call.clone());
            (script.fails == call, script.hangs == call)
        };
        if hangs {
            std::future::pending::<()>().await;
        }
        if fails { Err(WorkError::Failed(call)) } else { Ok(()) }
    }

    /// Returns the calls so far.
    fn next_script(&self, fails: &'static str, hangs: &'static str) -> String {
        std::mem::replace(&mut *self.0.lock().unwrap(), Script { calls: Vec::new(), fails, hangs })
            .calls
            .join(", ")
    }

    fn calls(&self) -> String {
        self.next_script("", "")
    }

    async fn hung(&self) {
        let has_hung = |script: &Script| script.calls.iter().any(|call| call == script.hangs);
        while !has_hung(&self.0.lock().unwrap()) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

#[async_trait]
impl Driver for Fake {
    fn handles(&self, _: &Definition) -> bool {
        true
    }

    async fn check(
        &mut self,
        _: &mut Site<'_>,
        version: &Version,
        _: Permitted<'_>,
    ) -> Result<(), WorkError> {
        self.call("check", &version.name).await
    }

    async fn prepare(
        &mut self,
        _: &mut Site<'_>,
        version: &Version,
        _: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        self.call("prepare", &version.name).await.map(|()| Flow::Continue)
    }

    async fn install(
        &mut self,
        _: &mut Site<'_>,
        version: &Version,
        _: SwitchRecord,
    ) -> Result<(), WorkError> {
        self.call("install", &version.name).await
    }

    async fn start(&mut self, _: &mut Site<'_>, version: &Version, _: SwitchRecord) -> Result<(), WorkError> {
        self.call("start", &version.name).await
    }

    async fn ready(
        &mut self,
        _: &mut Site<'_>,
        version: &Version,
        _: &CancellationToken,
    ) -> Result<(), WorkError> {
        self.call("ready", &version.name).await
    }

    async fn go_back(&mut self, _: &mut Site<'_>, to: Option<&Release>, _: Option<&str>) -> Flow {
        let outcome = self.call("go_back", to.map_or("none", |release| &release.version)).await;
        if outcome.is_ok() { Flow::Continue } else { Flow::Done(outcome) }
    }

    async fn stop(&mut self, _: &mut Site<'_>) -> Result<(), WorkError> {
        self.call("stop", "all").await
    }
}

impl Observer for Fake {}

/// A machine with a slot for each of two versions.
struct Bench {
    _folder: tempfile::TempDir,
    data: PathBuf,
    slots: Arc<Slots>,
    driver: Fake,
    releases: [Release; 2],
}

impl Bench {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().to_owned();
        let slots = Arc::new(Slots::open(&data.join("components")).unwrap());
        let releases = ["v1", "v2"].map(|name| {
            let entry = Entry {
                path: TreePath::new(name.to_owned()).unwrap(),
                kind: EntryKind::Directory,
                private: None,
            };
            let index = Tree::new(vec![entry]).unwrap().encode();
            let tree = Digest::of(&index);
            let source = StagingSource::Chunks { index: &index, blobs: &|_| Ok(None) };
            slots.component("web").unwrap().stage(&tree, 0, source, &|_| ControlFlow::Continue(())).unwrap();
            let (keepers, stopped) = Default::default();
            Release {
                tree,
                version: name.to_owned(),
                manifest: None,
                is_trial: true,
                is_supervised: false,
                undoes_done_release: false,
                is_limited: false,
                keepers,
                needs_reader: false,
                stopped,
            }
        });
        Self { _folder: folder, data, slots, driver: Fake::default(), releases }
    }

    /// As a new agent would.
    async fn open(&self, more_config: &str) -> Lifecycle {
        let config: groundswell_config::ComponentConfig =
            toml::from_str(&format!("name = 'web'\n{more_config}")).unwrap();
        let outbox = Outbox::new(config.name.clone(), watch::Sender::default(), mpsc::channel(1).0);
        let host = Host::for_test(&self.data, Arc::clone(&self.slots));
        let installed = Installation::open(config, host, outbox.clone()).await.unwrap();
        let supervisor = Supervisor::open("web", &self.data, Path::new(OWN_BINARY)).await.unwrap();
        let machine = Arc::new(Machine::new(String::new(), None));
        let demand = watch::Sender::default().subscribe();
        let (measuring, _) = MeasuringTask::start(
            &installed,
            &supervisor,
            installed.statuses().clone(),
            machine,
            demand.clone(),
        );
        let processes = Processes::new(supervisor, &installed, CancellationToken::new());
        let drivers = Drivers::only(Box::new(self.driver.clone()));
        Lifecycle::new(installed, drivers, processes, Probes::new(measuring, demand, outbox))
    }

    async fn with_first_version(&self) -> Lifecycle {
        let mut component = self.open("").await;
        self.try_release(&mut component, 0).await.unwrap();
        component
    }

    async fn try_release(&self, component: &mut Lifecycle, index: usize) -> Result<(), WorkError> {
        component.try_release(&self.releases[index], &|| false).await
    }

    fn active(&self) -> Option<usize> {
        let active = self.slots.component("web").unwrap().active()?;
        self.releases.iter().position(|release| release.tree == active.tree)
    }
}

#[tokio::test]
async fn a_switch_takes_its_steps_in_order_and_a_revert_only_those_that_cannot_refuse() {
    let bench = Bench::new();
    let mut component = bench.with_first_version().await;
    assert_eq!(bench.driver.calls(), "check v1, prepare v1, install v1, start v1, ready v1");
    bench.try_release(&mut component, 1).await.unwrap();
    assert_eq!(bench.active(), Some(1));
    bench.driver.next_script("install v1", "");
    component.revert(Some(&bench.releases[0])).await.unwrap();
    assert_eq!(
        (bench.driver.calls().as_str(), bench.active()),
        ("go_back v1, install v1, start v1", Some(0))
    );
    assert_eq!(
        component.installed().record().warning.as_ref().map(Warning::text),
        Some("it was rolled back, although install v1")
    );
}

#[tokio::test]
async fn undoing_a_done_release_restores_no_data_and_takes_its_confirmation_back() {
    let bench = Bench::new();
    let mut component = bench.with_first_version().await;
    let [old, new] = [0, 1].map(|index| bench.releases[index].tree);
    bench.try_release(&mut component, 1).await.unwrap();
    component.confirm(new, vec![old], std::time::Instant::now()).await.unwrap();
    component.installed_mut().save().await.unwrap();
    drop(component);
    let mut record = ComponentRecord::read(&bench.data, "web").unwrap();
    record.version_mut(new).unwrap().definition = Some("state.restore_on_rollback = true".to_owned());
    record.write(&bench.data, "web").unwrap();

    let mut component = bench.open("").await;
    assert!(component.installed().definition_of(new).restores_state());
    let back = Release { is_trial: false, undoes_done_release: true, ..bench.releases[0].clone() };
    component.revert(Some(&back)).await.unwrap();
    assert_eq!(bench.active(), Some(0));
    assert_eq!(component.installed().record().warning, None, "a restore would have missed its snapshot");
    assert!(!component.installed().record().version(new).unwrap().confirmed);
    assert_eq!(component.installed().slots().anchor().map(|slot| slot.tree), Some(old));
}

#[tokio::test]
async fn a_failure_brings_the_old_version_back_unless_nothing_was_touched() {
    for (fails, calls) in [
        ("check v2", "check v2"),
        ("prepare v2", "check v2, prepare v2"),
        ("install v2", "check v2, prepare v2, install v2, install v1, start v1"),
        ("ready v2", "check v2, prepare v2, install v2, start v2, ready v2, install v1, start v1"),
    ] {
        let bench = Bench::new();
        let mut component = bench.with_first_version().await;
        bench.driver.next_script(fails, "");
        assert_eq!(bench.try_release(&mut component, 1).await.unwrap_err().to_string(), fails);
        assert_eq!((bench.driver.calls().as_str(), bench.active()), (calls, Some(0)));
        assert_eq!(component.installed().current(), Some(bench.releases[0].tree));
    }
}

#[tokio::test]
async fn a_first_release_that_fails_leaves_nothing() {
    let bench = Bench::new();
    bench.driver.next_script("start v1", "");
    bench.try_release(&mut bench.open("").await, 0).await.unwrap_err();
    assert_eq!(bench.driver.calls(), "check v1, prepare v1, install v1, start v1, stop all");
    assert_eq!(bench.active(), None);
}

#[tokio::test]
async fn a_driver_that_cannot_go_back_keeps_the_version_in_place() {
    let bench = Bench::new();
    let mut component = bench.with_first_version().await;
    bench.driver.next_script("go_back none", "");
    component.revert(None).await.unwrap_err();
    assert_eq!((bench.driver.calls().as_str(), bench.active()), ("go_back none", Some(0)));
}

#[tokio::test]
async fn the_next_agent_goes_on_from_the_recorded_step() {
    for (hangs, recorded, calls) in [
        ("install v2", SwitchStep::BeforeRollback, "prepare v2, install v2, start v2, ready v2"),
        ("start v2", SwitchStep::Start, "prepare v2, start v2, ready v2"),
    ] {
        let bench = Bench::new();
        let mut component = bench.with_first_version().await;
        bench.driver.next_script("", hangs);
        tokio::select! {
            _ = bench.try_release(&mut component, 1) => panic!("{hangs} has returned"),
            () = bench.driver.hung() => drop(component),
        }
        let switch = ComponentRecord::read(&bench.data, "web").unwrap().switch.unwrap();
        assert_eq!((switch.to, switch.next), (bench.releases[1].tree, recorded));
        bench.driver.calls();
        bench.try_release(&mut bench.open("").await, 1).await.unwrap();
        assert_eq!((bench.driver.calls().as_str(), bench.active()), (calls, Some(1)));
    }
}

#[tokio::test]
async fn no_driver_sees_a_release_that_the_machine_forbids() {
    let bench = Bench::new();
    let mut component = bench.open("run = ['./server']\nallow.users = []").await;
    let why = bench.try_release(&mut component, 0).await.unwrap_err().to_string();
    assert!(why.contains("allow.users"), "{why}");
    assert_eq!((bench.driver.calls().as_str(), component.installed().record().versions.len()), ("", 0));
}

#[tokio::test]
async fn the_end_of_a_restore_is_on_the_disk_when_it_returns() {
    let bench = Bench::new();
    let mut component = bench.with_first_version().await;
    let snapshot = component.installed().snapshots().create(&[], "v1", Reason::Manual).unwrap();
    component.state().restore(snapshot.id).await.unwrap();
    assert_eq!(ComponentRecord::read(&bench.data, "web").unwrap().restoring, None);
}

#[tokio::test]
async fn an_unbound_envelope_is_opened_for_a_limited_key_only_after_a_wider_one_has_shipped_it() {
    check_needs_wider_key(None).await;
}

#[tokio::test]
async fn an_open_ended_envelope_is_opened_for_an_environments_key_only_after_a_wider_one_has_shipped_it() {
    check_needs_wider_key(Some(ComponentName::new("web").unwrap())).await;
}

async fn check_needs_wider_key(owner: Option<ComponentName>) {
    let bench = Bench::new();
    let key = DataKey::generate().unwrap();
    let mut header = Header {
        fleet: FleetId(Digest([0; 32])),
        census: 1,
        audience: Audience::default(),
        key_id: key.id(),
        kept: None,
        about: serde_json::Value::Null,
    };
    if let Some(owner) = &owner {
        header = header.bound_to(owner, &key);
    }
    let envelope = Envelope::make(header, &key, &Census::new(1, 1, Digest([0; 32]), &[]), b"", &|| {});
    for slot in bench.slots.component("web").unwrap().slots() {
        std::fs::write(slot.path.join(KEYS_FILE), &envelope).unwrap();
    }

    // This machine is no recipient, so a version that passes the check gets as far as looking for the key.
    let (refused, passed) = ("a limited key cannot", "is only for other members");
    let mut component = bench.open("").await;
    for (is_limited, said) in [(true, refused), (true, refused), (false, passed), (true, passed)] {
        let release = Release { is_limited, ..bench.releases[0].clone() };
        let error = component.try_release(&release, &|| false).await.unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
}
