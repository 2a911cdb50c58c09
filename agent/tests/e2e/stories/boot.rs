//! Kernels on a folder that stands for the machine, with the test as its boot loader. `tests/boot/run` really boots.

use std::fs;
use std::path::PathBuf;

use groundswell_api::components::Action;
use groundswell_protocol::trust::names::ComponentName;
use tempfile::TempDir;

use super::begin;
use crate::support::{Fleet, block_on, read, until, write};

struct Computer {
    fleet: Fleet,
    root: TempDir,
    boots: u32,
}

impl Computer {
    /// `web` is the kernel, and `db` a service.
    fn begin() -> Self {
        let root = tempfile::tempdir().expect("a folder");
        let loader: Vec<u8> = "\0\0systemd-boot 257".encode_utf16().flat_map(u16::to_le_bytes).collect();
        write(
            root.path().join("sys/firmware/efi/efivars/LoaderInfo-4a67b082-0a4c-41cf-b6c7-440b29bb8c4f"),
            loader,
        );
        write(root.path().join("boot/loader/entries/own.conf"), "options own");
        write(root.path().join("proc/sys/kernel/random/boot_id"), "0");
        let config = format!("allow.boot = true\nboot.root = '{}'", root.path().display());
        let fleet = begin(1, &config);
        let db = "test -e $CACHE_DIRECTORY/broken && exit 1; echo start >> LOG; trap 'echo stop >> LOG; exit' TERM; while :; do sleep 0.1; done";
        let db = db.replace("LOG", &root.path().join("log").display().to_string());
        fleet.release("db", "1", &db, "heal.then = []");
        Self { fleet, root, boots: 0 }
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
        self.fleet.add_files(
            "web",
            version,
            &[("component.toml", &format!("kind = 'system'\n[boot]\n{hooks}{boot}"))],
        );
        self.fleet.publish("web", version, "", "");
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
        write(self.path("proc/cmdline"), &options);
        options
    }

    fn until_logged(&self, text: &str) {
        until(text, || read(self.path("log")) == text);
    }

    /// Waits for the agent to ask. Returns what was logged until then, and the options that it runs with afterwards.
    fn reboot(&mut self, panics: bool) -> (String, String) {
        let log = self.path("log");
        let logged = until("a reboot", || Some(read(&log)).filter(|text| text.ends_with("reboot\n")));
        let db = ComponentName::new("db").expect("a name");
        let refusal = block_on(self.fleet.client(0).act(&db, &Action::Restart)).expect_err("it is drained");
        assert!(format!("{refusal:?}").contains("stopped for a reboot"), "{refusal:?}");
        self.fleet.kill(0);
        if panics {
            self.load();
        }
        let options = self.load();
        self.boots += 1;
        write(self.path("proc/sys/kernel/random/boot_id"), self.boots.to_string());
        write(&log, "");
        self.fleet.crash_and_restart(0);
        (logged.trim().replace('\n', " "), options)
    }
}

#[test]
fn a_kernel_is_confirmed_only_when_the_machine_is_back_at_work() {
    let mut computer = Computer::begin();
    computer.fleet.plan = "trial_s = 12".to_owned();
    computer.publish("1", "kernel = 'server'\noptions = 'first'");
    // Its `undrain` must outlast the cleaning that follows the stop.
    let broken = computer.fleet.data("cache/db/broken");
    write(&broken, "");
    assert_eq!(computer.reboot(true), ("start drain stop reboot".to_owned(), "own".to_owned()));
    computer.fleet.until_history("it did not come up, and the boot loader has fallen back");
    computer.fleet.until_stopped("1");
    assert_eq!(computer.entries(), ["own.conf"]);
    computer.fleet.ok("component clean");
    fs::remove_file(&broken).expect("removed");
    computer.until_logged("start\nundrain\n");

    computer.publish("2", "kernel = 'server'\noptions = 'good'");
    write(computer.path("log.down"), "");
    assert!(computer.reboot(false).1.ends_with("good"));
    computer.fleet.until_prints("status", "the machine is still drained: `undrain` of version 2");
    assert!(computer.entries()[1].contains("+0-1"));
    fs::remove_file(computer.path("log.down")).expect("removed");
    computer.fleet.until_history("2 is confirmed");
    computer.fleet.until_confirmed("web", "2");
    computer.until_logged("start\nundrain\n");
    let good = computer.entries();
    assert!(good.len() == 2 && !good[1].contains('+'), "{good:?}");

    computer.publish("3", "kernel = 'server'\noptions = 'breaks-db'");
    write(&broken, "");
    assert!(computer.reboot(false).1.ends_with("breaks-db"));
    computer.fleet.until_history("rebooting to leave 3");
    fs::remove_file(broken).expect("removed");
    assert!(computer.reboot(false).1.ends_with("good"));
    let note = computer.fleet.until_stopped("3").votes.remove(0).note;
    assert_eq!(note, "db is not healthy since the reboot");
    assert_eq!(computer.entries(), good);
}

