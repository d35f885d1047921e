//! Tests RBAC in a mixed cluster. Whichever member is asked and whichever leads, all must have the
//! same users, give the same permissions, accept each other's tokens, and store the same bytes.

use harness::server::http_post;

use super::{Kind, Trial, WAIT, ensure, finish};
use crate::database;

const ROOT: &str = "root:root";
/// Makes hashing cheap, because it is not what these scenarios test.
const CHEAP: &str = "--bcrypt-cost=4";
/// The buckets in which etcd keeps users and roles.
const BUCKETS: [&[u8]; 3] = [b"auth", b"authRoles", b"authUsers"];
/// Keys with different permissions for the users.
const KEYS: [&str; 4] = ["a/1", "b/1", "c", "z"];

impl Trial<'_> {
    /// Lets each kind lead while users are made through members of both kinds, and compares all
    /// members.
    pub(super) fn live_with_users(&mut self, kinds: [Kind; 3]) -> Result<(), String> {
        self.cluster.flags.push(CHEAP.to_owned());
        self.found(&kinds)?;
        let etcd = 0;
        let ours = 2;
        self.etcdctl(ours, &["user", "add", ROOT])?;
        self.etcdctl(etcd, &["user", "grant-role", "root", "root"])?;
        let mut users = Vec::new();
        for leader in [etcd, ours] {
            let title = format!("{} leads", kinds[leader].name());
            self.lead(leader)?;
            for through in [etcd, ours] {
                let user = format!("u{leader}{through}");
                self.make_user(through, &user)?;
                users.push(user);
            }
            if leader == etcd {
                self.etcdctl(ours, &["auth", "enable"])?;
                self.user = Some(ROOT);
            }
            let result = self.same_users(&users);
            self.cases.add(&format!("{title}: all list the same users and roles"), result);
            let result = users.iter().try_for_each(|user| self.same_permissions(user));
            self.cases.add(&format!("{title}: all give the same permissions"), result);
            let result = self.shared_tokens(&users[0]);
            self.cases.add(&format!("{title}: all take each other's tokens"), result);
            self.agree(&title)?;
        }
        let result = self.lost_users();
        self.cases.add("who is deleted through one is lost to all", result);
        self.etcdctl(etcd, &["auth", "disable"])?;
        self.user = None;
        WAIT.until("open cluster", || self.write_and_read("open"))?;
        self.etcdctl(etcd, &["auth", "enable"])?;
        self.user = Some(ROOT);
        self.catch_up(etcd, ours)?;
        self.catch_up(ours, etcd)?;
        self.lose_leader(ours)?;
        let result = self.same_users(&users).and_then(|()| self.same_permissions(&users[1]));
        self.cases.add("behind snapshots and a kill: the same users and permissions", result);
        let result = self.same_buckets();
        self.cases.add("all store the same bytes", result);
        Ok(())
    }

    /// Migrates a cluster with users from etcd to ours and back, while clients write.
    pub(super) fn move_with_users(&mut self) -> Result<(), String> {
        self.cluster.flags.push(CHEAP.to_owned());
        let kinds = [Kind::Etcd37; 3];
        self.found(&kinds)?;
        self.etcdctl(0, &["user", "add", ROOT])?;
        self.etcdctl(0, &["user", "grant-role", "root", "root"])?;
        self.make_user(1, "u")?;
        self.etcdctl(0, &["auth", "enable"])?;
        self.user = Some(ROOT);
        self.go_and_return(kinds)?;
        let result = self.same_users(&["u".to_owned()]).and_then(|()| self.same_permissions("u"));
        self.cases.add("the same users and permissions as before", result);
        let result = self.same_buckets();
        self.cases.add("all store the same bytes", result);
        Ok(())
    }

    /// Makes a user who may read `a/`, read and write `b/`, and write `c`. The role has the same
    /// name.
    fn make_user(&self, through: usize, name: &str) -> Result<(), String> {
        let password = format!("{name}:p");
        let steps: [&[&str]; 6] = [
            &["role", "add", name],
            &["role", "grant-permission", name, "read", "a/", "--prefix"],
            &["role", "grant-permission", name, "readwrite", "b/", "--prefix"],
            &["role", "grant-permission", name, "write", "c"],
            &["user", "add", &password],
            &["user", "grant-role", name, name],
        ];
        steps.into_iter().try_for_each(|words| self.etcdctl(through, words).map(drop))
    }

    fn same_users(&self, users: &[String]) -> Result<(), String> {
        let mut questions = vec![vec!["user", "list"], vec!["role", "list"]];
        for user in users {
            questions.push(vec!["user", "get", user, "--detail"]);
        }
        questions.into_iter().try_for_each(|words| self.same_answer(&words))
    }

    /// Checks that all running members give the same response.
    fn same_answer(&self, words: &[&str]) -> Result<(), String> {
        WAIT.until("common answer", || {
            let asked =
                self.cluster.running().into_iter().map(|number| self.etcdctl(number, words));
            let answers: Vec<String> = asked.collect::<Result<_, _>>()?;
            let is_common = answers.iter().all(|answer| *answer == answers[0]);
            ensure(is_common, || format!("{words:?}: {answers:?}"))
        })
    }

    /// Checks at each member which keys a user may read and write.
    fn same_permissions(&self, user: &str) -> Result<(), String> {
        let login = format!("{user}:p");
        let denied = |through: usize, words: &[&str]| {
            let mut command = self.command(&self.cluster.endpoint(through));
            match finish(command.env("ETCDCTL_USER", &login).args(words)) {
                Ok(_) => Ok(false),
                Err(why) if why.contains("permission denied") => Ok(true),
                Err(why) => Err(why),
            }
        };
        let expected = [(false, true), (false, false), (true, false), (true, true)];
        for number in self.cluster.running() {
            for (key, expected) in KEYS.into_iter().zip(expected) {
                let got = (denied(number, &["get", key])?, denied(number, &["put", key, "v"])?);
                if got != expected {
                    let kind = self.kinds[number].name();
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
        for at in self.cluster.running() {
            let token = self.token(at, user)?;
            for through in self.cluster.running() {
                WAIT.until("entry", || self.get_with(through, &token))?;
            }
        }
        Ok(())
    }

    fn token(&self, at: usize, user: &str) -> Result<String, String> {
        let login = format!("{{\"name\":\"{user}\",\"password\":\"p\"}}");
        let port = self.cluster.member(at).client_port;
        let answer = http_post(port, "/v3/auth/authenticate", &login).map_err(|e| e.to_string())?;
        let token = answer.split_once("\"token\":").and_then(|(_, rest)| rest.split('"').nth(1));
        token.map(str::to_owned).ok_or(answer)
    }

    fn get_with(&self, through: usize, token: &str) -> Result<String, String> {
        let mut command = self.command(&self.cluster.endpoint(through));
        finish(command.env_remove("ETCDCTL_USER").args(["--auth-jwt-token", token, "get", "a/1"]))
    }

    fn lost_users(&self) -> Result<(), String> {
        for (number, deleted_through) in [(1, 0), (0, 2)] {
            let user = format!("lost{number}");
            self.make_user(number, &user)?;
            let token = self.token(number, &user)?;
            WAIT.until("entry", || self.get_with(number, &token))?;
            self.etcdctl(deleted_through, &["user", "delete", &user])?;
            for through in self.cluster.running() {
                WAIT.until("refusal", || match self.get_with(through, &token) {
                    Err(why) if why.contains("invalid auth token") => Ok(()),
                    other => Err(format!("member {through}: {other:?}")),
                })?;
            }
        }
        Ok(())
    }

    /// Stops all members, and compares the users and roles in their databases.
    fn same_buckets(&mut self) -> Result<(), String> {
        for number in self.cluster.running() {
            self.cluster.stop(number)?;
        }
        let rows = |number: usize| {
            let mut rows = Vec::new();
            for bucket in BUCKETS {
                for (key, value) in database::rows(&self.cluster.member(number).dir, bucket)? {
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
        for number in 1..self.kinds.len() {
            let other = rows(number)?;
            if let Some((want, got)) = first.iter().zip(&other).find(|(want, got)| want != got) {
                let [one, another] = [0, number].map(|number| self.kinds[number].name());
                return Err(format!("\n    {one}: {want}\n    {another}: {got}"));
            }
            if other.len() != first.len() {
                return Err(format!("{} rows, and {} at another", first.len(), other.len()));
            }
        }
        Ok(())
    }
}
