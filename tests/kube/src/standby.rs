//! An API server goes through a planned switchover and through a failover, with voters of ours and
//! of etcd.

pub(crate) mod latency;
mod sites;
mod watcher;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread;

use harness::{Wait, tools};

use self::sites::{PRIMARY, SECONDARY, Sites};
use self::watcher::{OBJECTS, Watcher};
use crate::Setup;
use crate::apiserver::{ApiServer, TIMEOUT};

/// The number of objects that each part of a scenario creates.
const BATCH: usize = 20;

pub(crate) fn move_quorate(setup: &Setup, work: &Path) -> Result<(), String> {
    Scenario::start(setup, &setup.quorate, work)?.switch_over()
}

pub(crate) fn move_etcd(setup: &Setup, work: &Path) -> Result<(), String> {
    Scenario::start(setup, &etcd()?, work)?.switch_over()
}

pub(crate) fn takeover_quorate(setup: &Setup, work: &Path) -> Result<(), String> {
    Scenario::start(setup, &setup.quorate, work)?.take_over()
}

pub(crate) fn takeover_etcd(setup: &Setup, work: &Path) -> Result<(), String> {
    Scenario::start(setup, &etcd()?, work)?.take_over()
}

fn etcd() -> Result<PathBuf, String> {
    let binary = tools::folders()?.bin("etcd");
    if !binary.exists() {
        tools::prepare(&mut Vec::new())?;
    }
    Ok(binary)
}

struct Scenario {
    sites: Sites,
    /// It has the endpoints of both sites, and is never restarted.
    apiserver: ApiServer,
    watcher: Watcher,
    /// The objects that must exist.
    expected: BTreeSet<String>,
}

impl Scenario {
    fn start(setup: &Setup, voter: &Path, work: &Path) -> Result<Self, String> {
        let mut sites = Sites::bootstrap(setup, voter, work)?;
        sites.add_standbys(&[])?;
        let endpoints = sites.urls(PRIMARY.start..SECONDARY.end);
        let apiserver =
            ApiServer::start(&setup.apiserver, &setup.certificates, &endpoints, &[], work)?;
        let watcher = Watcher::list(&apiserver)?;
        let mut scenario = Self { sites, apiserver, watcher, expected: BTreeSet::new() };
        scenario.create_and_watch("before")?;
        Ok(scenario)
    }

    fn switch_over(mut self) -> Result<(), String> {
        thread::scope(|scope| {
            let moving = scope.spawn(|| self.sites.etcdctl(SECONDARY, "standby move --yes"));
            while !moving.is_finished() {
                let name = format!("during-{}", self.expected.len());
                create(&self.apiserver, &name)?;
                self.expected.insert(name);
            }
            moving.join().expect("the thread only runs a program").map(|text| print!("{text}"))
        })?;
        PRIMARY.for_each(|number| self.sites.kill(number));
        self.create_and_watch("after")?;
        match self.watcher.relists {
            0 => self.check_end(),
            _ => Err("the watcher had to list again after a move".to_owned()),
        }
    }

    fn take_over(mut self) -> Result<(), String> {
        self.lose_writes()?;
        let text = self.sites.etcdctl(SECONDARY, "standby takeover --yes")?;
        print!("{text}");
        self.create_and_watch("after")?;
        self.check_end()?;

        // The API server must not reach the old members when they return.
        drop(self.apiserver);
        // Those of quorate are fenced, so they do not become healthy.
        PRIMARY.into_iter().try_for_each(|number| self.sites.launch(number))?;
        let (_, command) = text.trim().rsplit_once(" etcdctl ").ok_or("no advice")?;
        let list = || self.sites.etcdctl(PRIMARY, command);
        let lost = Wait::new(TIMEOUT).until("the old members", list)?;
        let retained = self
            .sites
            .etcdctl(SECONDARY, "get --prefix --keys-only /registry/configmaps/default/")?;
        let counts = |text: &str| {
            ["lost", "after"].map(|prefix| text.matches(&format!("/default/{prefix}-")).count())
        };
        match [counts(&lost), counts(&retained)] {
            [[BATCH, 0], [0, BATCH]] => Ok(()),
            _ => Err(format!("the old members report:\n{lost}\nThe new cluster has:\n{retained}")),
        }
    }

    /// Ends the primary site after changes that the watcher has seen, and the standbys have not.
    fn lose_writes(&mut self) -> Result<(), String> {
        let replicated = self.expected.clone();
        SECONDARY.into_iter().try_for_each(|number| self.sites.stop_when_current(number))?;
        change(&self.apiserver, "DELETE", &format!("{OBJECTS}/before-0"), "", [200, 404])?;
        self.expected.remove("before-0");
        self.create_and_watch("lost")?;
        PRIMARY.for_each(|number| self.sites.kill(number));
        self.expected = replicated;
        SECONDARY.into_iter().try_for_each(|number| self.sites.launch(number))?;
        let status = || self.sites.etcdctl(SECONDARY, "endpoint status");
        Wait::new(TIMEOUT).until("the standbys", status).map(drop)
    }

    /// Creates objects, and waits until the watcher has exactly the expected ones.
    fn create_and_watch(&mut self, prefix: &str) -> Result<(), String> {
        for number in 0..BATCH {
            let name = format!("{prefix}-{number}");
            create(&self.apiserver, &name)?;
            self.expected.insert(name);
        }
        Wait::new(TIMEOUT).until("the watcher", || {
            self.watcher.follow(&self.apiserver)?;
            self.watcher.compare(&self.expected)
        })
    }

    fn check_end(&self) -> Result<(), String> {
        Wait::new(TIMEOUT)
            .until("a list", || Watcher::list(&self.apiserver))?
            .compare(&self.expected)?;
        let Watcher { relists, .. } = self.watcher;
        println!(
            "kube: the watcher has all {} objects and no others; further lists: {relists}",
            self.expected.len()
        );
        Ok(())
    }
}

fn create(apiserver: &ApiServer, name: &str) -> Result<(), String> {
    change(
        apiserver,
        "POST",
        OBJECTS,
        &format!(r#"{{"metadata":{{"name":"{name}"}}}}"#),
        [201, 409],
    )
}

/// Retries a request until it has one of two statuses: that of success, or that which shows the
/// success of an earlier attempt.
fn change(
    apiserver: &ApiServer,
    method: &str,
    path: &str,
    json: &str,
    statuses: [u16; 2],
) -> Result<(), String> {
    Wait::new(TIMEOUT).until(path, || {
        let response = apiserver.request(method, path, json)?;
        if statuses.contains(&response.status) { Ok(()) } else { Err(response.body) }
    })
}
