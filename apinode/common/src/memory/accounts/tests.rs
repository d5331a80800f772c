use proptest::prelude::*;

use super::{Purpose::*, *};

const LIMIT: usize = 1 << 20;
const RESULTS: Pool = Pool::Only(Results);

fn node() -> Arc<Node> {
    let node = Node::default();
    node.working.set_limit(LIMIT);
    Arc::new(node)
}

fn user(quota: usize) -> Arc<User> {
    let user = User { name: UserName::new("ann", "%"), quota: Budget::default() };
    user.quota.set_limit(quota);
    Arc::new(user)
}

fn client(node: &Arc<Node>, user: Option<&Arc<User>>) -> Arc<Account> {
    node.connect(Label::default()).account(user)
}

fn reserve(account: &Arc<Account>, purpose: Purpose, bytes: usize) -> Result<Reservation, Refusal> {
    let mut reservation = Reservation::new(account, purpose);
    reservation.grow(bytes).map(|()| reservation)
}

/// Connections that each hold one of `sizes`, and have stopped reading.
fn stalled(
    node: &Arc<Node>,
    user: Option<&Arc<User>>,
    purpose: Purpose,
    sizes: &[usize],
) -> Vec<Reservation> {
    let held: Vec<_> =
        sizes.iter().map(|bytes| reserve(&client(node, user), purpose, *bytes).unwrap()).collect();
    held.iter().for_each(|held| held.account.connection.blocked());
    (0..STALL_TICKS).for_each(|_| node.tick());
    held
}

fn evicted(held: &[Reservation]) -> Vec<bool> {
    held.iter().map(|held| held.account.connection.is_evicted()).collect()
}

fn demand(used: usize, bytes: usize) -> ResultDemand {
    ResultDemand { bytes, collected: 0, used, limit: LIMIT }
}

#[test]
fn each_level_refuses_with_its_own_limit() {
    let (node, ann) = (node(), user(100));
    node.budget(Pool::Only(RedisCopies)).set_limit(50);
    let (first, second, other) = (client(&node, Some(&ann)), client(&node, Some(&ann)), client(&node, None));
    let _held = reserve(&first, Statements, 40).unwrap();
    assert_eq!(reserve(&second, Scripts, 61).unwrap_err(), Refusal::Quota(100));
    assert_eq!(reserve(&second, RedisCopies, 51).unwrap_err(), Refusal::Node(Pool::Only(RedisCopies), 50));
    assert_eq!(reserve(&other, Scripts, LIMIT - 39).unwrap_err(), Refusal::Node(Pool::Working, LIMIT));
    assert_eq!((ann.quota.used(), node.working.used()), (40, 40));
    assert!(reserve(&second, HttpBodies, 2 * LIMIT).is_ok(), "it is not working memory");
}

#[test]
fn a_connection_stalls_only_while_it_waits_and_writes_little() {
    let node = node();
    let held = reserve(&client(&node, None), Statements, 100 * PROGRESS_DIVISOR).unwrap();
    let connection = &held.account.connection;
    let ticks_until_stalled = |written: usize, is_blocked: bool| {
        connection.lagging_ticks.store(0, Relaxed);
        (1..10).find(|_| {
            connection.wrote(written);
            is_blocked.then(|| connection.blocked());
            node.tick();
            connection.is_stalled()
        })
    };
    assert_eq!(ticks_until_stalled(0, false), None);
    assert_eq!(ticks_until_stalled(101, true), None);
    assert_eq!(ticks_until_stalled(100, true), Some(STALL_TICKS));
    connection.wrote(1);
    assert!(!connection.is_stalled());
    let response = connection.unread_response();
    assert_eq!(ticks_until_stalled(1, false), Some(STALL_TICKS));
    drop(response);
    assert!(!connection.is_stalled());
}

#[test]
fn a_connection_stalls_while_it_receives_little_of_an_awaited_request() {
    let node = node();
    let held = reserve(&client(&node, None), RedisBuffers, 100 * PROGRESS_DIVISOR).unwrap();
    let connection = &*held.account.connection;
    let is_stalled_at = |received: usize| {
        for _ in 0..STALL_TICKS {
            connection.received(received);
            node.tick();
        }
        connection.is_stalled()
    };
    assert!(!is_stalled_at(0));
    let awaited = AwaitedRequest::new(connection);
    assert_eq!([101, 100].map(is_stalled_at), [false, true]);
    drop(awaited);
    assert!(!connection.is_stalled());
}

