//! The dates and times of a CSV file.

#![no_main]

#[path = "../../../cli/src/transfer/dates.rs"]
mod dates;

use dates::{Dates, Order};

/// The results become SQL literals without being escaped.
fn assert_plain(text: &str) {
    assert!(text.bytes().all(|byte| byte.is_ascii_digit() || b"-:.+".contains(&byte)), "{text:?}");
}

fn seeds() -> Vec<Vec<u8>> {
    let dates = ["2026-03-14T13:00:00.5+02:00", "14.03.2026 1:00 PM", "01/02/2026", "20260314", "-838:59:59"];
    dates
        .into_iter()
        .chain(["Sat, 14 Mar 2026 10:00 GMT", "March 14th, 2026", "2026-Mar-14"])
        .map(Vec::from)
        .collect()
}

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |text: &str| {
    dates::duration(text).iter().for_each(|time| assert_plain(time));
    let read = |order: Option<Order>| {
        let dates = Dates { format: None, order: order.map(|order| (order, '/', 1)) };
        let moment = dates::moment(text, &dates).ok()?;
        moment.time.iter().chain([&moment.date]).for_each(|part| assert_plain(part));
        Some(moment.date)
    };
    // A date that is accepted without an order has no other meaning.
    let meanings = [Order::DayFirst, Order::MonthFirst].map(|order| read(Some(order)));
    if let Some(date) = read(None) {
        assert!(meanings.iter().flatten().all(|other| *other == date), "{text:?}: {meanings:?}");
    }
});
