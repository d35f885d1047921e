//! Part `spellings`: sends every request that can enter the Raft log to a member, in valid and
//! invalid protobuf encodings. The decoders of etcd 3.5, 3.6 and 3.7 must read from each entry what
//! we apply, and that must be what the client has asked for.

mod decoded;
mod encoder;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api::internal::OpRef;
use api::schema::{self, INTERNAL_RAFT_REQUEST, Message};
use api::service::Rpc;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use fastrand::Rng;
use harness::Outcome;
use harness::server::{Member, Server};
use serde_json::Value;

use super::Setup;
use encoder::{Encoding, Variant};
use session::Session;

/// The last one is the reference, whose decoder defines what a client's bytes mean.
const RELEASES: [&str; 3] = ["3.5.37", "3.6.18", "3.7.5"];
/// The name and the password of the user who logs in.
const ROOT: &str = "root";
/// How grpc-go begins the error for a request that it cannot decode.
const UNDECODABLE: &str = "grpc: error unmarshalling request";
/// A member with the default election timeout raises a shorter TTL to this one.
const TTL_MIN: i64 = 2;
/// The operations that members propose by themselves, or never.
const NOT_FROM_CLIENTS: [OpRef<'_>; 5] = [
    OpRef::Range(&[]),
    OpRef::LeaseCheckpoint(&[]),
    OpRef::ClusterVersionSet(&[]),
    OpRef::ClusterMemberAttrSet(&[]),
    OpRef::DowngradeVersionTest(&[]),
];

/// What an RPC appends to the Raft log.
#[derive(Clone, Copy)]
enum Proposal {
    /// The request itself, as this operation.
    Same(fn(&'static [u8]) -> OpRef<'static>),
    /// Operations that the member builds.
    Built,
    /// The same, but only for a key that has won. No generated request names one.
    Release,
    /// A membership change, with JSON that the member writes. No generated request names a member
    /// or a valid URL.
    Members,
}

/// The order matters. `AuthEnable` must come before users are added, `LeaseRevoke` before leases
/// can expire, and alarms last.
const METHODS: [(Rpc, Proposal); 34] = [
    (Rpc::Authenticate, Proposal::Same(OpRef::Authenticate)),
    (Rpc::AuthEnable, Proposal::Same(OpRef::AuthEnable)),
    (Rpc::AuthDisable, Proposal::Same(OpRef::AuthDisable)),
    (Rpc::AuthStatus, Proposal::Same(OpRef::AuthStatus)),
    (Rpc::AuthUserAdd, Proposal::Same(OpRef::AuthUserAdd)),
    (Rpc::AuthRoleAdd, Proposal::Same(OpRef::AuthRoleAdd)),
    (Rpc::AuthUserChangePassword, Proposal::Same(OpRef::AuthUserChangePassword)),
    (Rpc::AuthUserGrantRole, Proposal::Same(OpRef::AuthUserGrantRole)),
    (Rpc::AuthRoleGrantPermission, Proposal::Same(OpRef::AuthRoleGrantPermission)),
    (Rpc::AuthUserGet, Proposal::Same(OpRef::AuthUserGet)),
    (Rpc::AuthRoleGet, Proposal::Same(OpRef::AuthRoleGet)),
    (Rpc::AuthUserList, Proposal::Same(OpRef::AuthUserList)),
    (Rpc::AuthRoleList, Proposal::Same(OpRef::AuthRoleList)),
    (Rpc::AuthRoleRevokePermission, Proposal::Same(OpRef::AuthRoleRevokePermission)),
    (Rpc::AuthUserRevokeRole, Proposal::Same(OpRef::AuthUserRevokeRole)),
    (Rpc::AuthRoleDelete, Proposal::Same(OpRef::AuthRoleDelete)),
    (Rpc::AuthUserDelete, Proposal::Same(OpRef::AuthUserDelete)),
    (Rpc::KvPut, Proposal::Same(OpRef::Put)),
    (Rpc::KvDeleteRange, Proposal::Same(OpRef::DeleteRange)),
    (Rpc::KvTxn, Proposal::Same(OpRef::Txn)),
    (Rpc::KvCompact, Proposal::Same(OpRef::Compaction)),
    (Rpc::LeaseRevoke, Proposal::Same(OpRef::LeaseRevoke)),
    (Rpc::ClusterMemberAdd, Proposal::Members),
    (Rpc::ClusterMemberUpdate, Proposal::Members),
    (Rpc::ClusterMemberPromote, Proposal::Members),
    (Rpc::ClusterMemberRemove, Proposal::Members),
    (Rpc::Lock, Proposal::Built),
    (Rpc::LockUnlock, Proposal::Release),
    (Rpc::ElectionCampaign, Proposal::Built),
    (Rpc::ElectionProclaim, Proposal::Built),
    (Rpc::ElectionResign, Proposal::Release),
    (Rpc::MaintenanceDowngrade, Proposal::Built),
    (Rpc::LeaseGrant, Proposal::Same(OpRef::LeaseGrant)),
    (Rpc::MaintenanceAlarm, Proposal::Same(OpRef::Alarm)),
];

/// A request, and what has become of it.
struct Sample {
    rpc: Rpc,
    encoding: Encoding,
    /// The text of the member's error.
    error: Option<String>,
    /// What each release decodes from the request.
    decoded: Vec<Value>,
    /// What entered the Raft log during the call. This includes what the member proposes by itself.
    entries: Vec<Entry>,
}

struct Entry {
    data: Bytes,
    /// What each release decodes from the entry.
    decoded: Vec<Value>,
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let decoders: Result<Vec<PathBuf>, String> =
        RELEASES.iter().map(|release| setup.tools.with_release("decoder", release)).collect();
    let decoders = decoders?;
    let seed = setup.random.seed;
    let mut samples = generate(&mut Rng::with_seed(seed));
    send_all(setup, &mut samples)?;
    for decoder in &decoders {
        decode(decoder, &mut samples)?;
    }
    for (rpc, proposal) in METHODS {
        let method_samples: Vec<&Sample> =
            samples.iter().filter(|sample| sample.rpc == rpc).collect();
        outcome.case(
            &format!("spellings of {rpc:?}, seed {seed}"),
            check_method(&method_samples, proposal),
        );
    }
    outcome.case("spellings: each way is tried", check_variants(&samples));
    outcome.case("spellings: each operation is in the log", check_operations(&samples));
    report(&samples);
    Ok(())
}

fn input(rpc: Rpc) -> &'static Message {
    schema::ROUTES.iter().find(|route| route.rpc == rpc).expect("each method has a route").input
}

