//! Kernels on a folder that stands for the machine, with the test as its boot loader. `tests/boot/run` really boots.

use std::fs;
use std::path::{Path, PathBuf};

use groundswell_api::components::{Action, RunnerKind};
use groundswell_protocol::trust::names::ComponentName;
use tempfile::TempDir;

use super::{Story, read};
use crate::fixture::tested_runner;

struct Machine {
    story: Story,
    root: TempDir,
    boots: u32,
}

fn write(file: &Path, bytes: impl AsRef<[u8]>) {
    fs::create_dir_all(file.parent().expect("a folder")).expect("a folder");
    fs::write(file, bytes).expect("written");
}

impl Machine {
    /// `web` is the kernel, and `db` a service.
    async fn begin() -> Self {
        let root = tempfile::tempdir().expect("a folder");
        let loader: Vec<u8> = "\0\0systemd-boot 257".encode_utf16().flat_map(u16::to_le_bytes).collect();
        write(
            &root.path().join("sys/firmware/efi/efivars/LoaderInfo-4a67b082-0a4c-41cf-b6c7-440b29bb8c4f"),
            loader,
        );
        write(&root.path().join("boot/loader/entries/own.conf"), "options own");
        write(&root.path().join("proc/sys/kernel/random/boot_id"), "0");
        let config = format!("allow.boot = true\nboot.root = '{}'", root.path().display());
        let story = Story::begin(1, &config).await;
        let db = "test -e $STATE_DIRECTORY/broken && exit 1; echo start >> LOG; trap 'echo stop >> LOG; exit' TERM; while :; do sleep 0.1; done";
        let db = db.replace("LOG", &root.path().join("log").display().to_string());
        story.release("db", "1", &db, "heal.then = []").await;
        Self { story, root, boots: 0 }
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.root.path().join(inside)
    }

    fn publish(&self, version: &str, boot: &str) {
        let hook = |name| format!("{name} = ['sh', '-c', 'echo {name} >> {}']\n", self.path("log").display());
        let undrain = format!(
            "undrain = ['sh', '-c', 'test ! -e {0}.down && echo undrain >> {0}']\n",
            self.path("log").display()
        );
        let hooks = ["drain", "reboot"].map(hook).concat() + &undrain;
        self.story.add_files(
            "web",
            version,
            &[("component.toml", &format!("kind = 'system'\n[boot]\n{hooks}{boot}"))],
        );
        self.story.publish("web", version, "", "");
    }

