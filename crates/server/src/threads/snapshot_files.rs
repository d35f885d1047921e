//! The thread that saves the files of local snapshots, so that their fsyncs hold up no append. It
//! passes each snapshot on to the disk thread, which records it.

use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;

use platform::Clock as _;
use raft::Snapshot;
use replica::DiskInput;
use wal::snap::Snapshotter;

use crate::LaunchError;
use crate::shared::Shared;
use crate::shared::fatal::fatal;
use crate::shared::spawn::start_thread;
use crate::storage::SystemDisk;
use crate::storage::metered_disk::{Metered, MeteredDisk};

/// Starts the thread and returns its queue. The thread exits once consensus has stopped.
pub(crate) fn start(
    shared: &Shared<'_>,
    to_disk: Sender<DiskInput>,
) -> Result<(Sender<Snapshot>, JoinHandle<()>), LaunchError> {
    let (queue, snapshots) = mpsc::channel();
    let clock = shared.clock;
    let metrics = Arc::clone(&shared.metrics);
    let disk = MeteredDisk::new(SystemDisk::default(), Metered::new(clock));
    let mut meter = disk.layer().meter();
    let snapshotter = Snapshotter::new(disk, &shared.config.files().snap_dir());
    let run = move || {
        for snapshot in snapshots {
            let started_at = clock.monotonic();
            let input = DiskInput::save_file(&snapshotter, snapshot)
                .unwrap_or_else(|error| fatal(error.context, &error.source));
            let took = clock.monotonic() - started_at;
            let io_time = meter.take();
            let marshalling = took.saturating_sub(io_time.writes + io_time.syncs).as_secs_f64();
            metrics.debugging_snap_save_total_duration_seconds.observe(took.as_secs_f64());
            metrics.debugging_snap_save_marshalling_duration_seconds.observe(marshalling);
            metrics.snap_fsync_duration_seconds.observe(io_time.syncs.as_secs_f64());
            // A closed queue means that the disk thread has failed, and has logged why.
            let _ = to_disk.send(input);
        }
    };
    Ok((queue, start_thread("snapshot-files", run)?))
}