#[test]
fn requests_exceed_their_budget_by_at_most_one() {
    let node = node();
    node.budget(Pool::Only(GrpcRequests)).set_limit(100);
    let [mut first, mut second, mut third] =
        [(); 3].map(|()| Reservation::new(&client(&node, None), GrpcRequests));
    assert!(first.resize_request(100).is_ok() && second.resize_request(1000).is_ok());
    let refusal = Err(Refusal::Node(Pool::Only(GrpcRequests), 100));
    assert_eq!([first.resize_request(101), third.resize_request(1)], [refusal; 2]);
    assert!(second.resize_request(2000).is_ok(), "the last to grow can finish");
    drop(second);
    assert!(third.resize_request(1).is_ok());
    assert_eq!(node.budget(Pool::Only(GrpcRequests)).used(), 101);
}

#[test]
fn the_largest_stalled_connections_are_evicted_when_their_memory_is_needed() {
    let (node, ann) = (node(), user(usize::MAX));
    let held = stalled(&node, Some(&ann), Statements, &[LIMIT / 8, LIMIT / 2, LIMIT / 4]);
    let healthy = client(&node, Some(&ann));
    let _first = reserve(&healthy, Scripts, LIMIT / 8).unwrap();
    assert_eq!(evicted(&held), [false; 3]);
    let _second = [(); 2].map(|()| reserve(&healthy, Scripts, LIMIT / 4).unwrap());
    assert_eq!((evicted(&held), node.evictions()), (vec![false, true, false], 1));
    assert_eq!(reserve(&held[1].account, Statements, 1).unwrap_err(), Refusal::Evicted);
    drop(held);
    assert_eq!(node.working.used(), LIMIT / 8 * 5);
}

#[test]
fn nobody_is_evicted_in_vain_or_for_a_quota_or_a_stalled_client() {
    let (node, ann) = (node(), user(LIMIT / 2));
    let held = stalled(&node, Some(&ann), Statements, &[LIMIT / 4, LIMIT / 8]);
    let _busy = reserve(&client(&node, None), Statements, LIMIT / 8 * 5).unwrap();
    assert!(reserve(&client(&node, None), Statements, LIMIT / 2).is_err());
    assert!(reserve(&client(&node, Some(&ann)), Statements, LIMIT / 4).is_err());
    assert!(reserve(&held[1].account, Statements, 1).is_err());
    assert_eq!(evicted(&held), [false; 2]);
}

#[test]
fn overload_spares_stalled_connections_that_hold_little() {
    let node = node();
    let held = stalled(&node, None, Statements, &[LIMIT / STALLED_DIVISOR]);
    let healthy = client(&node, None);
    let _busy = reserve(&healthy, Statements, node.working.free()).unwrap();
    assert!(reserve(&healthy, Statements, 1).is_err());
    assert_eq!(evicted(&held), [false]);
}

#[test]
fn a_subscriber_is_evicted_for_the_messages_that_the_node_holds_for_it() {
    let node = node();
    let _messages = reserve(&client(&node, None), RedisBuffers, LIMIT).unwrap();
    let held = stalled(&node, None, RedisBacklog, &[LIMIT / 2, LIMIT / 4]);
    assert!(reserve(&client(&node, None), Statements, 1).is_ok());
    assert_eq!(evicted(&held), [true, false]);
}

#[test]
fn the_end_of_the_results_is_kept_for_accounts_that_hold_little() {
    let (node, ceiling) = (node(), LIMIT - LIMIT / RESERVE_DIVISOR);
    let (greedy, modest) = (client(&node, None), client(&node, None));
    let _held = reserve(&greedy, Results, ceiling - 1).unwrap();
    assert_eq!([1, 2].map(|bytes| greedy.admits(demand(ceiling - 1, bytes))), [true, false]);
    assert!(modest.admits(demand(ceiling, LIMIT - ceiling)) && !modest.admits(demand(LIMIT, 1)));
    assert!(!modest.admits(ResultDemand { collected: LIMIT / 2, ..demand(ceiling, 1) }));
}

#[test]
fn results_are_reclaimed_only_within_a_thread() {
    let node = node();
    let held = stalled(&node, None, Results, &[LIMIT]);
    let elsewhere = node.connect(Label { thread: Some(std::thread::current().id()), ..Label::default() });
    assert_eq!(node.reclaim(RESULTS, LIMIT, 1, &elsewhere), 0);
    assert!(client(&node, None).admits(demand(LIMIT, LIMIT)));
    assert_eq!(evicted(&held), [true]);
}

