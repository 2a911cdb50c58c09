//! A machine with GPUs, as a stand-in for `nvidia-smi` shows them.

use super::project::begin;
use crate::support::{SWELL, free_address, read, set_mode};

#[test]
fn versions_that_do_not_fit_together_are_switched_in_turn_and_the_deployment_says_so() {
    let mut fleet = begin(1);
    fleet.write("bin/nvidia-smi", "#!/bin/sh\necho '20000, 24564, 61'");
    set_mode(fleet.path("bin/nvidia-smi"), 0o755);
    let command = format!("PATH={}:/usr/bin:/bin {SWELL} agent", fleet.path("bin").display());
    fleet.machine_mut(0).program = "env".into();
    fleet.machine_mut(0).command = command;
    fleet.crash_and_restart(0);

    let address = free_address();
    let deploy = |version: &str, resources: &str, parts: &[&str]| {
        // A version that starts beside another does not get the lock.
        let script =
            "cd $CACHE_DIRECTORY; exec 9>gpu; flock -n 9 && echo $SWELL_VERSION >>alone; exec sleep 600";
        let definition = format!(
            "name = 'jobs'\nrun = ['sh', '-c', '{script}']\nports.http = '{address}'\n[resources]\n{resources}"
        );
        fleet.write_all(&[("jobs/component.toml", definition.as_str()), ("jobs/version", version)]);
        fleet.says(&format!("deploy jobs --yes --plan quick.toml --release-version {version}"), 0, parts)
    };
    deploy("1", "gpus = 1", &[]);
    deploy("2", "gpus = 1", &["has drained jobs and switched in turn, since it wants 1 GPU, and 0 are free"]);
    let text = deploy("3", "gpus = 1\ngpu_memory = '4 GiB'", &[]);
    assert!(!text.contains("has drained"), "{text}");
    assert_eq!(read(fleet.machine(0).data("cache/jobs/alone")), "1\n2\n");
}
