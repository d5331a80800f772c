//! Metadata locks and the bindings of SQL statements.

use twofold_proto::{
    message::{TABLE_LOCK_TIMESTAMP, TransactionRef, TransactionState},
    operation::metadata_lock::{Barred, Binding, Intent, MetadataRequest, NameCheck},
};

use super::*;

const FIRST: Binding = Binding {
    catalog: 1,
    holds_table: false,
    waits_to_read: false,
    is_read_committed: false,
    intent: Intent::Any,
};
const GATE: MetadataRequest = MetadataRequest::Gate { barred: Barred::All, admits_before: 0 };
/// The number of the schema change's transaction.
const CHANGE: u32 = 9;

fn cluster() -> (Cluster, Vec<u64>) {
    let cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[0, 1]);
    (cluster, keys)
}

fn asking(request: MetadataRequest) -> Operation {
    request.operation(schema().id, 1, read(0).hash)
}

/// `Ok` or the error's code for each answer.
fn outcomes(heard: &[Heard]) -> Vec<Result<(), ErrorCode>> {
    let outcome = |(kind, body): &Heard| match kind {
        Kind::TransactionRef => Err(control::<TransactionRef>(body).unwrap().error.code),
        Kind::OperationRef => Err(twofold_proto::message::operation_ref(body).unwrap().1.code),
        _ => Ok(()),
    };
    heard.iter().map(outcome).collect()
}

impl Cluster {
    /// Sends a statement to node 0, and returns all answers from there.
    fn bound(
        &mut self,
        (number, statement): (u32, u32),
        binding: Binding,
        operation: &Operation,
    ) -> Vec<Result<(), ErrorCode>> {
        let mut request = request(number, if statement == 1 { BEGIN } else { 0 });
        if number == CHANGE {
            request.timestamp = TABLE_LOCK_TIMESTAMP;
        }
        let mut body = Vec::new();
        TransactionReq { statement, operations: 1, ..request }.encode(&mut body);
        binding.encode(operation, &mut body);
        self.send(0, Kind::TransactionReq, &body);
        self.settle();
        outcomes(&self.hear(0))
    }

    fn commit_number(&mut self, number: u32) -> Vec<Heard> {
        self.transaction(0, TransactionReq { statement: 9, ..request(number, COMMIT) }, &[]);
        self.settle();
        self.hear(0)
    }

    /// Sends an operation without a transaction.
    fn bound_alone(
        &mut self,
        number: u32,
        binding: Binding,
        operation: &Operation,
    ) -> Vec<Result<(), ErrorCode>> {
        let (node, mut body) = (self.primary_of(operation), Vec::new());
        let (wide, writes) = (u64::from(number), operation.kind.writes());
        match writes {
            true => IndependentWrite { request: number, number: wide, timestamp: wide, commit_number: wide }
                .encode(&mut body),
            false => body.put_u32(number),
        }
        binding.encode(operation, &mut body);
        self.send(node, if writes { Kind::WriteReq } else { Kind::ReadReq }, &body);
        self.settle();
        outcomes(&self.hear(node))
    }

    fn rename_accounts(&mut self) {
        let mut catalog = Catalog { version: 2, ..catalog() };
        catalog.tables[0].name = "renamed".into();
        (0..2).for_each(|node| self.tell(node, ToWorker::Catalog(Arc::new(catalog.clone()))));
        self.settle();
    }
}

#[test]
fn a_drain_waits_for_every_kind_of_holder() {
    let (_, keys) = cluster();
    let mut shared = read(keys[1]);
    shared.lock = LockMode::Shared;
    for first in [write(keys[1], 1), shared, asking(MetadataRequest::Hold { writes: false })] {
        let (mut cluster, _) = cluster();
        assert_eq!(cluster.bound((1, 1), FIRST, &first), [Ok(())]);
        assert_eq!(cluster.bound((CHANGE, 1), FIRST, &asking(GATE)), [Ok(())]);
        assert_eq!(cluster.bound((CHANGE, 2), FIRST, &asking(MetadataRequest::Drain)), [], "{first:?}");
        let holder = Binding { holds_table: true, ..FIRST };
        assert_eq!(cluster.bound((1, 2), holder, &write(keys[0], 2)), [Ok(())], "a holder passes the gate");
        assert_eq!(outcomes(&cluster.commit_number(1)), [Ok(()), Ok(())], "the commit and the drain");
    }
}

#[test]
fn a_drain_does_not_wait_for_a_native_transaction_that_came_after_the_gate() {
    let (mut cluster, keys) = cluster();
    assert_eq!(cluster.bound((CHANGE, 1), FIRST, &asking(GATE)), [Ok(())]);
    cluster.transaction(0, TransactionReq { statement: 1, ..request(1, BEGIN) }, &[write(keys[1], 1)]);
    cluster.settle();
    assert_eq!(outcomes(&cluster.hear(0)), [Ok(())]);
    assert_eq!(cluster.bound((CHANGE, 2), FIRST, &asking(MetadataRequest::Drain)), [Ok(())]);
}

