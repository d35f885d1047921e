//! Reads a member's command line from `/debug/vars`. For etcd, that is all that shows of its
//! settings.

use client::Client;
use serde::Deserialize;

use crate::state::Member;

#[derive(Deserialize)]
struct Vars {
    cmdline: Vec<String>,
}

/// The command line of the member at `url`, which begins with the binary; `None` if it is not
/// served there.
pub async fn command_line(client: &Client, url: &str) -> Option<Vec<String>> {
    let response = client.http(url, "/debug/vars", None).await.ok()?;
    parse(&response.body).ok()
}

/// The command line in a response of `/debug/vars`.
pub(crate) fn parse(body: &[u8]) -> serde_json::Result<Vec<String>> {
    serde_json::from_slice(body).map(|Vars { cmdline }| cmdline)
}

/// The ID of the member, if its command line is served and has `--force-new-cluster`.
pub(super) async fn id_if_forced(client: &Client, member: &Member) -> Option<u64> {
    let arguments = command_line(client, &member.observation.as_ref().ok()?.url).await?;
    forces_new_cluster(&arguments).then_some(member.entry.id)
}

/// As in Go, a flag has one or two dashes, and its last value counts. A configuration file replaces
/// all flags.
fn forces_new_cluster(arguments: &[String]) -> bool {
    let mut is_forced = false;
    for flag in arguments.iter().filter_map(|argument| argument.strip_prefix('-')) {
        let flag = flag.strip_prefix('-').unwrap_or(flag);
        match flag.split_once('=').unwrap_or((flag, "true")) {
            ("force-new-cluster", value) => is_forced = gotext::parse_bool(value).unwrap_or(false),
            ("config-file", path) if !path.is_empty() => return false,
            _ => {}
        }
    }
    is_forced
}

#[cfg(test)]
mod tests {
    use super::forces_new_cluster;

    #[test]
    fn the_flag_is_read_as_etcd_reads_it() {
        for (line, expected) in [
            ("etcd --name a", false),
            ("etcd --force-new-cluster --name a", true),
            ("etcd -force-new-cluster=T", true),
            ("etcd --force-new-cluster=false", false),
            ("etcd --force-new-cluster --force-new-cluster=0", false),
            ("etcd --name force-new-cluster", false),
            ("etcd --force-new-cluster --config-file etcd.yml", false),
            ("etcd --force-new-cluster --config-file=", true),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(forces_new_cluster(&arguments), expected, "{line}");
        }
    }
}
