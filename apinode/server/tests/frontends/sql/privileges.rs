//! How grants are stored, and what an upgrade leaves unchanged. `tests/clients/accounts` checks each statement's privileges.

use super::{client_of, rows, serve};
use crate::common::{mysql::Client, real::Real};

#[test]
fn restricted_grants_stay_out_of_the_columns_that_mean_all() {
    let mut root = client_of(serve(Real::new(), 10));
    for text in [
        "CREATE USER ann",
        "GRANT ALL ON *.* TO ann",
        "GRANT ALL ON d.* TO ann",
        "REVOKE DROP ON *.* FROM ann",
        "REVOKE DROP ON d.* FROM ann",
    ] {
        root.done(text);
    }
    let stored = "SELECT all_privileges, granted_databases FROM mysql.user WHERE user = 'ann' AND host = '%'";
    assert_eq!(rows(&mut root, stored), "0,");
    root.done("GRANT DROP ON d.* TO ann");
    assert_eq!(rows(&mut root, stored), "0,d");
}

#[test]
fn a_grant_option_without_global_privileges_grants_nothing() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    for text in
        ["CREATE USER ann, bob", "GRANT USAGE ON *.* TO ann WITH GRANT OPTION", "GRANT ALL ON d.* TO ann"]
    {
        root.done(text);
    }
    let mut ann = Client::connect_as(address, "ann").unwrap();
    assert_eq!(ann.query("GRANT ALL ON d.* TO bob").number(), 1044);
}
