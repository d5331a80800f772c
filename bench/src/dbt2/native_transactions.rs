//! The five transactions through the native client: what can be asked at once is one statement. The first operation of each is
//! about its own warehouse, so the worker that has the warehouse's rows coordinates it, and for the most part is alone with it.
//! Customers by name, last orders, oldest new orders and orders' lines are found by the tables' ordered indexes.

use std::collections::{BTreeMap, BTreeSet};

use twofold_client::{Error, ErrorCode, Lock, Operation, Outcome, Value};

use super::{
    history,
    native::{NativeSession, number, text, together, wrong},
    now_micros,
    records::{History, NewOrderKey, Order, OrderLine},
    schema::DISTRICTS,
    transactions::{
        Delivery, Done, NewOrder, ORDERS_LOOKED_AT, OrderStatus, Payment, Sought, StockLevel, left, median,
        noted,
    },
};

/// The next outcome, of which there is one for each operation.
fn next(outcomes: &mut impl Iterator<Item = Outcome>) -> Result<Outcome, Error> {
    outcomes.next().ok_or_else(|| wrong("response is missing a result"))
}

/// The time of seconds, as SQL keeps it.
fn now() -> i64 {
    now_micros() / 1_000_000 * 1_000_000
}

/// A number in the type of its column.
fn fit<T>(number: impl TryInto<T>) -> Result<T, Error> {
    number.try_into().map_err(|_| wrong("a number is out of its column's range"))
}

impl NativeSession {
    async fn customer(&self, warehouse: u64, district: u64, sought: &Sought) -> Result<u64, Error> {
        let name = match sought {
            Sought::Id(id) => return Ok(*id),
            Sought::LastName(name) => name,
        };
        let equal: [Value; 3] = [warehouse.into(), district.into(), name.clone().into()];
        let scan =
            self.cluster.scan(&self.tables.customer).columns(["c_id"]).by_index("customer_by_name", equal);
        let (mut rows, mut ids) = (scan.rows()?, Vec::new());
        while let Some(row) = rows.next().await? {
            ids.push(number(Some(&row), "c_id")? as u64);
        }
        let missing =
            || wrong(format!("no customer named {name} in warehouse {warehouse}, district {district}"));
        median(ids).ok_or_else(missing)
    }

    pub(super) async fn new_order(&mut self, order: &NewOrder) -> Result<Done, Error> {
        let NewOrder { warehouse, district, customer, .. } = *order;
        let (tables, records) = (self.tables.clone(), self.records.clone());
        let dist = format!("s_dist_{district:02}");
        let stocks: BTreeSet<(u64, u64)> = order.lines.iter().map(|line| (line.supply, line.item)).collect();
        let items: BTreeSet<u64> = order.lines.iter().map(|line| line.item).collect();
        let mut operations = vec![
            tables.warehouse.read([warehouse]).columns(["w_tax"]),
            tables
                .district
                .update([warehouse, district])
                .add("d_next_o_id", 1)
                .returning_old(["d_next_o_id", "d_tax"]),
            tables.customer.read([warehouse, district, customer]).columns([
                "c_discount",
                "c_last",
                "c_credit",
            ]),
        ];
        operations.extend(stocks.iter().map(|&(supply, item)| {
            let columns = ["s_quantity", dist.as_str(), "s_data"];
            tables.stock.read([supply, item]).columns(columns).lock(Lock::Exclusive)
        }));
        let mut open = self.begin();
        // Nothing changes an item, so it needs not be read in the transaction.
        let item_reads = self.cluster.read_batch(&records.item, items.iter().map(|&item| [item]));
        let (outcomes, item_rows) = tokio::join!(open.batch(operations), item_reads);
        let mut outcomes = outcomes?.into_iter().skip(1);
        let id = number(next(&mut outcomes)?.old_row.as_ref(), "d_next_o_id")?;
        next(&mut outcomes)?;
        let mut prices = BTreeMap::new();
        for (&item, row) in items.iter().zip(item_rows?) {
            prices.extend(row?.map(|row| (item, row.i_price)));
        }
        let mut stock: BTreeMap<(u64, u64), Stock> = BTreeMap::new();
        for (&key, outcome) in stocks.iter().zip(outcomes) {
            if let Some(row) = outcome.row {
                let (quantity, dist) = (number(Some(&row), "s_quantity")?, text(Some(&row), &dist)?);
                stock.insert(key, Stock { quantity, taken: 0, lines: 0, dist });
            }
        }
        let (w_id, d_id, o_id) = (fit(warehouse)?, fit(district)?, fit(id)?);
        let mut writes = vec![
            records.order.insert(&Order {
                o_w_id: w_id,
                o_d_id: d_id,
                o_id,
                o_c_id: fit(customer)?,
                o_entry_d: now(),
                o_carrier_id: None,
                o_ol_cnt: fit(order.lines.len())?,
                o_all_local: order.all_local().into(),
            }),
            records.new_order.insert(&NewOrderKey { no_w_id: w_id, no_d_id: d_id, no_o_id: o_id }),
        ];
        let known = order.lines.iter().filter_map(|line| Some((line, *prices.get(&line.item)?)));
        let mut lines = 0;
        for (line, price) in known {
            let stock =
                stock.get_mut(&(line.supply, line.item)).ok_or_else(|| wrong("item has no stock row"))?;
            stock.quantity = left(stock.quantity, line.quantity);
            stock.taken += line.quantity;
            stock.lines += 1;
            lines += 1;
            writes.push(records.order_line.insert(&OrderLine {
                ol_w_id: w_id,
                ol_d_id: d_id,
                ol_o_id: o_id,
                ol_number: lines,
                ol_i_id: fit(line.item)?,
                ol_supply_w_id: fit(line.supply)?,
                ol_delivery_d: None,
                ol_quantity: fit(line.quantity)?,
                ol_amount: line.quantity * price,
                ol_dist_info: stock.dist.clone(),
            }));
        }
        writes.extend(stock.iter().filter(|(_, stock)| stock.lines > 0).map(|(&(supply, item), stock)| {
            let remote = if supply == warehouse { 0 } else { stock.lines };
            let update = tables.stock.update([supply, item]).set("s_quantity", stock.quantity);
            let update = update.add("s_ytd", stock.taken).add("s_order_cnt", stock.lines);
            if remote > 0 { update.add("s_remote_cnt", remote) } else { update }
        }));
        if (lines as usize) < order.lines.len() {
            // All that the valid lines do is done before the unused item is found out, as the specification wants it.
            open.batch(writes).await?;
            open.rollback().await?;
            return Ok(Done::RolledBack);
        }
        open.commit_with(writes).await?;
        Ok(Done::Committed)
    }

