//! Tests RBAC in a mixed cluster. Whichever member is asked and whichever leads, all must have the
//! same users, give the same permissions, accept each other's tokens, and store the same bytes.

use harness::server::http_post;

use super::{Fixture, Kind, WAIT, ensure, finish};
use crate::database;

const ROOT: &str = "root:root";
/// Makes hashing cheap, because it is not what these scenarios test.
const CHEAP_BCRYPT: &str = "--bcrypt-cost=4";
/// The buckets in which etcd keeps users and roles.
const BUCKETS: [&[u8]; 3] = [b"auth", b"authRoles", b"authUsers"];
/// Keys with different permissions for the users.
const KEYS: [&str; 4] = ["a/1", "b/1", "c", "z"];

impl Fixture<'_> {
    /// Lets each kind lead while users are made through members of both kinds, and compares all
    /// members.
    pub(super) fn run_with_users(&mut self, kinds: [Kind; 3]) -> Result<(), String> {
        self.cluster.flags.push(CHEAP_BCRYPT.to_owned());
        self.bootstrap(&kinds)?;
        let etcd = 0;
        let quorate = 2;
        self.etcdctl(quorate, &["user", "add", ROOT])?;
        self.etcdctl(etcd, &["user", "grant-role", "root", "root"])?;
        let mut users = Vec::new();
        for leader in [etcd, quorate] {
            let title = format!("{} leads", kinds[leader].name());
            self.transfer_leadership(leader)?;
            for via in [etcd, quorate] {
                let user = format!("u{leader}{via}");
                self.make_user(via, &user)?;
                users.push(user);
            }
            if leader == etcd {
                self.etcdctl(quorate, &["auth", "enable"])?;
                self.user = Some(ROOT);
            }
            let result = self.expect_same_users(&users);
            self.cases.add(&format!("{title}: all list the same users and roles"), result);
            let result = users.iter().try_for_each(|user| self.expect_same_permissions(user));
            self.cases.add(&format!("{title}: all give the same permissions"), result);
            let result = self.shared_tokens(&users[0]);
            self.cases.add(&format!("{title}: all take each other's tokens"), result);
            self.check_hashes(&title)?;
        }
        let result = self.deleted_users();
        self.cases.add("who is deleted through one is lost to all", result);
        self.etcdctl(etcd, &["auth", "disable"])?;
        self.user = None;
        WAIT.until("open cluster", || self.write_and_read("open"))?;
        self.etcdctl(etcd, &["auth", "enable"])?;
        self.user = Some(ROOT);
        self.catch_up(etcd, quorate)?;
        self.catch_up(quorate, etcd)?;
        self.kill_leader(quorate)?;
        let result =
            self.expect_same_users(&users).and_then(|()| self.expect_same_permissions(&users[1]));
        self.cases.add("behind snapshots and a kill: the same users and permissions", result);
        let result = self.expect_same_buckets();
        self.cases.add("all store the same bytes", result);
        Ok(())
    }

    /// Migrates a cluster with users from etcd to ours and back, while clients write.
    pub(super) fn migrate_with_users(&mut self) -> Result<(), String> {
        self.cluster.flags.push(CHEAP_BCRYPT.to_owned());
        let kinds = [Kind::Etcd37; 3];
        self.bootstrap(&kinds)?;
        self.etcdctl(0, &["user", "add", ROOT])?;
        self.etcdctl(0, &["user", "grant-role", "root", "root"])?;
        self.make_user(1, "u")?;
        self.etcdctl(0, &["auth", "enable"])?;
        self.user = Some(ROOT);
        self.migrate_members_and_roll_back(kinds)?;
        let result = self
            .expect_same_users(&["u".to_owned()])
            .and_then(|()| self.expect_same_permissions("u"));
        self.cases.add("the same users and permissions as before", result);
        let result = self.expect_same_buckets();
        self.cases.add("all store the same bytes", result);
        Ok(())
    }

    /// Makes a user who may read `a/`, read and write `b/`, and write `c`. The role has the same
    /// name.
    fn make_user(&self, via: usize, name: &str) -> Result<(), String> {
        let password = format!("{name}:p");
        let steps: [&[&str]; 6] = [
            &["role", "add", name],
            &["role", "grant-permission", name, "read", "a/", "--prefix"],
            &["role", "grant-permission", name, "readwrite", "b/", "--prefix"],
            &["role", "grant-permission", name, "write", "c"],
            &["user", "add", &password],
            &["user", "grant-role", name, name],
        ];
        steps.into_iter().try_for_each(|args| self.etcdctl(via, args).map(drop))
    }

    fn expect_same_users(&self, users: &[String]) -> Result<(), String> {
        let mut queries = vec![vec!["user", "list"], vec!["role", "list"]];
        for user in users {
            queries.push(vec!["user", "get", user, "--detail"]);
        }
        queries.into_iter().try_for_each(|args| self.expect_same_response(&args))
    }

    /// Checks that all running members give the same response.
    fn expect_same_response(&self, args: &[&str]) -> Result<(), String> {
        WAIT.until("common answer", || {
            let results = self.cluster.running().into_iter().map(|index| self.etcdctl(index, args));
            let responses: Vec<String> = results.collect::<Result<_, _>>()?;
            let is_common = responses.iter().all(|response| *response == responses[0]);
            ensure(is_common, || format!("{args:?}: {responses:?}"))
        })
    }

    /// Checks at each member which keys a user may read and write.
    fn expect_same_permissions(&self, user: &str) -> Result<(), String> {
        let credentials = format!("{user}:p");
        let denied = |via: usize, args: &[&str]| {
            let mut command = self.command(&self.cluster.endpoint(via));
            match finish(command.env("ETCDCTL_USER", &credentials).args(args)) {
                Ok(_) => Ok(false),
                Err(reason) if reason.contains("permission denied") => Ok(true),
                Err(reason) => Err(reason),
            }
        };
        let expected = [(false, true), (false, false), (true, false), (true, true)];
        for index in self.cluster.running() {
            for (key, expected) in KEYS.into_iter().zip(expected) {
                let got = (denied(index, &["get", key])?, denied(index, &["put", key, "v"])?);
                if got != expected {
                    let kind = self.kinds[index].name();
                    return Err(format!(
                        "{kind}: {user} is denied reads and writes of {key}: {got:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that each member accepts the tokens of all members.
    fn shared_tokens(&self, user: &str) -> Result<(), String> {
        for issuer in self.cluster.running() {
            let token = self.token(issuer, user)?;
            for via in self.cluster.running() {
                WAIT.until("entry", || self.get_with(via, &token))?;
            }
        }
        Ok(())
    }

    fn token(&self, member: usize, user: &str) -> Result<String, String> {
        let credentials = format!("{{\"name\":\"{user}\",\"password\":\"p\"}}");
        let port = self.cluster.member(member).client_port;
        let response =
            http_post(port, "/v3/auth/authenticate", &credentials).map_err(|e| e.to_string())?;
        let token = response.split_once("\"token\":").and_then(|(_, rest)| rest.split('"').nth(1));
        token.map(str::to_owned).ok_or(response)
    }

    fn get_with(&self, via: usize, token: &str) -> Result<String, String> {
        let mut command = self.command(&self.cluster.endpoint(via));
        finish(command.env_remove("ETCDCTL_USER").args(["--auth-jwt-token", token, "get", "a/1"]))
    }

    fn deleted_users(&self) -> Result<(), String> {
        for (index, deleted_via) in [(1, 0), (0, 2)] {
            let user = format!("lost{index}");
            self.make_user(index, &user)?;
            let token = self.token(index, &user)?;
            WAIT.until("entry", || self.get_with(index, &token))?;
            self.etcdctl(deleted_via, &["user", "delete", &user])?;
            for via in self.cluster.running() {
                WAIT.until("refusal", || match self.get_with(via, &token) {
                    Err(reason) if reason.contains("invalid auth token") => Ok(()),
                    other => Err(format!("member {via}: {other:?}")),
                })?;
            }
        }
        Ok(())
    }

    /// Stops all members, and compares the users and roles in their databases.
    fn expect_same_buckets(&mut self) -> Result<(), String> {
        for index in self.cluster.running() {
            self.cluster.stop(index)?;
        }
        let rows = |index: usize| {
            let mut rows = Vec::new();
            for bucket in BUCKETS {
                for (key, value) in database::rows(&self.cluster.member(index).dir, bucket)? {
                    let [bucket, key, value] = [bucket, &key, &value].map(<[u8]>::escape_ascii);
                    rows.push(format!("{bucket} {key}={value}"));
                }
            }
            Ok::<_, String>(rows)
        };
        let first = rows(0)?;
        if first.len() < 4 {
            return Err(format!("{} rows about users", first.len()));
        }
        for index in 1..self.kinds.len() {
            let other = rows(index)?;
            if let Some((want, got)) = first.iter().zip(&other).find(|(want, got)| want != got) {
                let [one, another] = [0, index].map(|index| self.kinds[index].name());
                return Err(format!("\n    {one}: {want}\n    {another}: {got}"));
            }
            if other.len() != first.len() {
                return Err(format!("{} rows, and {} at another", first.len(), other.len()));
            }
        }
        Ok(())
    }
}