#[test]
fn a_gate_refuses_newcomers_until_its_transaction_ends() {
    let (mut cluster, keys) = cluster();
    let (refused, waits) = ([Err(ErrorCode::TableChanged)], Binding { waits_to_read: true, ..FIRST });
    assert_eq!(cluster.bound((CHANGE, 1), FIRST, &asking(GATE)), [Ok(())]);
    assert_eq!(cluster.bound_alone(1, FIRST, &write(keys[1], 1)), refused);
    assert_eq!(cluster.bound_alone(2, waits, &read(keys[1])), refused);
    assert_eq!(
        cluster.bound_alone(3, FIRST, &read(keys[1])),
        [Ok(())],
        "plain reads pass without the profile"
    );
    assert_eq!(cluster.bound((4, 1), FIRST, &write(keys[1], 1)), refused);
    assert_eq!(cluster.bound((4, 2), FIRST, &asking(MetadataRequest::Hold { writes: true })), []);
    assert_eq!(outcomes(&cluster.commit_number(CHANGE)), [Ok(()), Ok(())], "the commit and the hold");
    assert_eq!(cluster.bound_alone(10, FIRST, &write(keys[1], 1)), [Ok(())]);
}

#[test]
fn a_statement_that_was_bound_before_a_change_is_refused() {
    let (mut cluster, keys) = cluster();
    let refused = [Err(ErrorCode::TableChanged)];
    cluster.rename_accounts();
    assert_eq!(cluster.bound_alone(1, FIRST, &write(keys[1], 1)), refused);
    assert_eq!(cluster.bound_alone(2, FIRST, &read(keys[1])), refused);
    assert_eq!(cluster.bound((3, 1), FIRST, &write(keys[1], 1)), refused);
    assert_eq!(cluster.balance(keys[1]), None);
    assert_eq!(cluster.bound_alone(4, Binding { catalog: 2, ..FIRST }, &write(keys[1], 1)), [Ok(())]);
    let node = cluster.write(5, &write(keys[1], 2));
    cluster.settle();
    assert_eq!(outcomes(&cluster.hear(node)), [Ok(())], "other clients have no binding");
}

#[test]
fn a_change_without_its_lock_rolls_back_the_sql_transactions_that_hold_the_table() {
    let (mut cluster, keys) = cluster();
    assert_eq!(cluster.bound((1, 1), FIRST, &write(keys[1], 1)), [Ok(())]);
    cluster.rename_accounts();
    let [(Kind::TransactionRef, body)] = &cluster.commit_number(1)[..] else { panic!("it has committed") };
    let refusal: TransactionRef = control(body).unwrap();
    assert_eq!((refusal.error.code, refusal.state), (ErrorCode::StaleSchema, TransactionState::Aborted));
    assert_eq!(cluster.balance(keys[1]), None);
}

#[test]
fn a_new_column_invalidates_bindings_even_if_a_request_has_announced_it() {
    let (mut cluster, keys) = cluster();
    (0..2).for_each(|node| cluster.tell_table(node, 2, columns::wider(1)));
    let node = cluster.write(1, &columns::write_wide(keys[1], 1));
    cluster.settle();
    assert_eq!(outcomes(&cluster.hear(node)), [Ok(())]);
    (0..2).for_each(|node| cluster.tell_table(node, 3, columns::wider(2)));
    let bound = Binding { catalog: 2, ..FIRST };
    assert_eq!(cluster.bound_alone(2, bound, &write(keys[1], 1)), [Err(ErrorCode::TableChanged)]);
}

#[test]
fn a_write_is_refused_if_another_table_has_taken_the_name_since_its_check() {
    for is_atomic in [false, true] {
        let (mut cluster, keys) = cluster();
        let checked_in = |cluster: &mut Cluster, number: u32, catalog: u64| {
            let (operation, wide, mut body) = (write(keys[1], number.into()), u64::from(number), Vec::new());
            IndependentWrite { request: number, number: wide, timestamp: wide, commit_number: wide }
                .encode(&mut body);
            operation.encode_with_prefix(&NameCheck { catalog }.to_bytes(), &mut body);
            cluster.send(1, Kind::WriteReq, &body);
            cluster.settle();
            outcomes(&cluster.hear(1))
        };
        if !is_atomic {
            cluster.rename_accounts();
        }
        assert_eq!(checked_in(&mut cluster, 1, 1), [Ok(())]);
        let mut catalog = Catalog { version: 3, ..catalog() };
        catalog.tables.push(Table { id: TableId(catalog.next_table), ..catalog.tables[0].clone() });
        catalog.tables[0].name = "renamed".into();
        catalog.next_table += 1;
        (0..2).for_each(|node| cluster.tell(node, ToWorker::Catalog(Arc::new(catalog.clone()))));
        cluster.settle();
        assert_eq!(checked_in(&mut cluster, 2, 2), [Err(ErrorCode::TableChanged)]);
        assert_eq!(cluster.balance(keys[1]), Some(1));
        assert_eq!(checked_in(&mut cluster, 3, 3), [Ok(())]);
    }
}
