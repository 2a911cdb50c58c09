//! Layers as plain tar files, and configurations, each named by its digest, in `~/.cache/groundswell/images`.
//!
//! It only saves time: whatever is missing or damaged is fetched again.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_release::disk::read_bounded;
use groundswell_release::image::{self, CONFIG_FILE, DOCUMENT_BYTES_MAX, FOLDER, ImageConfig, layer_file};
use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use tempfile::NamedTempFile;

use crate::UNBUILT;
use crate::files::is_env_file;

/// After its last use.
const KEPT_FOR: Duration = Duration::from_secs(14 * 86_400);
/// A project's own files are in the last few.
const LAYERS_SEARCHED: usize = 6;

#[derive(Clone)]
pub struct Cache(PathBuf);

/// Images are too large for a `/tmp` that lies in memory.
pub fn folder() -> Result<PathBuf, Problem> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let usual = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let without_home =
        std::env::temp_dir().join(format!("groundswell-{}", rustix::process::geteuid().as_raw()));
    let make = |path: PathBuf| {
        use std::os::unix::fs::{DirBuilderExt, MetadataExt};
        let made = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)
            .and_then(|()| path.symlink_metadata());
        match made.map_err(|error| Problem::writing(&path, &error))?.uid()
            == rustix::process::geteuid().as_raw()
        {
            true => Ok(path),
            false => Err(Problem::local(
                UNBUILT,
                format!("{} is another user's", path.display()),
                "set $XDG_CACHE_HOME",
            )),
        }
    };
    usual.and_then(|usual| make(usual.join("groundswell")).ok()).map_or_else(|| make(without_home), Ok)
}

impl Cache {
    pub fn open() -> Result<Self, Problem> {
        let folder = folder()?.join("images");
        fs::create_dir_all(&folder).map_err(|error| Problem::writing(&folder, &error))?;
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            if entry
                .metadata()
                .and_then(|found| found.modified())
                .is_ok_and(|at| at.elapsed().is_ok_and(|age| age > KEPT_FOR))
            {
                // The next deployment tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(Self(folder))
    }

    pub(super) fn scratch_file(&self) -> Result<NamedTempFile, Problem> {
        unfinished::file(&self.0, 0o644).map_err(|error| Problem::writing(&self.0, &error))
    }

    /// Whether it is there, and whole. That counts as a use.
    pub(super) fn has(&self, digits: &str) -> bool {
        let Ok(mut file) = File::open(self.0.join(digits)) else { return false };
        let _ = file.set_modified(SystemTime::now());
        image::copy_and_hash(&mut file, &mut io::sink()).is_ok_and(|found| found == digits)
    }

    pub(super) fn config(&self, digits: &str) -> Option<ImageConfig> {
        let bytes = self.has(digits).then(|| read_bounded(&self.0.join(digits), DOCUMENT_BYTES_MAX))?;
        ImageConfig::parse(bytes.ok()?).ok()
    }

    pub(super) fn whole_image(&self, id: &str) -> Option<ImageConfig> {
        self.config(id).filter(|config| config.layers.iter().all(|digits| self.has(digits)))
    }

    pub(super) fn add_config(&self, config: &ImageConfig) -> Result<(), Problem> {
        self.add_layer(&config.id, config.bytes.as_slice(), "")
    }

    /// Decompresses it. `image` is for messages.
    pub(super) fn add_layer(&self, digits: &str, layer: impl BufRead, image: &str) -> Result<(), Problem> {
        let file = self.scratch_file()?;
        let path = self.0.join(digits);
        let mut out = BufWriter::new(file.as_file());
        let damaged = |how: String| {
            Problem::bad_input(
                UNBUILT,
                format!("the layer {digits:.12} of {image} {how}"),
                "build or push the image again",
            )
        };
        match image::decompress(layer, &mut out).and_then(|found| out.flush().map(|()| found)) {
            Ok(found) if found == digits => drop(out),
            Ok(_) => return Err(damaged("does not match its digest".to_owned())),
            Err(error) if error.raw_os_error().is_some() => return Err(Problem::writing(&path, &error)),
            Err(error) => return Err(damaged(format!("cannot be decompressed: {error}"))),
        }
        // The umask must not make a release's file private.
        let opened = file.as_file().set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644));
        opened
            .and_then(|()| Ok(file.persist(&path).map(drop)?))
            .map_err(|error| Problem::writing(&path, &error))
    }

    /// Those files of an image in a release that are here, by their paths in its tree.
    pub fn whole_files_of(&self, config: &ImageConfig) -> BTreeMap<String, PathBuf> {
        let mut files = self.files_of(config);
        files.retain(|_, file| self.has(&file.file_name().unwrap_or_default().to_string_lossy()));
        files
    }

    fn files_of(&self, config: &ImageConfig) -> BTreeMap<String, PathBuf> {
        let layers = config.layers.iter().enumerate().map(|(index, digits)| (layer_file(index), digits));
        let all = layers.chain([(CONFIG_FILE.to_owned(), &config.id)]);
        all.map(|(name, digits)| (format!("{FOLDER}/{name}"), self.0.join(digits)))
            .filter(|(_, file)| file.is_file())
            .collect()
    }

    pub fn put_into(&self, config: &ImageConfig, tree: &Path) -> Result<(), Problem> {
        fs::create_dir_all(tree.join(FOLDER)).map_err(|error| Problem::writing(tree, &error))?;
        let files = self.files_of(config);
        if files.len() <= config.layers.len() {
            return Err(Problem::local(
                UNBUILT,
                format!("{} was emptied meanwhile", self.0.display()),
                "try again",
            ));
        }
        files.into_iter().try_for_each(|(path, file)| {
            let path = tree.join(path);
            fs::hard_link(&file, &path)
                .or_else(|_| fs::copy(&file, &path).map(drop))
                .map_err(|error| Problem::writing(&path, &error))
        })
    }

    /// `COPY . .` takes such a file along, unless it is told not to.
    pub(super) fn find_env_file(&self, config: &ImageConfig) -> Option<String> {
        config.layers.iter().rev().take(LAYERS_SEARCHED).find_map(|digits| {
            let mut layer = tar::Archive::new(File::open(self.0.join(digits)).ok()?);
            let files =
                layer.entries_with_seek().ok()?.map_while(Result::ok).filter(|entry| entry.size() > 0);
            let mut paths = files.filter_map(|entry| Some(entry.path().ok()?.into_owned()));
            let is_own = |path: &PathBuf| {
                is_env_file(path)
                    && path.components().count() <= 4
                    && !path.iter().any(|part| part == "node_modules")
            };
            Some(groundswell_terminal::screen::literal(&paths.find(is_own)?.to_string_lossy()))
        })
    }
}