    pub(super) async fn payment(&mut self, payment: &Payment) -> Result<Done, Error> {
        let Payment { warehouse, district, customer_warehouse, customer_district, amount, .. } = *payment;
        let tables = self.tables.clone();
        let id = self.customer(customer_warehouse, customer_district, &payment.customer).await?;
        let key = [customer_warehouse, customer_district, id];
        let mut open = self.begin();
        let address = |of: &str| {
            ["name", "street_1", "street_2", "city", "state", "zip"].map(|column| format!("{of}_{column}"))
        };
        let (of_warehouse, of_district) = (address("w"), address("d"));
        let reads = [
            tables.warehouse.read([warehouse]).columns(of_warehouse.iter().map(String::as_str)),
            tables.district.read([warehouse, district]).columns(of_district.iter().map(String::as_str)),
            tables.customer.read(key).lock(Lock::Exclusive),
        ];
        let mut outcomes = open.batch(reads).await?.into_iter();
        let warehouse_name = text(next(&mut outcomes)?.row.as_ref(), "w_name")?;
        let district_name = text(next(&mut outcomes)?.row.as_ref(), "d_name")?;
        let customer = next(&mut outcomes)?.row;
        let mut paid = tables.customer.update(key).add("c_balance", -amount).add("c_ytd_payment", amount);
        paid = paid.add("c_payment_cnt", 1);
        if text(customer.as_ref(), "c_credit")? == "BC" {
            let data = noted(payment, id, &text(customer.as_ref(), "c_data")?);
            paid = paid.set("c_data", data.as_str());
        }
        let writes = [
            paid,
            self.records.history.insert(&History {
                h_w_id: fit(warehouse)?,
                h_id: fit(history::number())?,
                h_d_id: fit(district)?,
                h_c_w_id: fit(customer_warehouse)?,
                h_c_d_id: fit(customer_district)?,
                h_c_id: fit(id)?,
                h_date: now(),
                h_amount: amount,
                h_data: history::data(&warehouse_name, &district_name),
            }),
            tables.district.update([warehouse, district]).add("d_ytd", amount),
            tables.warehouse.update([warehouse]).add("w_ytd", amount),
        ];
        open.commit_with(writes).await?;
        Ok(Done::Committed)
    }

