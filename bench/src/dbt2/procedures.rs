//! The five transactions as one CALL each. The procedures are in `procedures.sql`.

use mysql_async::Value as Sql;

use super::{
    history, now_micros,
    sql::{SqlSession, date_time, money, number},
    transactions::{Done, Fault, LINES_MAX, NewOrder, ORDERS_LOOKED_AT, Sought, Transaction},
};

/// The name and the CREATE statement of each procedure.
fn definitions() -> Vec<(String, String)> {
    let lines = || 1..=LINES_MAX;
    let parameters: Vec<String> =
        lines().map(|n| format!("item{n} INT, supply{n} INT, quantity{n} INT")).collect();
    let call = |n| {
        format!(
            "IF line_count >= {n} THEN CALL new_order_line(w, d, order_id, item{n}, supply{n}, quantity{n}, written, total); END IF;"
        )
    };
    let text = include_str!("procedures.sql")
        .replace("{line_parameters}", &parameters.join(", "))
        .replace("{line_calls}", &lines().map(call).collect::<Vec<_>>().join("\n  "));
    let named = |statement: &str| {
        let (name, _) = statement.strip_prefix("CREATE PROCEDURE ")?.split_once('(')?;
        Some((name.to_owned(), statement.to_owned()))
    };
    text.split("\n\n").filter_map(named).collect()
}

/// A customer's ID and last name, one of which is NULL.
fn customer(sought: &Sought) -> [Sql; 2] {
    match sought {
        Sought::Id(id) => [Sql::from(id), Sql::NULL],
        Sought::LastName(name) => [Sql::NULL, Sql::from(name)],
    }
}

fn new_order_arguments(order: &NewOrder, now: Sql) -> Vec<Sql> {
    let mut arguments = [order.warehouse, order.district, order.customer].map(Sql::from).to_vec();
    arguments.extend([now, order.lines.len().into(), order.all_local().into()]);
    // All transactions lock stock rows in the order of their keys.
    let mut lines = order.lines.clone();
    lines.sort_by_key(|line| (line.supply, line.item));
    arguments
        .extend(lines.iter().flat_map(|line| [line.item.into(), line.supply.into(), line.quantity.into()]));
    arguments.resize(arguments.len() + 3 * (LINES_MAX - lines.len()), Sql::NULL);
    arguments
}

impl SqlSession {
    /// Replaces the procedures in the current database.
    pub(super) async fn create_procedures(&mut self) -> Result<(), Fault> {
        for (name, statement) in definitions() {
            self.run_text(&format!("DROP PROCEDURE IF EXISTS {name}")).await?;
            self.run_text(&statement).await?;
        }
        Ok(())
    }

    pub(super) async fn call(&mut self, transaction: &Transaction) -> Result<Done, Fault> {
        let now = Sql::from(date_time(now_micros()));
        let (name, arguments): (&str, Vec<Sql>) = match transaction {
            Transaction::NewOrder(order) => ("new_order", new_order_arguments(order, now)),
            Transaction::Payment(payment) => {
                let place = [
                    payment.warehouse,
                    payment.district,
                    payment.customer_warehouse,
                    payment.customer_district,
                ];
                let rest = [money(payment.amount).into(), history::number().into(), now];
                ("payment", [&place.map(Sql::from)[..], &customer(&payment.customer), &rest].concat())
            }
            Transaction::OrderStatus(status) => (
                "order_status",
                [[status.warehouse, status.district].map(Sql::from), customer(&status.customer)].concat(),
            ),
            Transaction::Delivery(delivery) => {
                ("delivery", vec![delivery.warehouse.into(), delivery.carrier.into(), now])
            }
            Transaction::StockLevel(level) => {
                let place = [level.warehouse, level.district, ORDERS_LOOKED_AT].map(Sql::from);
                ("stock_level", place.into_iter().chain([level.threshold.into()]).collect())
            }
        };
        let statement = format!("CALL {name}({})", vec!["?"; arguments.len()].join(", "));
        // A procedure commits by itself, so a lost reply leaves the outcome unknown.
        self.committing = true;
        let row = self.one(&statement, arguments).await;
        self.committing = false;
        match (transaction, row?) {
            (Transaction::NewOrder(order), row) if number(&row, 0)? < order.lines.len() as i64 => {
                Ok(Done::RolledBack)
            }
            _ => Ok(Done::Committed),
        }
    }
}
