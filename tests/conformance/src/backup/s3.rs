//! Part `backup-s3`: an encrypted backup, a prune and a restore with a real S3 server, in a plain,
//! a versioned and a locked bucket. etcd must serve the cluster's keys from each restored
//! directory.

use std::fs::{self};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use age::secrecy::ExposeSecret;
use harness::process::{self, Process};
use harness::seaweed::Seaweed;
use harness::server::{Member, Server};
use harness::{Outcome, run_parallel, wait_for};

use super::{Result, TIMEOUT, json};
use crate::Setup;

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
    <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";

pub(crate) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let tool = &setup.our_tool("etcdutl")?;
    let s3 = &Seaweed::start("127.0.0.1", &setup.work.join("seaweed"))
        .map_err(|error| error.to_string())?;
    let results = run_parallel(vec!["plain", "versioned", "locked"], 3, |bucket| {
        let fixture = Fixture { setup, tool, s3, bucket, dir: setup.work.join(bucket) };
        (bucket, fixture.run().map_err(|error| error.to_string()))
    });
    for (bucket, result) in results {
        outcome.case(&format!("backup, prune and restore in a {bucket} bucket"), result);
    }
    Ok(())
}

/// The run with one kind of bucket.
struct Fixture<'a> {
    setup: &'a Setup<'a>,
    tool: &'a Path,
    s3: &'a Seaweed,
    bucket: &'static str,
    dir: PathBuf,
}

impl Fixture<'_> {
    fn run(&self) -> Result {
        fs::create_dir_all(&self.dir)?;
        self.create_bucket()?;
        let key = age::pq::Identity::generate();
        fs::write(self.dir.join("key"), key.to_string().expose_secret())?;
        fs::write(self.dir.join("recipients"), key.to_public().to_string())?;
        let member = Member::new(self.dir.join("data"));
        let server = Server::start(self.setup.quorate, &member, &[])?;
        let expected = self.record(&member)?;
        server.kill();

        let pruned = json(&mut self.backup("prune --keep 0s --merge-after 0"))?;
        let has_worked =
            pruned["objects"].as_u64() > Some(0) && pruned["merged_segments"].as_u64() > Some(1);
        if !has_worked || pruned["keeps_versions"] != (self.bucket != "plain") {
            return Err(format!("unexpected result of the prune: {pruned}").into());
        }
        process::succeed(&mut self.backup("verify"), TIMEOUT)?;
        self.expect_failure("restore --data-dir restored", "no private key was given")?;
        self.expect_failure(
            "restore --data-dir restored --identity key --at 2",
            "not in the backup",
        )?;
        process::succeed(&mut self.backup("restore --data-dir restored --identity key"), TIMEOUT)?;

        let member = member.with_dir(self.dir.join("restored"));
        let _server = Server::start(&self.setup.tools.bin("etcd"), &member, &[])?;
        let restored = self.keys(&member)?;
        if restored != expected {
            return Err(format!("the restored keys are {restored}, and not {expected}").into());
        }
        Ok(())
    }

    fn create_bucket(&self) -> Result {
        let bucket = self.bucket;
        if bucket == "locked" {
            self.s3.put(bucket, &["x-amz-bucket-object-lock-enabled: true"], "")?;
            return self.s3.put(&format!("{bucket}?object-lock="), &[], RETENTION);
        }
        self.s3.put(bucket, &[], "")?;
        if bucket == "versioned" {
            self.s3.put(&format!("{bucket}?versioning="), &[], VERSIONING)?;
        }
        Ok(())
    }

    /// Follows a member through two base snapshots and a segment for each write. Returns the
    /// member's keys at the end.
    fn record(&self, member: &Member) -> Result<serde_json::Value> {
        let mut follow =
            self.backup("follow --recipients-file recipients --flush-interval 100ms --work-dir .");
        follow.args(["--endpoints", &member.endpoint()]);
        let follower = Process::spawn_to(&self.dir.join("follower.log"), &mut follow)?;
        self.wait_for(0, 1)?;
        for revision in 2..=8 {
            self.etcdctl(member, &format!("put key-{} value-{revision}", revision % 5))?;
            self.wait_for(0, revision)?;
            if revision == 3 {
                self.etcdctl(member, "role add reader")?;
                self.wait_for(1, revision)?;
            }
        }
        drop(follower);
        self.keys(member)
    }

    /// Waits until the base snapshot with this index restores a revision.
    fn wait_for(&self, base: usize, revision: i64) -> Result {
        let is_stored = || {
            let timeline = json(&mut self.backup("list")).ok()?;
            (timeline["bases"][base]["last_revision"] == revision).then_some(())
        };
        let log = self.dir.join("follower.log");
        Ok(wait_for(TIMEOUT, Duration::from_millis(100), is_stored)
            .ok_or_else(|| format!("revision {revision} is not stored; see {}", log.display()))?)
    }

    fn keys(&self, member: &Member) -> Result<serde_json::Value> {
        let mut response: serde_json::Value =
            serde_json::from_str(&self.etcdctl(member, "get key --prefix -w json")?)?;
        Ok(response["kvs"].take())
    }

    fn etcdctl(&self, member: &Member, line: &str) -> Result<String> {
        Ok(process::succeed(
            self.setup.tools.etcdctl(&member.endpoint()).args(line.split(' ')),
            TIMEOUT,
        )?)
    }

    fn expect_failure(&self, line: &str, reason: &str) -> Result {
        match process::succeed(&mut self.backup(line), TIMEOUT) {
            Err(error) if error.contains(reason) => Ok(()),
            result => Err(format!("`{line}` must fail with {reason:?}: {result:?}").into()),
        }
    }

    fn backup(&self, line: &str) -> Command {
        let mut tool = Command::new(self.tool);
        let mut args = line.split(' ');
        tool.env_clear().envs(self.s3.variables()).current_dir(&self.dir);
        tool.arg("backup").args(args.next()).arg(format!("s3://{}/etcd", self.bucket)).args(args);
        tool
    }
}
