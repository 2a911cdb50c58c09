//! The memory and temperature of this machine's GPUs, from `nvidia-smi` and from the files of AMD's driver.

use std::path::Path;
use std::time::Duration;

use tokio::process::Command;

use crate::service::tool;

const TIMEOUT: Duration = Duration::from_secs(10);
const NVIDIA_TOOL: &str = "nvidia-smi";
const DRM: &str = "/sys/class/drm";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gpu {
    /// Used and total, in bytes. A GPU that shares the machine's memory has none.
    pub memory: Option<(u64, u64)>,
    pub millidegrees: Option<u64>,
}

/// What can be said without running a program.
pub fn may_exist() -> bool {
    tool::find(NVIDIA_TOOL).is_some() || !of_amd(Path::new(DRM)).is_empty()
}

pub async fn all() -> Result<Vec<Gpu>, String> {
    let mut found = of_amd(Path::new(DRM));
    if let Some(program) = tool::find(NVIDIA_TOOL) {
        let query = ["--query-gpu=memory.used,memory.total,temperature.gpu", "--format=csv,noheader,nounits"];
        match tool::output(Command::new(program).args(query), TIMEOUT).await {
            Ok(text) => found.extend(of_nvidia(&text)),
            Err(why) if found.is_empty() => return Err(why),
            Err(_) => {}
        }
    }
    Ok(found)
}

fn of_nvidia(text: &str) -> impl Iterator<Item = Gpu> {
    text.lines().filter_map(|line| {
        // What a GPU does not report is "[N/A]".
        let fields: Vec<Option<u32>> = line.split(',').map(|field| field.trim().parse().ok()).collect();
        let [used, total, degrees] = <[_; 3]>::try_from(fields).ok()?.map(|field| field.map(u64::from));
        let memory = used.zip(total).map(|(used, total)| (used << 20, total << 20));
        Some(Gpu { memory, millidegrees: degrees.map(|degrees| degrees * 1000) })
    })
}

fn of_amd(drm: &Path) -> Vec<Gpu> {
    let entries = |folder: &Path| folder.read_dir().into_iter().flatten().flatten();
    let number =
        |folder: &Path, name| std::fs::read_to_string(folder.join(name)).ok()?.trim().parse::<u64>().ok();
    // Connectors, like card0-DP-1, and render nodes are the same device again.
    let is_card = |name: &str| name.strip_prefix("card").is_some_and(|rest| rest.parse::<u32>().is_ok());
    let cards = entries(drm).filter(|entry| entry.file_name().to_str().is_some_and(is_card));
    let read = |card: std::fs::DirEntry| {
        let device = card.path().join("device");
        let memory = number(&device, "mem_info_vram_used").zip(number(&device, "mem_info_vram_total"))?;
        let millidegrees =
            entries(&device.join("hwmon")).find_map(|sensor| number(&sensor.path(), "temp1_input"));
        Some(Gpu { memory: Some(memory), millidegrees })
    };
    cards.filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_makers_are_read() {
        let found: Vec<_> =
            of_nvidia("1024, 24564, 61\r\n[N/A], [N/A], 40\nNo devices were found\n").collect();
        let first = Gpu { memory: Some((1 << 30, 24_564 << 20)), millidegrees: Some(61_000) };
        assert_eq!(found, [first, Gpu { memory: None, millidegrees: Some(40_000) }]);

        let drm = tempfile::tempdir().unwrap();
        for card in ["card1", "card1-DP-1", "renderD128"] {
            let device = drm.path().join(card).join("device");
            std::fs::create_dir_all(device.join("hwmon/hwmon3")).unwrap();
            for (name, text) in [
                ("mem_info_vram_used", "5\n"),
                ("mem_info_vram_total", "9\n"),
                ("hwmon/hwmon3/temp1_input", "48000\n"),
            ] {
                std::fs::write(device.join(name), text).unwrap();
            }
        }
        assert_eq!(of_amd(drm.path()), [Gpu { memory: Some((5, 9)), millidegrees: Some(48_000) }]);
    }
}
