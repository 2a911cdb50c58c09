//! One component's entries for systemd-boot, as in the Boot Loader Specification.
//!
//! An entry is `loader/entries/NAME+1.conf` until it is tried, `NAME+0-1.conf` afterwards, which the loader passes over, and
//! `NAME.conf` once it is confirmed. Its files are in `swell/NAME`. The entry is written last and removed first.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_release::definition::BootEntry;
use groundswell_release::disk::sync_file_system;
use groundswell_units::text;

use super::disk::{MIB, file_bytes, free_bytes, names_in};
use super::host::Host;
use super::modules;
use crate::unfit::Unbootable;

const USUAL_PLACES: [&str; 3] = ["boot", "efi", "boot/efi"];
const ENTRIES: &str = "loader/entries";
/// The room that is needed beyond an image's files: for the entry, folders, and the ends of clusters.
const SPARE_BYTES: u64 = MIB;
/// Begins the line by which an entry names its folder in `/lib/modules`.
const MODULES_COMMENT: &str = "# modules ";

/// The kernel, initrds and options of one version.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) tree: Digest,
    pub(super) version: String,
    pub(super) slot: PathBuf,
    pub(super) entry: BootEntry,
}

impl Image {
    /// Returns the hash that names the image in its entry. The same files with other options are another image.
    fn id(&self) -> String {
        let files: Vec<_> = self.entry.files().map(Path::to_string_lossy).collect();
        let identity = format!("{}\n{}\n{}", self.tree, files.join("\n"), self.entry.options);
        blake3::hash(identity.as_bytes()).to_hex()[..12].to_owned()
    }

    pub(super) fn kernel(&self) -> PathBuf {
        self.slot.join(&self.entry.kernel)
    }

    fn modules(&self) -> Option<PathBuf> {
        self.entry.modules.as_ref().map(|folder| self.slot.join(folder))
    }

    pub(super) fn is_booted(&self, host: &Host) -> bool {
        let Some(name) = host.booted_entry() else { return false };
        Entry::parse(&name).is_some_and(|entry| entry.image == self.id())
    }
}

/// The parts of an entry's file name: `swell-COMPONENT-NUMBER-IMAGE[COUNTER].conf`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// The entry with the highest number boots.
    number: u64,
    component: String,
    image: String,
    /// The loader's count of tries, such as `+0-1`. It is empty once the entry is confirmed.
    counter: String,
}

impl Entry {
    fn parse(name: &str) -> Option<Self> {
        let name = name.trim_suffix(".conf");
        let (name, counter) = name.split_at(name.find('+').unwrap_or(name.len()));

        // From the right, since a component's name may have hyphens.
        let mut parts = name.strip_prefix("swell-")?.rsplitn(3, '-');
        let image = parts.next()?.to_owned();
        let number = parts.next()?.parse().ok()?;
        let component = parts.next()?.to_owned();
        Some(Self { number, component, image, counter: counter.to_owned() })
    }

    fn is_confirmed(&self) -> bool {
        self.counter.is_empty()
    }

    fn name(&self) -> String {
        format!("swell-{}-{}-{}", self.component, self.number, self.image)
    }
}

/// Whether `folder` has an entry that the loader could fall back to: not one without tries left, or a trial of ours.
fn has_fallback_in(folder: &Path, extension: &str) -> bool {
    names_in(folder).iter().any(|name| {
        let is_exhausted = name.contains("+0");
        let is_our_trial = name.starts_with("swell-") && name.contains('+');
        name.to_lowercase().ends_with(extension) && !is_exhausted && !is_our_trial
    })
}

/// Whether a `loader.conf` has a line `default`.
fn sets_default(file: &Path) -> bool {
    let bytes = fs::read(file).unwrap_or_default();
    text::decode_lossy(&bytes).lines().any(|line| line.split_whitespace().next() == Some("default"))
}

/// The boot partition, as one component uses it.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    host: Host,
    path: PathBuf,
    component: String,
}

impl Partition {
    /// Looks for the partition at the configured path, or without one at the usual places.
    pub(super) fn find(host: &Host, configured: Option<&Path>, component: &str) -> Result<Self, Unbootable> {
        let places = match configured {
            Some(path) => vec![path.to_owned()],
            None => USUAL_PLACES.iter().map(|place| host.path(place)).collect(),
        };
        for folder in [ENTRIES, "loader"] {
            if let Some(path) = places.iter().find(|place| place.join(folder).is_dir()) {
                return Ok(Self { host: host.clone(), path: path.clone(), component: component.to_owned() });
            }
        }

        let places = places.iter().map(|place| place.display().to_string()).collect();
        Err(Unbootable::NoPartition { places })
    }

