//! Lists the secrets that a unit's [filter](crate::service::masking) masks.
//!
//! The filter runs as the unit's user, so it is told only of the secrets that the program gets anyway.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use groundswell_release::disk::read_bounded;
use groundswell_secrets::mask::{SECRET_BYTES_MAX, known_in};

use super::names::{Names, component_of};
use super::socket_passer::SocketPasser;
use super::syntax::{UnitText, path_text};
use super::units::{all_units, private_folder, write_file};
use crate::directory::readable_entries;
use crate::service::error::write_error;
use crate::service::masking::list_line;
use crate::service::own_copy::masking_copy;
use crate::service::runner::Program;
use crate::service::sandbox::config_folders;
use crate::service::shim::SHIM_COMMAND;
use crate::service::{ServiceError, image};

const LIST: &str = "masks";
/// The program, for looking at its secrets again.
const PROGRAM: &str = "masks-of";
const OTHERS_READ: u32 = 0o004;
const SETTINGS_BYTES_MAX: usize = 64 << 20;

/// Puts a filter before `command` if the program has secrets, or reads settings that may bring some. `flag` says how.
pub(super) async fn with_filter(
    passer: &SocketPasser,
    unit: &str,
    text: &mut UnitText,
    program: &Program,
    flag: &str,
    command: Vec<String>,
) -> Result<Vec<String>, ServiceError> {
    let program = image::contained_program(program).unwrap_or_else(|| program.clone());
    let lines = lines_for(&program);
    if lines.is_empty() && config_folders(&program.environment).next().is_none() {
        return Ok(command);
    }

    let list = private_folder(unit).join(LIST);
    write_file(&list, &String::from_iter(lines))?;
    let recorded = private_folder(unit).join(PROGRAM);
    let json = serde_json::to_string(&program).map_err(|error| write_error(&recorded, &error.into()))?;
    write_file(&recorded, &json)?;
    text.set("StandardInput", format_args!("file:{}", path_text(&list)?));

    let swell = masking_copy(&passer.shim, &passer.data).await?;
    let before = [path_text(&swell)?, SHIM_COMMAND, flag, "--"].map(str::to_owned);
    Ok(before.into_iter().chain(command).collect())
}

/// Tells the filters of this agent's units of the secrets that their settings have now. Call it before they reload.
pub fn refresh_masks(data: &Path) {
    for unit in all_units() {
        let is_own = component_of(&unit).is_some_and(|name| Names::new(name, data).owns(&unit));
        if !is_own {
            continue;
        }
        match add_new_secrets(&private_folder(&unit)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(unit, %error, "its new secrets are not masked in the journal until it is restarted");
            }
            _ => {}
        }
    }
}

fn add_new_secrets(folder: &Path) -> io::Result<()> {
    let program: Program = serde_json::from_slice(&fs::read(folder.join(PROGRAM))?)?;
    let listed = fs::read_to_string(folder.join(LIST))?;
    let mut lines = lines_for(&program);
    for line in listed.split_inclusive('\n') {
        lines.remove(line);
    }
    OpenOptions::new().append(true).open(folder.join(LIST))?.write_all(String::from_iter(lines).as_bytes())
}

/// Finds the masked secrets in the program's variables, its files of secrets, and the settings that it may read.
fn lines_for(program: &Program) -> BTreeSet<String> {
    let mut texts: Vec<Vec<u8>> = Vec::new();
    for value in program.environment.values().chain(program.secret_variables.values()) {
        texts.push(value.clone().into_bytes());
    }
    texts.extend(program.secrets.values().filter_map(|file| read_bounded(file, SECRET_BYTES_MAX).ok()));
    for folder in config_folders(&program.environment) {
        read_settings(&folder, program, &mut texts);
    }
    known_in(&texts.join(&0)).iter().map(|secret| list_line(secret)).collect()
}

fn read_settings(folder: &Path, program: &Program, texts: &mut Vec<Vec<u8>>) {
    for entry in readable_entries(folder) {
        let Ok(found) = entry.metadata() else { continue };
        let path = entry.path();
        // A file with a secret is closed to others, unlike the rest, which may be large.
        let is_private = found.is_file() && found.mode() & OTHERS_READ == 0;
        if found.is_dir() {
            read_settings(&path, program, texts);
        } else if is_private && program.account.as_ref().is_none_or(|account| account.can_read(&path)) {
            texts.extend(read_bounded(&path, SETTINGS_BYTES_MAX));
        }
    }
}