    pub(super) async fn order_status(&mut self, status: &OrderStatus) -> Result<Done, Error> {
        let OrderStatus { warehouse, district, .. } = *status;
        let tables = self.tables.clone();
        let customer = self.customer(warehouse, district, &status.customer).await?;
        let columns = ["c_balance", "c_first", "c_middle", "c_last"];
        let read = self.cluster.run(tables.customer.read([warehouse, district, customer]).columns(columns));
        let newest =
            self.cluster.scan(&tables.orders).by_index("orders_by_customer", [warehouse, district, customer]);
        let columns = ["o_id", "o_entry_d", "o_carrier_id", "o_ol_cnt"];
        let mut newest = newest.columns(columns).descending().limit(1).rows()?;
        let (read, newest) = tokio::join!(read, newest.next());
        number(read?.row.as_ref(), "c_balance")?;
        let newest = newest?;
        let (order, lines) = (number(newest.as_ref(), "o_id")?, number(newest.as_ref(), "o_ol_cnt")?);
        let keys = (1..=lines).map(|line| [warehouse as i64, district as i64, order, line]);
        for line in self.cluster.read_batch(&self.records.line_status, keys).await? {
            line?.ok_or_else(|| wrong("order line is missing"))?;
        }
        Ok(Done::Committed)
    }

    pub(super) async fn delivery(&mut self, delivery: &Delivery) -> Result<Done, Error> {
        let Delivery { warehouse, carrier } = *delivery;
        let tables = self.tables.clone();
        let oldest = |district: u64| {
            let scan = self.cluster.scan(&tables.new_order).by_index("PRIMARY", [warehouse, district]);
            let rows = scan.columns(["no_o_id"]).limit(1).rows();
            async move {
                match rows?.next().await? {
                    Some(row) => Ok(Some((district, number(Some(&row), "no_o_id")? as u64))),
                    None => Ok(None),
                }
            }
        };
        let oldest = together((1..=DISTRICTS).map(oldest).collect()).await?;
        let orders: Vec<[u64; 3]> =
            oldest.into_iter().flatten().map(|(district, id)| [warehouse, district, id]).collect();
        let mut open = self.begin();
        let taken: Vec<Operation> = orders.iter().map(|&key| tables.new_order.delete(key)).collect();
        let delivered = orders.iter().map(|&key| {
            tables.orders.update(key).set("o_carrier_id", carrier).returning_old(["o_c_id", "o_ol_cnt"])
        });
        let statement = open.batch(taken.into_iter().chain(delivered)).await;
        let outcomes = statement.map_err(|error| match error.code() {
            // Another one delivers it.
            ErrorCode::NoSuchRow => twofold_proto::error::Error::new(
                ErrorCode::Deadlock,
                "the oldest new order was already delivered",
            )
            .into(),
            _ => error,
        })?;
        let mut lines = Vec::new();
        let mut customers = Vec::new();
        for (key, outcome) in orders.iter().zip(&outcomes[orders.len()..]) {
            let count = number(outcome.old_row.as_ref(), "o_ol_cnt")? as u64;
            customers.push((key, number(outcome.old_row.as_ref(), "o_c_id")? as u64, count as usize));
            lines.extend((1..=count).map(|line| {
                let update =
                    tables.order_line.update([key[0], key[1], key[2], line]).set("ol_delivery_d", now());
                update.returning_old(["ol_amount"])
            }));
        }
        let mut amounts = open.batch(lines).await?.into_iter();
        let mut paid = Vec::new();
        for (key, customer, count) in customers {
            let mut sum = 0;
            for _ in 0..count {
                sum += number(next(&mut amounts)?.old_row.as_ref(), "ol_amount")?;
            }
            let update = tables.customer.update([key[0], key[1], customer]);
            paid.push(update.add("c_balance", sum).add("c_delivery_cnt", 1));
        }
        open.commit_with(paid).await?;
        Ok(Done::Committed)
    }

    pub(super) async fn stock_level(&mut self, level: &StockLevel) -> Result<Done, Error> {
        let StockLevel { warehouse, district, threshold } = *level;
        let tables = self.tables.clone();
        let read = self.cluster.run(tables.district.read([warehouse, district]).columns(["d_next_o_id"]));
        let next = number(read.await?.row.as_ref(), "d_next_o_id")?;
        let lines = self.cluster.scan(&tables.order_line).by_index("PRIMARY", [warehouse, district]);
        let mut lines =
            lines.from(next - ORDERS_LOOKED_AT as i64).before(next).columns(["ol_i_id"]).rows()?;
        let mut items = BTreeSet::new();
        while let Some(row) = lines.next().await? {
            items.insert(number(Some(&row), "ol_i_id")? as u64);
        }
        let (keys, mut low) = (items.into_iter().map(|item| [warehouse, item]), 0);
        for stock in self.cluster.read_batch(&self.records.stock_quantity, keys).await? {
            low += u64::from(stock?.ok_or_else(|| wrong("item has no stock row"))?.s_quantity < threshold);
        }
        // It is the answer, for which nobody has a screen here.
        std::hint::black_box(low);
        Ok(Done::Committed)
    }
}

/// What is known of a stock in the course of an order.
struct Stock {
    quantity: i64,
    taken: i64,
    lines: i64,
    dist: String,
}
