//! Adds the shadow's learner to the cluster, and removes it. A member is removed only by the ID
//! that the cluster has returned for the shadow. IDs are never used again, so it cannot be another
//! one.

use std::path::Path;
use std::time::Duration;

use client::cluster::Member;
use client::{Client, EtcdError};
use tokio::time::{Instant, sleep};

use super::dir::{Record, ShadowDir};
use super::{cleanup_error, failure, print_line};
use crate::command::migrate::members::{
    Membership, Node, SHADOW_NAME, display_name, explain_error,
};
use crate::exit::Exit;

/// How long `MemberAdd` is retried. etcd rejects it until the members have been connected for five
/// seconds.
const ADD_TIMEOUT: Duration = Duration::from_secs(15);
/// How long `MemberRemove` is retried, which is enough for several elections.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) enum AddError {
    /// The cluster is as it was.
    Rejected(String),
    /// The request may still take effect.
    Indeterminate(String),
}

/// Adds a learner with a URL that no member had, and whose port the caller holds. Returns its ID,
/// and all members.
pub(super) async fn add(client: &Client, peer_url: &str) -> Result<(u64, Vec<Member>), AddError> {
    let deadline = Instant::now() + ADD_TIMEOUT;
    let error = loop {
        match client.member_add_as_learner([peer_url]).await {
            Ok(response) => {
                let missing_member =
                    || AddError::Indeterminate("the cluster did not name the learner".into());
                return Ok((response.member.ok_or_else(missing_member)?.id, response.members));
            }
            Err(error) if is_transient(&error) && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await;
            }
            Err(error) => break error,
        }
    };
    if error.is(EtcdError::TooManyLearners) {
        return Err(AddError::Rejected(format!(
            "the cluster has no room for another learner ({error}); `etcdctl member list` shows those that it has"
        )));
    }
    if !error.may_have_taken_effect() {
        return Err(AddError::Rejected(format!(
            "cannot add the learner: {}",
            explain_error(&error)
        )));
    }
    let members = client.member_list().await.map(|list| list.members).unwrap_or_default();
    let is_shadow = |member: &&Member| {
        member.is_learner && member.name.is_empty() && member.peer_urls == [peer_url]
    };
    match members.iter().find(is_shadow) {
        Some(learner) => Ok((learner.id, members)),
        None => Err(AddError::Indeterminate(format!("the learner may have been added: {error}"))),
    }
}

/// A member's ID is made of its URL and the current second. So within the second in which an
/// earlier shadow was added, the ID is that of a removed member, which the cluster reports as not
/// found.
fn is_transient(error: &client::Error) -> bool {
    error.is(EtcdError::Unhealthy) || error.is(EtcdError::MemberNotFound)
}

/// Waits until each voter has applied the addition. The server fetches the member list from any of
/// them, and does not start if it is not listed.
pub(super) async fn wait_until_applied(voters: &[Node]) {
    for voter in voters {
        // The read is linearizable. A voter that fails it will most likely not respond to the
        // server either.
        let _ = voter.client.member_list().await;
    }
}

/// Removes the member with this ID, through each of `clients` in turn until one succeeds.
pub(super) async fn remove(clients: &[&Client], id: u64) -> Result<(), String> {
    let deadline = Instant::now() + REMOVE_TIMEOUT;
    let mut reason = String::new();
    for (attempt, client) in clients.iter().cycle().enumerate() {
        let Err(error) = client.member_remove(id).await else { return Ok(()) };
        // An earlier attempt or an operator may have removed it.
        let list = client.member_list().await;
        if list.as_ref().is_ok_and(|list| list.members.iter().all(|member| member.id != id)) {
            return Ok(());
        }
        reason = format!("cannot remove the learner {id:x}: {}", explain_error(&error));
        if Instant::now() >= deadline || error.is(EtcdError::PermissionDenied) {
            break;
        }
        if attempt == 0 {
            print_line(&format!("Trying again for {} s: {reason}", REMOVE_TIMEOUT.as_secs()));
        }
        sleep(RETRY_DELAY).await;
    }
    Err(reason)
}