/// Each variant is used alone in the even rounds, and with other valid variants in the odd ones.
fn generate(rng: &mut Rng) -> Vec<Sample> {
    let mut samples = Vec::new();
    for (rpc, _) in METHODS {
        let rounds = match rpc {
            Rpc::KvTxn => 60,
            Rpc::KvPut | Rpc::KvDeleteRange | Rpc::MaintenanceDowngrade => 12,
            _ => 4,
        };
        for variant in Variant::VALID.into_iter().chain(Variant::INVALID) {
            samples.extend((0..rounds).map_while(|round| {
                let is_mixed_in = |_: &Variant| round % 2 == 1 && rng.bool();
                let others: Vec<Variant> = Variant::VALID.into_iter().filter(is_mixed_in).collect();
                let encoding = encoder::encode_random(rng, input(rpc), variant, &others)?;
                Some(Sample { rpc, encoding, error: None, decoded: vec![], entries: vec![] })
            }));
        }
    }
    samples
}

/// Sends all requests to a new member, which must survive them, and records its errors and entries.
fn send_all(setup: &Setup<'_>, samples: &mut [Sample]) -> Result<(), String> {
    let member = Member::new(setup.work.join("member"));
    let server = Server::start(setup.quorate, &member, &["--unsafe-no-fsync", "--bcrypt-cost=4"])?;
    // While the cluster's version is unknown or old, the member changes some requests on purpose.
    server.wait_version(&format!("{}.0", api::API_VERSION))?;
    let authenticate_count =
        samples.iter().take_while(|sample| sample.rpc == Rpc::Authenticate).count();
    let runtime = harness::runtime()?;
    let sent: Result<(), String> = runtime.block_on(async {
        let mut session = Session::open(member.endpoint()).await?;
        session.enable_auth().await?;
        session = Session::open(member.endpoint()).await?;
        session.separate().await?;
        for (number, sample) in samples.iter_mut().enumerate() {
            if number == authenticate_count {
                session.disable_auth().await?;
                session = Session::open(member.endpoint()).await?;
                session.separate().await?;
            }
            sample.error = session.send(sample.rpc, &sample.encoding.bytes).await?;
        }
        Ok(())
    });
    drop(runtime);
    sent.map_err(|reason| format!("{reason}\n{}", server.log_tail()))?;
    server.stop()?;

    let mut groups = session::read_groups(&member.dir)?;
    if groups.len() != samples.len() + 2 {
        return Err(format!("{} separators in the log for {} calls", groups.len(), samples.len()));
    }
    // These two groups have turned authentication off and on.
    groups.remove(authenticate_count + 1);
    groups.remove(0);
    for (sample, group) in samples.iter_mut().zip(groups) {
        sample.entries = group.into_iter().map(|data| Entry { data, decoded: vec![] }).collect();
    }
    Ok(())
}

