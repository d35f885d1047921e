//! A program that asks whether another cluster has taken over from its member.

use server::{Config, Member};

use crate::support::member_config;

const _: usize = Config::FRONT_DOOR_THREADS_MAX;

#[test]
fn a_new_member_is_not_superseded() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let member = Member::start(&member_config(folder.path()))?;
    assert!(!member.state().is_superseded());
    member.stop();
    Ok(())
}
