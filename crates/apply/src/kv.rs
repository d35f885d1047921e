//! Operations on keys, both as single requests and inside transactions.

use api::key_value::KeyValueRef;
use api::request::{DeleteRangeRequestRef, PutRequestRef, RangeRequestRef};
use known_bugs::known_bug;
use lease::Lessor;
use mvcc::{RangeArgs, SortOrder, SortTarget, WriteTxn};

use crate::{DeleteOutcome, PutOutcome};

/// Sets a key and updates its lease. The previous key-value pair is returned only if a client
/// awaits it.
pub(crate) fn put(
    txn: &mut WriteTxn<'_>,
    lessor: &mut Lessor,
    args: &PutRequestRef<'_>,
    is_awaited: bool,
) -> Result<PutOutcome, api::Error> {
    if args.lease != 0 && !lessor.contains(args.lease) {
        return Err(api::Error::LeaseNotFound);
    }
    let mut value = args.value;
    let mut lease = args.lease;
    let prev;
    if args.ignore_value || args.ignore_lease {
        prev = txn.get(args.key).map_err(read_error)?.ok_or(api::Error::KeyNotFound)?;
        let record = KeyValueRef::decode(&prev).expect("the store returns validly encoded rows");
        if args.ignore_value {
            value = record.value;
        }
        if args.ignore_lease {
            lease = record.lease;
        }
    }
    let put = txn.put(args.key, value, lease, args.prev_kv && is_awaited).map_err(read_error)?;
    if known_bug!("key-stays-on-old-lease") && put.prev_lease != 0 {
        lease = put.prev_lease;
    }
    if put.prev_lease != lease {
        if put.prev_lease != 0 {
            lessor.detach(put.prev_lease, args.key);
        }
        if lease != 0 {
            // If the put keeps the lease of a restored key, that lease may no longer exist. The key
            // then keeps the lease ID and never expires.
            lessor.attach(lease, args.key);
        }
    }
    Ok(PutOutcome { revision: txn.revision(), prev_kv: put.prev_kv })
}

/// Deletes keys and detaches them from their leases. For `is_awaited`, see [`put`].
pub(crate) fn delete_range(
    txn: &mut WriteTxn<'_>,
    lessor: &mut Lessor,
    args: &DeleteRangeRequestRef<'_>,
    is_awaited: bool,
) -> DeleteOutcome {
    let deleted = match txn.delete_range(args.key, args.range_end, args.prev_kv && is_awaited) {
        Ok(deleted) => deleted,
        Err(err) => panic!("deleting a range: {err}"),
    };
    for (key, lease) in &deleted.leased {
        lessor.detach(*lease, key);
    }
    DeleteOutcome {
        revision: txn.revision(),
        deleted: deleted.count as i64,
        prev_kvs: deleted.prev_kvs,
    }
}

/// Converts a range request for the store. The RPC layer rejects unknown sort values, except in
/// transactions, where etcd accepts them as the default.
pub(crate) fn range_args<'a>(request: &RangeRequestRef<'a>) -> RangeArgs<'a> {
    RangeArgs {
        key: request.key,
        range_end: request.range_end,
        limit: request.limit,
        revision: request.revision,
        sort_order: SortOrder::try_from(request.sort_order).unwrap_or_default(),
        sort_target: SortTarget::try_from(request.sort_target).unwrap_or_default(),
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    }
}

/// Converts errors that a client has caused into etcd's errors.
///
/// # Panics
/// If the store is corrupted or the disk failed. Both are fatal.
pub(crate) fn read_error(err: mvcc::Error) -> api::Error {
    match err {
        mvcc::Error::Compacted => api::Error::Compacted,
        mvcc::Error::Future => api::Error::FutureRev,
        mvcc::Error::Retired => api::Error::Timeout,
        err @ (mvcc::Error::Backend(_) | mvcc::Error::Corrupted { .. }) => {
            panic!("reading the store: {err}")
        }
    }
}
