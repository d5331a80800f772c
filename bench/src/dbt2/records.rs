//! The rows that the native driver inserts, and the parts of rows that it reads in batches.

use twofold_client::{Error, Record, TypedTable};

use super::native::Tables;

#[derive(Record)]
pub struct Item {
    pub i_price: i64,
    pub i_name: String,
    pub i_data: String,
}

#[derive(Record)]
pub struct Order {
    pub o_w_id: i32,
    pub o_d_id: i8,
    pub o_id: i32,
    pub o_c_id: i32,
    pub o_entry_d: i64,
    pub o_carrier_id: Option<i8>,
    pub o_ol_cnt: i8,
    pub o_all_local: i8,
}

#[derive(Record)]
pub struct NewOrderKey {
    pub no_w_id: i32,
    pub no_d_id: i8,
    pub no_o_id: i32,
}

#[derive(Record)]
pub struct OrderLine {
    pub ol_w_id: i32,
    pub ol_d_id: i8,
    pub ol_o_id: i32,
    pub ol_number: i8,
    pub ol_i_id: i32,
    pub ol_supply_w_id: i32,
    pub ol_delivery_d: Option<i64>,
    pub ol_quantity: i8,
    pub ol_amount: i64,
    pub ol_dist_info: String,
}

/// What Order-Status shows of an order line.
#[derive(Record)]
pub struct LineStatus {
    pub ol_i_id: i32,
    pub ol_supply_w_id: i32,
    pub ol_quantity: i8,
    pub ol_amount: i64,
    pub ol_delivery_d: Option<i64>,
}

#[derive(Record)]
pub struct History {
    pub h_w_id: i32,
    pub h_id: i64,
    pub h_d_id: i8,
    pub h_c_w_id: i32,
    pub h_c_d_id: i8,
    pub h_c_id: i32,
    pub h_date: i64,
    pub h_amount: i64,
    pub h_data: String,
}

#[derive(Record)]
pub struct StockQuantity {
    pub s_quantity: i64,
}

/// The table of each record.
#[derive(Debug)]
pub struct Records {
    pub item: TypedTable<Item>,
    pub order: TypedTable<Order>,
    pub new_order: TypedTable<NewOrderKey>,
    pub order_line: TypedTable<OrderLine>,
    pub line_status: TypedTable<LineStatus>,
    pub history: TypedTable<History>,
    pub stock_quantity: TypedTable<StockQuantity>,
}

impl Records {
    pub(super) fn new(tables: &Tables) -> Result<Records, Error> {
        Ok(Records {
            item: tables.item.typed()?,
            order: tables.orders.typed()?,
            new_order: tables.new_order.typed()?,
            order_line: tables.order_line.typed()?,
            line_status: tables.order_line.typed()?,
            history: tables.history.typed()?,
            stock_quantity: tables.stock.typed()?,
        })
    }
}