#[test]
fn closed_connections_leave_the_tree() {
    let (node, ann) = (node(), user(1));
    let kept = client(&node, Some(&ann));
    (0..1000).for_each(|_| drop(client(&node, None)));
    assert!(node.connections().len() == 1 && lock(&node.connections.0).len() < 10);
    assert!(Arc::ptr_eq(&kept, &kept.connection.account(Some(&ann))));
    assert!(!Arc::ptr_eq(&kept, &kept.connection.account(None)));
}

#[test]
fn threads_never_exceed_a_limit_together() {
    let (node, ann) = (node(), user(LIMIT / 2));
    let work = || {
        let account = client(&node, Some(&ann));
        let granted = (0..2000).filter_map(|_| reserve(&account, Statements, LIMIT / 5).ok());
        granted.for_each(|_held| assert!(node.working.used() <= LIMIT / 2));
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(work))));
    assert_eq!((node.working.used(), ann.quota.used()), (0, 0));
}

#[derive(Clone, Debug)]
enum Step {
    Resize(Purpose, usize),
    Block,
    Write(usize),
    Tick,
    Reconnect,
}

fn step() -> impl Strategy<Value = Step> {
    let purposes = prop::sample::select(vec![Statements, RedisBuffers, Scripts, HttpBodies]);
    prop_oneof![
        6 => (purposes, 0..LIMIT / 2).prop_map(|(purpose, bytes)| Step::Resize(purpose, bytes)),
        3 => Just(Step::Block),
        1 => (0..LIMIT / 64).prop_map(Step::Write),
        4 => Just(Step::Tick),
        1 => Just(Step::Reconnect),
    ]
}

proptest! {
    #[test]
    fn levels_add_up_and_only_stalled_connections_lose_memory(
        steps in prop::collection::vec((0..4usize, step()), 0..120),
    ) {
        let (node, users) = (node(), [user(LIMIT / 2), user(usize::MAX)]);
        node.budget(Pool::Only(RedisBuffers)).set_limit(LIMIT / 2);
        let open = |index: usize| {
            let account = client(&node, Some(&users[index % 2]));
            Purpose::ALL.map(|purpose| Reservation::new(&account, purpose))
        };
        let mut clients: Vec<_> = (0..4).map(open).collect();
        for (index, step) in steps {
            let connections: Vec<_> = clients.iter().map(|held| held[0].account.connection.clone()).collect();
            let was_stalled: Vec<_> = connections.iter().map(|connection| connection.is_stalled()).collect();
            // Bytes of a pool, among the clients that pass a test.
            let sum = |clients: &[[Reservation; Purpose::ALL.len()]], pool: Pool, counts: &dyn Fn(usize) -> bool| -> usize {
                let held = (0..4).filter(|index| counts(*index)).flat_map(|index| &clients[index]);
                held.filter(|held| pool.is_relieved_by(held.purpose)).map(Reservation::bytes).sum()
            };
            match step {
                Step::Resize(purpose, bytes) => {
                    let before = clients[index][purpose as usize].bytes();
                    let result = clients[index][purpose as usize].resize(bytes);
                    let after = clients[index][purpose as usize].bytes();
                    prop_assert_eq!(after, if result.is_ok() { bytes } else { before });
                    prop_assert!(result.is_ok() || bytes > before);
                    if let Err(Refusal::Node(pool, limit)) = result && !was_stalled[index] {
                        let reading = sum(&clients, pool, &|index| !was_stalled[index]);
                        prop_assert!(reading + bytes - before > limit - limit / STALLED_DIVISOR);
                    }
                }
                Step::Block => connections[index].blocked(),
                Step::Write(bytes) => connections[index].wrote(bytes),
                Step::Tick => node.tick(),
                Step::Reconnect => clients[index] = open(index),
            }
            let is_evicted = |index: usize| clients[index][0].account.connection.is_evicted();
            prop_assert!((0..4).all(|index| was_stalled[index] || !is_evicted(index)));
            for pool in [Pool::Working, Pool::Only(RedisBuffers), Pool::Only(HttpBodies)] {
                prop_assert_eq!(node.budget(pool).used(), sum(&clients, pool, &|_| true));
                prop_assert!(sum(&clients, pool, &|index| !is_evicted(index)) <= node.budget(pool).limit());
            }
            for (number, user) in users.iter().enumerate() {
                prop_assert_eq!(user.quota.used(), sum(&clients, Pool::Working, &|index| index % 2 == number));
                prop_assert!(user.quota.used() <= user.quota.limit());
            }
        }
        drop(clients);
        prop_assert!(node.purposes.iter().chain([&node.working]).all(|budget| budget.used() == 0));
        prop_assert!(node.connections().is_empty());
    }
}
