//! The scenario `restore`: an API server keeps running while its cluster is restored twice from one
//! snapshot with the plain command. Its cache must end up with the restored objects both times.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use harness::server::restore_as;
use harness::{Cluster, Wait, process};

use crate::Setup;
use crate::apiserver::{ApiServer, TIMEOUT};
use crate::rig::{CONFIG_MAPS, bootstrap, map, start, success};

const SAVED: Range<usize> = 0..10;
/// The maps that replace those after the snapshot.
const LOST: Range<usize> = 5..20;

pub(crate) fn run(setup: &Setup, work: &Path) -> Result<(), String> {
    let mut cluster = bootstrap(setup, work, &[])?;
    let server = start(setup, &cluster, &[], &work.join("apiserver"))?;
    for number in SAVED {
        success(server.request("POST", CONFIG_MAPS, &map(number, 0, 1))?)?;
    }
    let snapshot = work.join("snapshot.db");
    let mut save = Command::new(&setup.etcdctl);
    save.args(["--endpoints", &cluster.endpoint(0), "snapshot", "save"]).arg(&snapshot);
    process::succeed(&mut save, TIMEOUT)?;

    for _ in 0..2 {
        for number in SAVED {
            success(server.request("DELETE", &format!("{CONFIG_MAPS}/m{number}"), "")?)?;
        }
        for number in LOST {
            success(server.request("POST", CONFIG_MAPS, &map(number, 1, 1))?)?;
        }
        wait_for_cache(&server, LOST, 1)?;

        restore(setup, &mut cluster, &snapshot)?;
        wait_for_cache(&server, SAVED, 0)?;
        // Only a watch that runs again can bring this map into the cache.
        success(server.request("POST", CONFIG_MAPS, &map(SAVED.end, 0, 1))?)?;
        wait_for_cache(&server, SAVED.start..SAVED.end + 1, 0)?;
        success(server.request("DELETE", &format!("{CONFIG_MAPS}/m{}", SAVED.end), "")?)?;
    }
    Ok(())
}

fn restore(setup: &Setup, cluster: &mut Cluster, snapshot: &Path) -> Result<(), String> {
    let members = Vec::from_iter(cluster.servers().map(|server| server.member.clone()));
    for (index, member) in members.iter().enumerate() {
        cluster.kill(index);
        fs::remove_dir_all(&member.dir).map_err(|e| format!("{}: {e}", member.dir.display()))?;
        let mut command = Command::new(&setup.etcdutl);
        command.args(["snapshot", "restore"]).arg(snapshot);
        process::succeed(restore_as(&mut command, member, &members), TIMEOUT)?;
    }
    cluster.start_all()
}

/// Waits until the API server's cache has exactly these maps, with the data of `round`.
fn wait_for_cache(server: &ApiServer, numbers: Range<usize>, round: usize) -> Result<(), String> {
    Wait::new(TIMEOUT).until("the maps in the cache", || {
        let list =
            success(server.request("GET", &format!("{CONFIG_MAPS}?resourceVersion=0"), "")?)?;
        let is_exact = numbers.clone().all(|number| list.contains(&format!("\"m{number}\"")))
            && list.matches("round ").count() == numbers.len()
            && list.matches(&format!("round {round}.")).count() == numbers.len();
        if is_exact { Ok(()) } else { Err(list) }
    })
}