    /// Returns this partition and then the usual places, since the loader's settings and other systems may be on
    /// another.
    fn all_partitions(&self) -> impl Iterator<Item = PathBuf> {
        [self.path.clone()].into_iter().chain(USUAL_PLACES.map(|place| self.host.path(place)))
    }

    /// Returns the entries of all components, the newest last.
    fn entries(&self) -> Vec<Entry> {
        let names = names_in(&self.path.join(ENTRIES));
        let mut entries: Vec<_> = names
            .iter()
            .filter(|name| name.ends_with(".conf"))
            .filter_map(|name| Entry::parse(name))
            .collect();
        entries.sort();
        entries
    }

    fn own_entries(&self) -> impl DoubleEndedIterator<Item = Entry> {
        self.entries().into_iter().filter(|entry| entry.component == self.component)
    }

    fn file_of(&self, entry: &Entry) -> PathBuf {
        self.path.join(ENTRIES).join(format!("{}{}.conf", entry.name(), entry.counter))
    }

    /// Checks that a new entry would be tried, and that the loader could fall back from it.
    pub(super) fn check_loader(&self) -> Result<(), Unbootable> {
        if !self.host.loader_variable("LoaderInfo").is_some_and(|name| name.starts_with("systemd-boot")) {
            return Err(Unbootable::OtherLoader);
        }

        if let Some(name) = self.host.loader_variable("LoaderEntryDefault") {
            return Err(Unbootable::DefaultEntry(name));
        }
        for partition in self.all_partitions() {
            let file = partition.join("loader/loader.conf");
            if sets_default(&file) {
                return Err(Unbootable::DefaultInFile(file));
            }
        }

        if let Some(other) = self.entries().iter().find(|entry| entry.component != self.component) {
            return Err(Unbootable::OtherComponent(other.component.clone()));
        }

        let has_fallback = self.all_partitions().any(|partition| {
            has_fallback_in(&partition.join(ENTRIES), ".conf")
                || has_fallback_in(&partition.join("EFI/Linux"), ".efi")
        });
        if !has_fallback {
            return Err(Unbootable::NoFallback(self.path.clone()));
        }
        Ok(())
    }

    /// Checks that the image could be installed and tried, and changes nothing.
    pub(super) fn check(&self, image: &Image) -> Result<(), Unbootable> {
        self.check_loader()?;
        self.check_room(image)?;
        if let Some(folder) = image.modules() {
            modules::check(&self.host, &folder)?;
        }
        Ok(())
    }

    fn check_room(&self, image: &Image) -> Result<(), Unbootable> {
        let failed = |error: io::Error| Unbootable::Unwritable(self.path.clone(), error);
        rustix::fs::access(&self.path, rustix::fs::Access::WRITE_OK).map_err(|error| failed(error.into()))?;

        let image_bytes: u64 = image.entry.files().map(|file| file_bytes(&image.slot.join(file))).sum();
        let wanted = image_bytes + SPARE_BYTES;
        let free = free_bytes(&self.path).map_err(failed)?.saturating_add(self.reclaimable_bytes());
        if wanted > free {
            let wanted = wanted.div_ceil(MIB);
            let free = free / MIB;
            return Err(Unbootable::PartitionFull { partition: self.path.clone(), wanted, free });
        }
        Ok(())
    }

    /// Returns the size of what earlier trials have left, which an installation removes first.
    fn reclaimable_bytes(&self) -> u64 {
        let confirmed: Vec<_> = self.own_entries().filter(Entry::is_confirmed).collect();
        let mut bytes = 0;
        for folder in self.folders_except(&confirmed) {
            for name in names_in(&folder) {
                bytes += file_bytes(&folder.join(name));
            }
        }
        bytes
    }

    /// Returns the folders of images that belong to none of the `kept` entries.
    fn folders_except(&self, kept: &[Entry]) -> impl Iterator<Item = PathBuf> {
        let is_unused =
            |name: &String| Entry::parse(name).is_some() && kept.iter().all(|entry| entry.name() != *name);
        names_in(&self.path.join("swell"))
            .into_iter()
            .filter(is_unused)
            .map(|name| self.path.join("swell").join(name))
    }

    /// Replaces any earlier trial by an entry for `image`, which the next boot tries once.
    pub(super) fn install(&self, image: &Image) -> io::Result<()> {
        let number = self.own_entries().last().map_or(1, |last| last.number.saturating_add(1));
        self.remove(|entry| !entry.is_confirmed())?;
        let entry =
            Entry { number, component: self.component.clone(), image: image.id(), counter: "+1".to_owned() };
        let text = self.copy_image(image, &entry)?;
        self.write_entry(&entry, &text)
    }