/// Removes the learner and the directory of a shadow that was killed. Returns whether there was
/// one.
pub(super) async fn remove_leftover(client: &Client, path: &Path) -> Result<bool, Exit> {
    let Some(dir) = ShadowDir::open_leftover(path)? else { return Ok(false) };
    if let Some(record) = dir.read()? {
        let membership = Membership::read(client).await?;
        let leftover_id = find_leftover(&record, &membership).map_err(|reason| {
            failure(format!("an earlier shadow has left {}, but {reason}", path.display()))
        })?;
        if let Some(id) = leftover_id {
            remove(&[client], id).await.map_err(|reason| cleanup_error(&reason))?;
            let url = &record.peer_url;
            print_line(&format!(
                "Removed the learner {id:x} at {url}, which an earlier shadow had left."
            ));
        }
    }
    dir.remove()?;
    print_line(&format!("Removed {}, which an earlier shadow had left.", path.display()));
    Ok(true)
}

/// The ID of the recorded learner, if the cluster still has it. Ambiguity is an error.
fn find_leftover(record: &Record, membership: &Membership) -> Result<Option<u64>, String> {
    if record.cluster_id != membership.cluster_id {
        return Err(format!(
            "it belongs to the cluster {:x}. Use the --endpoints of that one, or delete the folder if that cluster is gone",
            record.cluster_id
        ));
    }
    let has_url = |member: &Member| member.peer_urls == [record.peer_url.as_str()];
    let Some(id) = record.member_id else {
        let may_be_shadow =
            |member: &&Member| member.is_learner && member.name.is_empty() && has_url(member);
        return match membership.members.iter().find(may_be_shadow) {
            Some(Member { id, .. }) => Err(format!(
                "it has not recorded its learner. That is probably {id:x} at {}. If you have not added this one yourself, run `etcdctl member remove {id:x}`, and then this command again",
                record.peer_url
            )),
            None => Ok(None),
        };
    };
    let Some(member) = membership.members.iter().find(|member| member.id == id) else {
        return Ok(None);
    };
    if member.is_learner && has_url(member) && ["", SHADOW_NAME].contains(&member.name.as_str()) {
        return Ok(Some(id));
    }
    Err(format!(
        "its learner {id:x} has been promoted or changed since, and is now {} at {}. If the cluster does not need it, run `etcdctl member remove {id:x}`, and then this command again",
        display_name(member),
        member.peer_urls.join(",")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "http://10.0.0.9:2390";

    fn find(member_id: Option<u64>, cluster_id: u64, member: Member) -> Result<Option<u64>, ()> {
        let record = Record { cluster_id: 1, peer_url: URL.to_owned(), member_id };
        find_leftover(&record, &Membership { cluster_id, members: vec![member] }).map_err(drop)
    }

    #[test]
    fn only_the_recorded_and_unchanged_learner_is_a_leftover() {
        let learner = || Member {
            id: 7,
            is_learner: true,
            peer_urls: vec![URL.to_owned()],
            ..Member::default()
        };
        let named = |name: &str| Member { name: name.to_owned(), ..learner() };
        assert_eq!(find(Some(7), 1, learner()), Ok(Some(7)));
        assert_eq!(find(Some(7), 1, named(SHADOW_NAME)), Ok(Some(7)));
        assert_eq!(find(Some(8), 1, named(SHADOW_NAME)), Ok(None), "another shadow");
        assert_eq!(find(None, 1, named("n4")), Ok(None));

        assert_eq!(find(None, 1, learner()), Err(()), "no id was recorded");
        assert_eq!(find(Some(7), 2, learner()), Err(()), "another cluster");
        assert_eq!(find(Some(7), 1, named("n4")), Err(()));
        assert_eq!(find(Some(7), 1, Member { is_learner: false, ..learner() }), Err(()));
        assert_eq!(find(Some(7), 1, Member { peer_urls: Vec::new(), ..learner() }), Err(()));
    }
}