/// Records what one release reads from all requests and entries.
fn decode(decoder: &Path, samples: &mut [Sample]) -> Result<(), String> {
    let mut messages = Vec::new();
    let mut slots = Vec::new();
    for Sample { rpc, encoding, decoded, entries, .. } in samples {
        messages.push((rpc.method().input, encoding.bytes.as_slice()));
        slots.push(decoded);
        for Entry { data, decoded } in entries {
            messages.push((INTERNAL_RAFT_REQUEST.name, &data[..]));
            slots.push(decoded);
        }
    }
    for (slot, value) in slots.into_iter().zip(decoded::by_etcd(decoder, &messages)?) {
        slot.push(value);
    }
    Ok(())
}

impl Sample {
    fn is_undecodable_for_us(&self) -> bool {
        self.error.as_ref().is_some_and(|text| text.starts_with(UNDECODABLE))
    }

    /// What the reference reads from the request; `None` if it rejects the bytes.
    fn reference_value(&self) -> Option<&Value> {
        self.decoded.last().filter(|value| !value.is_string())
    }

    /// The reference skips a known field with another wire type, and the older releases reject it.
    /// We may do either.
    fn may_have_other_wire_type(&self) -> bool {
        let mut uses = self.encoding.uses.iter();
        uses.any(|(variant, _)| matches!(variant, Variant::OtherWireType | Variant::ChangedByte))
    }

    fn check(&self, proposal: Proposal) -> Result<(), String> {
        let mut applied = Vec::new();
        for Entry { data, decoded } in &self.entries {
            let entry = HEXLOWER.encode(data);
            let quorate =
                decoded::by_quorate(data).map_err(|reason| format!("entry {entry}: {reason}"))?;
            if let Some((release, read)) =
                RELEASES.iter().zip(decoded).find(|pair| *pair.1 != quorate)
            {
                return Err(format!("entry {entry}: we apply {quorate}, {release} reads {read}"));
            }
            applied.push(quorate);
        }
        let rejections = self.decoded.iter().filter(|value| value.is_string()).count();
        match (self.is_undecodable_for_us(), rejections) {
            (true, 0) => return Err("all releases decode it, but we do not".to_owned()),
            (true, _) if self.reference_value().is_some() && !self.may_have_other_wire_type() => {
                return Err("the reference decodes it, but we do not".to_owned());
            }
            (false, _) if self.reference_value().is_none() => {
                return Err("we decode it, but the reference does not".to_owned());
            }
            _ => {}
        }
        let Proposal::Same(op) = proposal else { return Ok(()) };
        let number = op(&[]).number().to_string();
        let operations: Vec<&Value> =
            applied.iter().filter_map(|entry| entry.get(&number)).collect();
        match (&operations[..], self.reference_value()) {
            ([], _) if self.error.is_some() => Ok(()),
            ([], Some(requested)) if self.rpc == Rpc::KvTxn && only_reads(requested) => Ok(()),
            ([applied], Some(requested)) if !self.is_undecodable_for_us() => {
                compare(self.rpc, requested.clone(), (*applied).clone())
            }
            (_, reference_value) => Err(format!(
                "{} entries; the reference reads {reference_value:?}",
                operations.len()
            )),
        }
    }
}

/// Whether a transaction has no put and no deletion, at any depth.
fn only_reads(txn: &Value) -> bool {
    let mut ops = ["2", "3"].into_iter().filter_map(|branch| txn[branch].as_array()).flatten();
    ops.all(|op| op["2"].is_null() && op["3"].is_null() && only_reads(&op["4"]))
}

