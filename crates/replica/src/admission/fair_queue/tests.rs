use super::*;

fn flow(client: u32, connection: u32) -> Flow {
    Flow { client, connection }
}

/// Queues `count` items whose ID is `id`, and whose cost and memory are `cost`.
fn push(queue: &mut FairQueue, flow: Flow, id: u64, cost: u64, count: usize) -> Vec<QueueHandle> {
    (0..count).map(|_| queue.push(flow, QueuedWrite { id, cost, bytes: cost as usize })).collect()
}

fn pop(queue: &mut FairQueue) -> QueuedWrite {
    queue.pop().expect("an item")
}

/// The sums of the costs of the next `count` items, by ID.
fn served(queue: &mut FairQueue, count: usize) -> [u64; 4] {
    let mut sums = [0; 4];
    for item in (0..count).map(|_| pop(queue)) {
        sums[item.id as usize] += item.cost;
    }
    sums
}

#[test]
fn clients_get_equal_costs_however_many_connections_they_have() {
    let mut queue = FairQueue::default();
    for connection in 0..50 {
        push(&mut queue, flow(1, connection), 0, 100, 20);
    }
    push(&mut queue, flow(2, 0), 1, 1000, 1000);
    let [many, one, ..] = served(&mut queue, 550);
    assert_eq!((many, one), (50_000, 50_000));
}

#[test]
fn the_connections_of_a_client_divide_its_share() {
    let mut queue = FairQueue::default();
    push(&mut queue, flow(1, 1), 0, 10, 1000);
    push(&mut queue, flow(1, 2), 1, 100, 1000);
    push(&mut queue, flow(2, 1), 2, 20, 1000);
    let [small, large, other, _] = served(&mut queue, 420);
    assert!(small.abs_diff(large) <= 100, "{small} {large}");
    assert!((small + large).abs_diff(other) <= 100, "{small} {large} {other}");
}

#[test]
fn a_modest_flow_comes_first_but_starves_no_other() {
    for modest in [flow(1, 2), flow(2, 1)] {
        let mut queue = FairQueue::default();
        push(&mut queue, flow(1, 1), 0, 1000, 50);
        assert_eq!(pop(&mut queue).id, 0);
        let passed = std::iter::repeat_with(|| {
            push(&mut queue, modest, 1, 10, 1);
            pop(&mut queue).id
        });
        assert_eq!(passed.take_while(|id| *id == 1).count(), 99);
    }
}

#[test]
fn the_first_item_keeps_its_slot_until_it_is_taken() {
    let mut queue = FairQueue::default();
    push(&mut queue, flow(1, 1), 0, 5, 1);
    push(&mut queue, flow(2, 1), 1, 6, 1);
    assert_eq!(queue.first().expect("an item").id, 0);
    assert_eq!([pop(&mut queue).id, pop(&mut queue).id], [0, 1]);
}

#[test]
fn a_flow_keeps_its_order_and_leaves_nothing_behind() {
    let mut queue = FairQueue::default();
    let last_sequence: Vec<_> =
        (0..6).flat_map(|id| push(&mut queue, flow(1, 1), id, 9 - id, 1)).collect();
    for gone in [0, 3, 5] {
        assert_eq!(queue.remove(last_sequence[gone]).map(|item| item.id), Some(gone as u64));
        assert_eq!(queue.remove(last_sequence[gone]), None);
    }
    assert_eq!([0; 3].map(|_| pop(&mut queue).id), [1, 2, 4]);
    assert!(
        queue.is_empty()
            && queue.schedule.tags_by_class.is_empty()
            && queue.schedule.by_finish_tag.is_empty()
    );
}

#[test]
fn only_the_large_flows_of_a_large_client_exceed_their_share() {
    let mut queue = FairQueue::default();
    push(&mut queue, flow(1, 1), 0, 100, 9);
    push(&mut queue, flow(1, 2), 0, 100, 1);
    push(&mut queue, flow(2, 1), 0, 100, 4);
    let flows = [flow(1, 1), flow(1, 2), flow(1, 3), flow(2, 1), flow(3, 1)];
    assert_eq!(flows.map(|it| queue.exceeds_share(it, 1000)), [true, false, false, false, false]);
}
