//! Entries on a folder that stands for a machine.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_release::definition::BootEntry;
use groundswell_running::service::{OWN_BINARY, Supervisor};
use groundswell_storage::slots::Slots;
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

use super::disk::names_in;
use super::entries::{Image, Partition};
use super::host::Host;
use super::signature::{X509, certificates};
use super::{BootStep, Site, record_step};
use crate::installation::{self, Installation};
use crate::outbox::Outbox;

struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        machine.write("efi/loader/entries/debian.conf", "linux /vmlinuz");
        machine.write("proc/cmdline", "initrd=\\initrd root=/dev/vda2 quiet -- single\n");
        machine.set("LoaderInfo", "systemd-boot 257");
        machine
    }

    fn write(&self, file: &str, bytes: impl AsRef<[u8]>) {
        let file = self.0.path().join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, bytes).unwrap();
    }

    fn set(&self, variable: &str, text: &str) {
        let units = [6, 0].into_iter().chain(text.encode_utf16()).chain([0]);
        let file = format!("sys/firmware/efi/efivars/{variable}-4a67b082-0a4c-41cf-b6c7-440b29bb8c4f");
        self.write(&file, units.flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    }

    fn host(&self) -> Host {
        Host::at(Some(self.0.path()))
    }

    fn partition(&self) -> Partition {
        Partition::find(&self.host(), None, "my-os").unwrap()
    }

    fn image(&self, version: &str) -> Image {
        for file in ["vmlinuz", "initrd", &format!("{version}/modules.dep"), &format!("{version}/net/a.ko")] {
            self.write(&format!("slots/{version}/{file}"), version);
        }
        let kernel = "vmlinuz".into();
        let initrd = vec!["initrd".into()];
        let options = format!("v={version}");
        let entry = BootEntry { kernel, initrd, options, modules: Some(version.into()) };
        let tree = Digest::of(version.as_bytes());
        let slot = self.0.path().join("slots").join(version);
        Image { tree, version: version.to_owned(), slot, entry }
    }

    fn names(&self, folder: &str) -> Vec<String> {
        let mut names = names_in(&self.0.path().join(folder));
        names.sort();
        names
    }

    /// As the loader does with the newest entry. Returns the command line.
    fn boot(&self) -> String {
        let name = self.names("efi/loader/entries").pop().unwrap();
        let file = |name: &str| self.0.path().join("efi/loader/entries").join(name);
        let text = fs::read_to_string(file(&name)).unwrap();
        fs::rename(file(&name), file(&name.replace("+1", "+0-1"))).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix("options ")).unwrap_or_default();
        self.write("proc/cmdline", line);
        line.to_owned()
    }
}

#[test]
fn versions_are_tried_confirmed_pruned_and_taken_back() {
    let machine = Machine::new();
    machine.write("lib/modules/own/modules.dep", "");
    let partition = machine.partition();
    let images = ["1", "2", "3"].map(|version| machine.image(version));
    for image in &images {
        partition.check(image).unwrap();
        partition.install(image).unwrap();
        assert!(!image.is_booted(&machine.host()));
        let line = machine.boot();
        assert!(image.is_booted(&machine.host()));
        assert!(
            line.starts_with("root=/dev/vda2 quiet swell.entry=") && line.matches("v=").count() == 1,
            "{line}"
        );
        assert!(line.ends_with(&format!("panic=10 v={} -- single", image.version)), "{line}");
        partition.confirm(image).unwrap();
        partition.prune().unwrap();
    }
    assert!(machine.names("efi/loader/entries").iter().all(|name| !name.contains('+')));
    assert_eq!(
        (machine.names("efi/swell").len(), machine.names("lib/modules").join(" ")),
        (2, "2 3 own".to_owned())
    );
    for to in [&images[0], &images[1]] {
        partition.go_back(&images[2], Some(to)).unwrap();
        assert!(machine.boot().contains("v=2"));
    }
    partition.go_back(&images[1], None).unwrap();
    assert_eq!([machine.names("efi/loader/entries"), machine.names("efi/swell")].concat(), ["debian.conf"]);
}