    /// Copies the image's modules and files into place. Returns the text of an entry that boots them.
    fn copy_image(&self, image: &Image, entry: &Entry) -> io::Result<String> {
        let name = entry.name();
        let number = entry.number;
        let title = format!("{} {}", self.component, image.version.replace(char::is_control, " "));
        // Entries with a sort key come first, and among equal ones the highest version.
        let mut text = format!("title {title}\nsort-key 0-swell\nversion {number}\n");

        if let Some(folder) = image.modules() {
            let modules_name = modules::install(&self.host, &folder)?;
            let _ = writeln!(text, "{MODULES_COMMENT}{modules_name}");
        }

        let folder = self.path.join("swell").join(&name);
        fs::create_dir_all(&folder)?;
        for (index, file) in image.entry.files().enumerate() {
            let (key, copy) = if index == 0 {
                ("linux", "linux".to_owned())
            } else {
                ("initrd", format!("initrd-{index}"))
            };
            // Not `fs::copy`: FAT refuses permissions.
            io::copy(&mut File::open(image.slot.join(file))?, &mut File::create(folder.join(&copy))?)?;
            let _ = writeln!(text, "{key} /swell/{name}/{copy}");
        }

        let _ = writeln!(text, "options {}", self.host.options_for(&name, &image.entry.options));
        Ok(text)
    }

    /// Writes the entry atomically, and only once the files that it names are on the disk.
    fn write_entry(&self, entry: &Entry, text: &str) -> io::Result<()> {
        fs::create_dir_all(self.path.join(ENTRIES))?;
        self.sync()?;

        let unfinished = self.path.join(ENTRIES).join("swell.tmp");
        File::create(&unfinished)?.write_all(text.as_bytes())?;
        self.sync()?;

        fs::rename(unfinished, self.file_of(entry))?;
        self.sync()
    }

    /// Takes the counter off the image's entry, so that it boots from now on.
    pub(super) fn confirm(&self, image: &Image) -> io::Result<()> {
        let entry = self.own_entries().rfind(|entry| entry.image == image.id());
        let entry = entry.ok_or_else(|| io::Error::other("its entry is gone"))?;
        let confirmed = Entry { counter: String::new(), ..entry.clone() };
        fs::rename(self.file_of(&entry), self.file_of(&confirmed))?;
        self.sync()
    }

    /// Makes `to` the one that boots, or with `None` the machine's own system. If its entry is gone or was never
    /// confirmed, the newest other one boots.
    pub(super) fn go_back(&self, from: &Image, to: Option<&Image>) -> io::Result<()> {
        let Some(to) = to.map(Image::id) else { return self.remove(|_| true) };
        match self.own_entries().rfind(|entry| entry.image == to && entry.is_confirmed()) {
            Some(kept) => self.remove(|entry| entry.number > kept.number),
            None => self.remove(|entry| entry.image == from.id()),
        }
    }

    /// Removes old entries. It keeps the two newest that are confirmed, and any trial.
    pub(super) fn prune(&self) -> io::Result<()> {
        let oldest_kept = self.own_entries().filter(Entry::is_confirmed).nth_back(1);
        self.remove(|entry| oldest_kept.as_ref().is_some_and(|kept| entry.number < kept.number))
    }

    /// Removes the unwanted entries, and then all files that no entry uses, also those of an interrupted installation.
    fn remove(&self, is_unwanted: impl Fn(&Entry) -> bool) -> io::Result<()> {
        for entry in self.own_entries().filter(is_unwanted) {
            fs::remove_file(self.file_of(&entry))?;
        }
        self.sync()?;

        let kept = self.entries();
        for folder in self.folders_except(&kept) {
            fs::remove_dir_all(folder)?;
        }
        modules::remove_except(&self.host, &self.modules_used_by(&kept)?)?;
        self.sync()
    }

    fn modules_used_by(&self, entries: &[Entry]) -> io::Result<Vec<String>> {
        let mut used = Vec::new();
        for entry in entries {
            let text = fs::read_to_string(self.file_of(entry))?;
            let names = text.lines().filter_map(|line| line.strip_prefix(MODULES_COMMENT));
            used.extend(names.map(str::to_owned));
        }
        Ok(used)
    }

    fn sync(&self) -> io::Result<()> {
        let folder = File::open(&self.path)?;
        sync_file_system(&folder)?;
        // On FAT only this empties the drive's own cache.
        folder.sync_all()
    }
}
