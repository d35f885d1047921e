//! Part `migrate`: `etcdctl migrate` and `--max-cluster-version`, with clusters of etcd's own servers.
//!
//! [`journey`] goes from etcd 3.5 and 3.6 to ours and back, as docs/tasks/migration.md describes it. [`shadows`] gives the shadow
//! changed data, TLS and users, and [`mistakes`] gives both commands clusters that they must leave as they are.
//! [`releases`] has members whose release is not safe beside ours.

mod journey;
mod mistakes;
mod releases;
mod shadows;
mod trial;

use harness::{Outcome, run_parallel};

use self::trial::Trial;
use crate::Setup;
use crate::story::{Kind, RELEASE_35};

type Story = fn(&mut Trial<'_>) -> Result<(), String>;

/// The name, the server of the founders, and the story.
const STORIES: [(&str, Kind, Story); 12] = [
    ("3.5 and back", Kind::Etcd35, journey::there_and_back),
    ("3.5.1 and back", Kind::Etcd351, journey::there_and_back),
    ("3.6 and back", Kind::Etcd36, journey::there_and_back),
    ("closing", Kind::Etcd36, journey::close_the_way_back),
    ("leader of 3.7", Kind::Etcd37, journey::hold_under_a_leader_of_etcd),
    ("unsafe release", Kind::Etcd351, releases::run),
    ("mistakes", Kind::Etcd35, mistakes::run),
    ("difference", Kind::Etcd35, shadows::planted_difference),
    ("users of 3.5", Kind::Etcd35, shadows::tls_and_users),
    ("users of 3.5.1", Kind::Etcd351, shadows::tls_and_users),
    ("users of 3.7", Kind::Etcd37, shadows::tls_and_users),
    ("promotion", Kind::Ours, shadows::promotion),
];

pub(crate) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    setup.tools.last_release()?;
    setup.tools.release(RELEASE_35)?;
    let etcdctl = setup.our_tool("etcdctl")?;
    // The tools report it if 3.5.1 is missing.
    let stories = STORIES.into_iter().enumerate().filter(|(_, (name, kind, _))| {
        name.starts_with(&setup.tools.only) && (*kind != Kind::Etcd351 || setup.tools.has_35())
    });
    let tell = |(number, (name, kind, story)): (usize, (&'static str, Kind, Story))| {
        // The path is short, because the shadow has sockets in it.
        let mut trial =
            Trial::new(setup, &etcdctl, setup.work.join(number.to_string()), name, kind);
        if let Err(why) = story(&mut trial) {
            trial.case("the rest", Err(why));
        }
        trial.cases.results
    };
    for (case, result) in run_parallel(stories, 2, tell).into_iter().flatten() {
        outcome.case(&case, result);
    }
    Ok(())
}