#[test]
fn hooks_are_checked_first_and_a_first_system_goes_back_to_the_machines_own() {
    let mut computer = Computer::begin();
    let log = computer.path("log");
    let booted = computer.path("booted");
    let hook = |name| {
        format!("{name} = ['sh', '-c', 'test ! -e {0}.{name} && echo {name} >> {0}']\n", log.display())
    };
    let hooks = format!(
        "{}verify = ['test', '-e', '{}']\n",
        ["install", "confirm", "revert"].map(hook).concat(),
        booted.display()
    );
    computer.publish("1", &format!("{hooks}check = ['sh', '-c', 'echo there is no second slot; exit 1']"));
    computer.fleet.until_history("there is no second slot");
    computer.fleet.until_stopped("1");
    assert_eq!(read(&log), "start\n");

    computer.fleet.plan = "trial_s = 8\nbake_s = 600".to_owned();
    computer.publish("2", &hooks);
    computer.fleet.until_history("rebooting to try 2");
    write(&booted, "");
    assert_eq!(computer.reboot(false).0, "start install drain stop reboot");
    computer.fleet.until_history("2 is confirmed");
    write(computer.path("log.revert"), "");
    computer.fleet.ok("rollout abort web --yes --key fleet/keys/operator.key");
    computer.fleet.until_prints("status", "rolling back failed, and is tried again in");
    fs::remove_file(computer.path("log.revert")).expect("removed");
    computer.fleet.until_history("rebooting to leave 2");
    fs::remove_file(booted).expect("removed");
    assert!(computer.reboot(false).0.ends_with("revert drain stop reboot"));
    computer.fleet.until_web("no version", |view| view.version.is_none());
}

#[test]
#[ignore = "long"]
fn a_rebooting_machine_keeps_its_place_in_the_budget_and_one_that_stays_away_is_bad() {
    // Their quorum could spare two.
    let mut fleet = begin(7, "allow.boot = true");
    fleet.plan = "trial_s = 8\nunavailable.zone = '1'".to_owned();
    let definition = "[boot]\ninstall = 'true'\nconfirm = 'true'\nrevert = 'true'\n\
        verify = ['test', '-e', '${CACHE_DIRECTORY}/booted']\nreboot = ['touch', '${CACHE_DIRECTORY}/booted']";
    fleet.add_files("web", "1", &[("component.toml", definition)]);
    fleet.publish("web", "1", "", "");
    let rebooting = |fleet: &Fleet| -> Vec<usize> {
        (0..7).filter(|index| fleet.machine(*index).data("cache/web/booted").exists()).collect()
    };
    let first = until("a reboot", || rebooting(&fleet).pop());
    fleet.kill(first);
    let juror = fleet.machine((first + 1) % 7);
    let rollout = || juror.status()?.node.rollouts.pop();
    let began = std::time::Instant::now();
    until("a bad machine", || rollout().filter(|one| one.tally.bad == 1));
    assert!(began.elapsed().as_secs() >= 30, "it had no time to come back");
    assert_eq!(rebooting(&fleet), [first]);

    fleet.start(first);
    until("the next reboot", || rebooting(&fleet).len() == 2);
}
