//! Runs `conformance/go/cmd/soakclient`, which checks writes and watches, and churns connections,
//! watches and leases.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::certificates::Certificates;
use harness::process::{KillOnDrop, last_lines, wait_within};

use crate::members::Members;
use crate::options::Options;
use crate::{Result, TIMEOUT};

pub(crate) struct GoClient {
    child: KillOnDrop,
    log: PathBuf,
}

impl GoClient {
    pub(crate) fn start(
        binary: &Path,
        members: &Members,
        certificates: &Certificates,
        options: &Options,
    ) -> Result<Self> {
        let log = options.out.join("client.log");
        let file = File::create(&log)?;
        let mut command = Command::new(binary);
        command.arg("-cacert").arg(certificates.crt("ca"));
        command.arg("-cert").arg(certificates.crt("root"));
        command.arg("-key").arg(certificates.key("root"));
        command.arg(format!("-seed={}", options.seed));
        command.arg(format!("-connections={}", options.connections));
        // These save CPU time, which the members need more.
        command.args(members.endpoints()).env("GOMAXPROCS", "1").env("GOGC", "800");
        command.stdin(Stdio::piped()).stdout(file.try_clone()?).stderr(file);
        Ok(Self { child: KillOnDrop::spawn(&mut command)?, log })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.0.id()
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        !matches!(self.child.0.try_wait(), Ok(None))
    }

    /// Lets the client make its last checks, and prints its totals.
    pub(crate) fn finish(mut self) -> Result {
        // If the client has ended already, its log says why.
        let _ = writeln!(self.child.0.stdin.as_ref().ok_or("it has no input")?);
        let code = wait_within(&mut self.child.0, TIMEOUT, Duration::from_millis(100))?;
        let log = fs::read_to_string(&self.log)?;
        if code.ok_or("its last checks do not end")? != 0 {
            return Err(last_lines(&log, 3).into());
        }
        println!(
            "soak: Go's client: some calls are meant to fail, by short deadlines and disturbances"
        );
        for line in log.lines() {
            println!("soak: Go's client: {line}");
        }
        Ok(())
    }
}
