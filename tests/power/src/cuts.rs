//! Cuts the power in a recording, and checks the member that starts on what is left.

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::time::Instant;

use api::etcdserverpb::PutRequest;
use fastrand::Rng;
use harness::process;

use crate::client::Client;
use crate::disk::{Disk, Image, Loss};
use crate::host::MOUNT_POINTS;
use crate::recorder::{MEMBER_UNDER_TEST, Phase, Recording};
use crate::setup::Setup;
use crate::writer::LostRevisions;
use crate::{Result, TIMEOUT};

/// A power cut, which hits all disks at the same instant.
struct Cut {
    time: Instant,
    losses: Vec<Loss>,
    images: Vec<Image>,
}

impl Cut {
    /// Cuts just before a flush ends, when most is at stake, or at the end of the period.
    fn draw(disks: &[Disk], period: &Range<Instant>, rng: &mut Rng) -> Self {
        // The disk is drawn first, because that of the WAL has far more flushes.
        let mut times = disks[rng.usize(..disks.len())].flushes.clone();
        times.retain(|time| period.contains(time));
        times.push(period.end);
        let time = times[rng.usize(..times.len())];
        let mut cut = Self { time, losses: Vec::new(), images: Vec::new() };
        for disk in disks {
            let loss = Loss::KINDS[rng.usize(..Loss::KINDS.len())];
            cut.losses.push(loss);
            cut.images.push(disk.cut(time, loss, &mut rng.fork()));
        }
        cut
    }
}

/// What a member has done to its disks after a cut, until its first write.
struct Recovery {
    disks: Vec<Disk>,
    time: Range<Instant>,
}

pub(crate) struct Checker<'a> {
    pub(crate) setup: &'a Setup<'a>,
    pub(crate) recording: &'a Recording,
}

impl Checker<'_> {
    /// Cuts the power in a phase, and again during the recovery. `name` is that of the images after
    /// a failure.
    pub(crate) fn check_cut(&self, phase: &Phase, name: &str, rng: &mut Rng) -> Result {
        let first = Cut::draw(&self.recording.disks, &phase.time, rng);
        let recovery = self.recover_or_save(&first, first.time, name)?;
        // The stale peer's disk is not recorded, so its state at the instant of a second cut is
        // unknown.
        if self.recording.stale_peer.is_none() {
            let second = Cut::draw(&recovery.disks, &recovery.time, rng);
            self.recover_or_save(&second, first.time, &format!("{name}-recovery"))?;
        }
        Ok(())
    }

    /// Succeeds only if a member starts without acknowledged writes. Other failures do not show
    /// that a loss would be found.
    pub(crate) fn check_control(&self, rng: &mut Rng) -> Result {
        let mut last = "nothing was lost".into();
        for phase in &self.recording.phases {
            let cut = |disk: &Disk| disk.cut(phase.time.end, Loss::All, rng);
            let images: Vec<Image> = self.recording.disks.iter().map(cut).collect();
            match self.recover(&images, phase.time.end) {
                Ok(_) => {}
                Err(error) if error.is::<LostRevisions>() => {
                    println!("    as expected with --unsafe-no-fsync, {error}");
                    return Ok(());
                }
                Err(error) => last = error,
            }
        }
        Err(format!("a member with --unsafe-no-fsync must lose writes, but: {last}").into())
    }

    fn recover_or_save(
        &self,
        cut: &Cut,
        acknowledged_until: Instant,
        name: &str,
    ) -> Result<Recovery> {
        let error = match self.recover(&cut.images, acknowledged_until) {
            Ok(recovery) => return Ok(recovery),
            Err(error) => error,
        };
        for (image, disk) in cut.images.iter().zip(MOUNT_POINTS) {
            image.save(&self.setup.dir.join(format!("{name}.{disk}.img")))?;
        }
        Err(format!("after losing {:?}, saved as {name}.*.img: {error}", cut.losses).into())
    }

    fn recover(&self, images: &[Image], acknowledged_until: Instant) -> Result<Recovery> {
        let Self { setup, recording } = self;
        let host = setup.boot(images)?;
        let mut cluster = setup.cluster(&host, recording.member.clone())?;
        if let Some(stale_peer) = &recording.stale_peer {
            let copy = setup.dir.join("witness-copy");
            let _ = fs::remove_dir_all(&copy);
            let mut cp = Command::new("cp");
            process::succeed(
                cp.args(["-a", "--sparse=always"]).args([&stale_peer.dir, &copy]),
                TIMEOUT,
            )?;
            cluster.add(stale_peer.with_dir(copy));
        }
        let start = Instant::now();
        cluster.start_all()?;
        let client = Client::connect(&cluster.endpoint(MEMBER_UNDER_TEST))?;
        for writer in &recording.writers {
            writer.check(&client, acknowledged_until)?;
        }
        client.call::<()>("KV/Put", &PutRequest { key: "after".into(), ..Default::default() })?;
        let time = start..Instant::now();
        drop(cluster);

        let mut verify = host.command(&setup.binaries.etcdutl);
        process::succeed(
            verify.arg("verify").arg(setup.data_dir()).args(setup.wal_flag()),
            TIMEOUT,
        )?;
        Ok(Recovery { disks: host.shut_down()?, time })
    }
}