/// Compares a request with its operation, except for unknown fields and what the member fills in.
fn compare(rpc: Rpc, mut requested: Value, mut applied: Value) -> Result<(), String> {
    decoded::drop_unknown(&mut requested);
    if rpc == Rpc::LeaseGrant && requested["1"].as_u64().map_or(0, u64::cast_signed) < TTL_MIN {
        requested["1"] = TTL_MIN.into();
    }
    let filled_in: &[&str] = match rpc {
        // The ID.
        Rpc::LeaseGrant if requested.get("2").is_none() => &["2"],
        // The password, and the hash or token that replaces it.
        Rpc::AuthUserAdd => &["2", "4"],
        Rpc::AuthUserChangePassword | Rpc::Authenticate => &["2", "3"],
        _ => &[],
    };
    for fields in [&mut requested, &mut applied].into_iter().filter_map(Value::as_object_mut) {
        fields.retain(|number, _| !filled_in.contains(&number.as_str()));
    }
    if requested == applied {
        Ok(())
    } else {
        Err(format!("it means {requested}, we apply {applied}"))
    }
}

/// Checks the samples of one method, and reports the shortest that fails.
fn check_method(samples: &[&Sample], proposal: Proposal) -> Result<(), String> {
    let failure =
        |sample: &&Sample| Some((sample.encoding.bytes.clone(), sample.check(proposal).err()?));
    let failures: Vec<(Vec<u8>, String)> = samples.iter().filter_map(failure).collect();
    if let Some((bytes, reason)) = failures.iter().min_by_key(|(bytes, _)| bytes.len()) {
        let failed = failures.len();
        let all = samples.len();
        let bytes = HEXLOWER.encode(bytes);
        return Err(format!("{failed} of {all} fail, such as {bytes}: {reason}"));
    }
    if !samples.iter().any(|sample| sample.is_undecodable_for_us()) {
        return Err("no request was refused as undecodable".to_owned());
    }
    let is_logged = samples.iter().any(|sample| !sample.entries.is_empty());
    if !is_logged && !matches!(proposal, Proposal::Members | Proposal::Release) {
        return Err("no request has reached the log".to_owned());
    }
    Ok(())
}

/// Each valid encoding variant must have reached the Raft log, and each invalid one must have been
/// rejected. Each must also have been in a nested transaction, where there are no strings.
fn check_variants(samples: &[Sample]) -> Result<(), String> {
    const IN_NESTED_TXN: usize = 3;
    let mut deepest = BTreeMap::new();
    for sample in samples {
        for (variant, depth) in &sample.encoding.uses {
            let is_valid = Variant::VALID.contains(variant);
            let is_covered =
                if is_valid { !sample.entries.is_empty() } else { sample.is_undecodable_for_us() };
            if is_covered {
                let deepest = deepest.entry(*variant).or_insert(0);
                *deepest = *depth.max(deepest);
            }
        }
    }
    let is_missing = |variant: &Variant| {
        deepest
            .get(variant)
            .is_none_or(|depth| *depth < IN_NESTED_TXN && *variant != Variant::InvalidUtf8)
    };
    let missing: Vec<Variant> =
        Variant::VALID.into_iter().chain(Variant::INVALID).filter(is_missing).collect();
    if missing.is_empty() { Ok(()) } else { Err(format!("not tried: {missing:?}")) }
}

/// Fails if the schema has an operation that no method in [`METHODS`] has brought into the log.
fn check_operations(samples: &[Sample]) -> Result<(), String> {
    let entries = samples.iter().flat_map(|sample| &sample.entries);
    let fields = entries.filter_map(|entry| entry.decoded.last()?.as_object());
    let mut logged: BTreeSet<u32> =
        fields.flat_map(|fields| fields.keys()).filter_map(|number| number.parse().ok()).collect();
    logged.extend(NOT_FROM_CLIENTS.map(OpRef::number));
    let is_missing = |number| OpRef::new(number, &[]).is_some() && !logged.contains(&number);
    let missing = INTERNAL_RAFT_REQUEST.fields.iter().filter(|field| is_missing(field.number));
    let missing: Vec<&str> = missing.map(|field| field.name).collect();
    if missing.is_empty() { Ok(()) } else { Err(format!("missing: {missing:?}")) }
}

/// Prints the totals, with the requests that the releases treat differently among themselves.
fn report(samples: &[Sample]) {
    let count = |is_counted: fn(&Sample) -> bool| {
        samples.iter().filter(|sample| is_counted(sample)).count()
    };
    println!(
        "spellings: {} requests, {} in the log, {} undecodable; the reference decodes {} of those, and refuses {} others",
        samples.len(),
        count(|sample| !sample.entries.is_empty()),
        count(Sample::is_undecodable_for_us),
        count(|sample| sample.is_undecodable_for_us() && sample.reference_value().is_some()),
        count(|sample| !sample.is_undecodable_for_us() && sample.reference_value().is_none()),
    );
}
