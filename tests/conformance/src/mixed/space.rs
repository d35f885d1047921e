//! Our members enforce a quota by prefix and free their space, while etcd leads.

use super::{Fixture, WAIT};
use crate::scenario::{Kind, ensure};

const ETCD: usize = 0;
const OURS: usize = 1;
const FLAGS: [&str; 3] =
    ["--quota-backend-bytes=4000000", "--auto-free-retention=1s", "--prefix-quotas=t/ keys=2"];
const NO_SPACE: &str = "database space exceeded";

impl Fixture<'_> {
    pub(super) fn run_out_of_space(&mut self, etcd: Kind) -> Result<(), String> {
        self.new_node(etcd);
        for _ in 0..2 {
            let index = self.new_node(Kind::Ours);
            self.cluster.nodes[index].plan.flags.extend(FLAGS.map(str::to_owned));
        }
        self.cluster.start_all()?;
        self.transfer_leadership(ETCD)?;
        let result = self.fill_prefix();
        self.cases.add("writes through etcd count for a quota, and are applied beyond it", result);
        self.check_hashes("a tenant is full")?;
        let result = self.fill_database();
        self.cases.add("ours compact, and end the alarm, also at etcd", result);
        self.check_hashes("the space is freed")
    }

    fn fill_prefix(&self) -> Result<(), String> {
        for key in ["t/1", "t/2", "t/3"] {
            self.etcdctl(ETCD, &["put", key, "v"])?;
        }
        let beyond = self.etcdctl(OURS, &["get", "t/3", "--print-value-only"])?;
        ensure(beyond == "v\n", || format!("the key beyond the quota is {beyond:?}"))?;
        self.fails_with(NO_SPACE, OURS, &["put", "t/4", "v"])?;
        self.write_and_read("another-tenant")
    }

    fn fill_database(&self) -> Result<(), String> {
        let value = "v".repeat(100_000);
        let mut keys = 0;
        WAIT.until("a full database", || {
            keys += 1;
            self.fails_with(NO_SPACE, OURS, &["put", &format!("large/{keys}"), &value])
        })?;
        self.fails_with(NO_SPACE, ETCD, &["put", "k", "v"])?;
        self.etcdctl(ETCD, &["del", "--prefix", "large/"])?;
        WAIT.until("the end of the alarm", || self.write_and_read("freed"))?;
        self.fails_with("has been compacted", ETCD, &["get", "t/1", "--rev=2"])
    }

    fn fails_with(&self, text: &str, via: usize, args: &[&str]) -> Result<(), String> {
        match self.etcdctl(via, args) {
            Ok(_) => Err(format!("{:?} succeeds at member {via}", &args[..2])),
            Err(reason) => ensure(reason.contains(text), || reason.clone()),
        }
    }
}