#[test]
fn what_an_interrupted_or_failed_trial_leaves_is_replaced() {
    let machine = Machine::new();
    machine.write("efi/swell/swell-my-os-7-0123456789ab/linux", "half");
    machine.write("lib/modules/.swell-unfinished/old.ko", "half");
    let image = machine.image("1");
    for _ in 0..2 {
        machine.partition().install(&image).unwrap();
        assert!(machine.names("efi/loader/entries")[1].ends_with("+1.conf"));
        machine.boot();
    }
    assert_eq!([machine.names("efi/swell").len(), machine.names("efi/loader/entries").len()], [1, 2]);
    assert_eq!(machine.names("lib/modules/1"), ["installed-by-swell", "modules.dep", "net"]);
}

#[test]
fn a_machine_that_could_not_try_or_fall_back_is_refused_untouched() {
    type Change = fn(&Machine);
    let cases: [(Change, &str); 7] = [
        (|machine| machine.set("LoaderInfo", "GRUB"), "not started by systemd-boot"),
        (|machine| machine.set("LoaderEntryDefault", "debian.conf"), "bootctl set-default"),
        (|machine| machine.write("efi/loader/loader.conf", "timeout 3\r\n default\tdebian*"), "take it out"),
        (|machine| machine.write("efi/loader/entries/swell-other-1-ab.conf", ""), "the component other"),
        (
            |machine| fs::remove_file(machine.0.path().join("efi/loader/entries/debian.conf")).unwrap(),
            "no entry to fall back",
        ),
        (|machine| machine.write("lib/modules/1/net/a.ko", "other"), "release name of its own"),
        (
            |machine| {
                fs::File::create(machine.0.path().join("slots/1/initrd")).unwrap().set_len(1 << 43).unwrap();
            },
            "MiB are free",
        ),
    ];
    for (change, expected) in cases {
        let machine = Machine::new();
        let image = machine.image("1");
        change(&machine);
        let why = machine.partition().check(&image).unwrap_err().to_string();
        assert!(why.contains(expected) && machine.names("efi") == ["loader"], "{why}");
    }
    assert!(
        Partition::find(&Machine::new().host(), Some(Path::new("/nowhere")), "os")
            .unwrap_err()
            .to_string()
            .contains("/nowhere")
    );
}

#[test]
fn certificates_are_taken_from_signature_lists_and_damage_ends_them() {
    let list = |kind: [u8; 16], data: &[u8]| {
        let sizes =
            [28 + 16 + data.len(), 0, 16 + data.len()].map(|size| u32::try_from(size).unwrap().to_le_bytes());
        [&kind[..], &sizes.concat(), &[0; 16], data].concat()
    };
    let all = [list(X509, b"one"), list([7; 16], b"a hash"), list(X509, b"two")].concat();
    assert_eq!(certificates(&all), [b"one", b"two"]);
    assert!((0..all.len()).all(|length| certificates(&all[..length]).len() < 2));
    assert!(certificates(&[0; 64]).is_empty());
}

#[tokio::test]
async fn the_recorded_step_stays_if_the_boot_id_cannot_be_read() {
    let machine = Machine::new();
    let root = machine.0.path();
    let mut config: ComponentConfig = toml::from_str("name = 'os'").unwrap();
    config.boot.root = Some(root.to_owned());
    let outbox = Outbox::new(config.name.clone(), watch::Sender::default(), mpsc::channel(1).0);
    let slots = Arc::new(Slots::open(&root.join("components")).unwrap());
    let host = installation::Host::for_test(root, slots);
    let mut installed = Installation::open(config, host, outbox).await.unwrap();
    let supervisor = Supervisor::open("os", root, Path::new(OWN_BINARY)).await.unwrap();
    let mut site = Site::new(&mut installed, &supervisor, None);

    let tree = Digest([1; 32]);
    let boot_id = "proc/sys/kernel/random/boot_id";
    machine.write(boot_id, "first");
    record_step(&mut site, tree, BootStep::Installing).await.unwrap();

    fs::remove_file(root.join(boot_id)).unwrap();
    record_step(&mut site, tree, BootStep::Trying).await.unwrap_err();
    assert_eq!(site.records().boot.as_ref().map(|boot| &boot.step), Some(&BootStep::Installing));
}