    fn entries(&self) -> Vec<String> {
        let all = self.path("boot/loader/entries").read_dir().expect("entries").flatten();
        let mut names: Vec<_> = all.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    /// Starts the newest entry that has a try left, and returns its options.
    fn load(&self) -> String {
        let name = self.entries().into_iter().rfind(|name| !name.contains("+0")).expect("an entry");
        let [file, counted] = [name.clone(), name.replace("+1", "+0-1")]
            .map(|name| self.path("boot/loader/entries").join(name));
        fs::rename(file, &counted).expect("renamed");
        let options = read(&counted)
            .lines()
            .find_map(|line| line.strip_prefix("options "))
            .expect("options")
            .to_owned();
        write(&self.path("proc/cmdline"), &options);
        options
    }

    async fn until_logged(&self, text: &str) {
        self.story.until(text, async || (read(&self.path("log")) == text).then_some(())).await;
    }

    /// Waits for the agent to ask. Returns what was logged until then, and the options that it runs with afterwards.
    async fn reboot(&mut self, panics: bool) -> (String, String) {
        let log = self.path("log");
        let logged = self
            .story
            .until("a reboot", async || Some(read(&log)).filter(|text| text.ends_with("reboot\n")))
            .await;
        let db = ComponentName::new("db").expect("a name");
        let refusal = self.story.fleet.client(0).act(&db, &Action::Restart).await.expect_err("it is drained");
        assert!(format!("{refusal:?}").contains("stopped for a reboot"), "{refusal:?}");
        self.story.fleet.machine(0).kill();
        if panics {
            self.load();
        }
        let options = self.load();
        self.boots += 1;
        write(&self.path("proc/sys/kernel/random/boot_id"), self.boots.to_string());
        write(&log, "");
        self.story.kill_and_start_agent().await;
        (logged.trim().replace('\n', " "), options)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kernel_is_confirmed_only_when_the_machine_is_back_at_work() {
    let mut machine = Machine::begin().await;
    machine.story.plan = "trial_s = 12";
    machine.publish("1", "kernel = 'server'\noptions = 'first'");
    // Its `undrain` must outlast the cleaning that follows the stop.
    let broken = machine.story.data("state/db/broken");
    write(&broken, "");
    assert_eq!(machine.reboot(true).await, ("start drain stop reboot".to_owned(), "own".to_owned()));
    machine.story.until_history("it did not come up, and the boot loader has fallen back").await;
    machine.story.until_stopped("1").await;
    assert_eq!(machine.entries(), ["own.conf"]);
    machine.story.swell("component clean --socket SOCKET");
    fs::remove_file(&broken).expect("removed");
    machine.until_logged("start\nundrain\n").await;

    machine.publish("2", "kernel = 'server'\noptions = 'good'");
    write(&machine.path("log.down"), "");
    assert!(machine.reboot(false).await.1.ends_with("good"));
    machine.story.until_status("the machine is still drained: `undrain` of 2").await;
    assert!(machine.entries()[1].contains("+0-1"));
    fs::remove_file(machine.path("log.down")).expect("removed");
    machine.story.until_history("2 is confirmed").await;
    machine.story.until_confirmed("web", "2").await;
    machine.until_logged("start\nundrain\n").await;
    let good = machine.entries();
    assert!(good.len() == 2 && !good[1].contains('+'), "{good:?}");

    machine.publish("3", "kernel = 'server'\noptions = 'breaks-db'");
    write(&broken, "");
    assert!(machine.reboot(false).await.1.ends_with("breaks-db"));
    machine.story.until_history("rebooting to leave 3").await;
    fs::remove_file(broken).expect("removed");
    assert!(machine.reboot(false).await.1.ends_with("good"));
    let note = machine.story.until_stopped("3").await.votes.remove(0).note;
    assert_eq!(note, "db is not healthy since the reboot");
    assert_eq!(machine.entries(), good);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hooks_are_checked_first_and_a_first_system_goes_back_to_the_machines_own() {
    let mut machine = Machine::begin().await;
    let (log, booted) = (machine.path("log"), machine.path("booted"));
    let hook = |name| {
        format!("{name} = ['sh', '-c', 'test ! -e {0}.{name} && echo {name} >> {0}']\n", log.display())
    };
    let hooks = format!(
        "{}verify = ['test', '-e', '{}']\n",
        ["install", "confirm", "revert"].map(hook).concat(),
        booted.display()
    );
    machine.publish("1", &format!("{hooks}check = ['sh', '-c', 'echo there is no second slot; exit 1']"));
    machine.story.until_history("there is no second slot").await;
    machine.story.until_stopped("1").await;
    assert_eq!(read(&log), "start\n");

    machine.story.plan = "trial_s = 8\nbake_s = 600";
    machine.publish("2", &hooks);
    machine.story.until_history("rebooting to try 2").await;
    write(&booted, "");
    assert_eq!(machine.reboot(false).await.0, "start install drain stop reboot");
    machine.story.until_history("2 is confirmed").await;
    write(&machine.path("log.revert"), "");
    machine.story.swell("rollout abort web --yes --key OPERATOR --socket SOCKET");
    machine.story.until_status("going back failed, and is tried again in").await;
    fs::remove_file(machine.path("log.revert")).expect("removed");
    machine.story.until_history("rebooting to leave 2").await;
    fs::remove_file(booted).expect("removed");
    assert!(machine.reboot(false).await.0.ends_with("revert drain stop reboot"));
    machine.story.until_web("no version", |view| view.version.is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebooting_machine_keeps_its_place_in_the_budget_and_one_that_stays_away_is_bad() {
    if tested_runner() == RunnerKind::Systemd {
        // No runner has a part in this, and it takes over a minute.
        return;
    }
    // Their quorum could spare two.
    let mut story = Story::begin(7, "allow.boot = true").await;
    story.plan = "trial_s = 8\nunavailable.zone = '1'";
    let definition = "[boot]\ninstall = 'true'\nconfirm = 'true'\nrevert = 'true'\n\
        verify = ['test', '-e', '${STATE_DIRECTORY}/booted']\nreboot = ['touch', '${STATE_DIRECTORY}/booted']";
    story.add_files("web", "1", &[("component.toml", definition)]);
    story.publish("web", "1", "", "");
    let rebooting = |story: &Story| -> Vec<usize> {
        (0..7)
            .filter(|index| story.fleet.machines()[*index].data().join("state/web/booted").exists())
            .collect()
    };
    let first = story.until("a reboot", async || rebooting(&story).pop()).await;
    story.fleet.machine(first).kill();
    let juror = story.fleet.client((first + 1) % 7);
    let rollout = async || juror.status().await.ok()?.node.rollouts.pop();
    let began = std::time::Instant::now();
    story.until("a bad machine", async || rollout().await.filter(|one| one.tally.bad == 1)).await;
    assert!(began.elapsed().as_secs() >= 30, "it had no time to come back");
    assert_eq!(rebooting(&story), [first]);

    story.fleet.start(first).expect("the next agent");
    story.until("the next reboot", async || (rebooting(&story).len() == 2).then_some(())).await;
}
