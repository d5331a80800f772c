//! Names of hidden tables: temporary tables, and tables that a statement is still filling.
//!
//! A hidden table is an ordinary table of the catalog, named `database.#sql-OWNER-NUMBER`. Listings omit it, and API
//! nodes drop it once its owner's lease has ended.

const PREFIX: &str = "#sql-";
const OWNER_DIGITS: usize = 16;

/// The name, without its database, of an owner's table with this number.
pub fn hidden_name(owner: u64, number: u64) -> String {
    format!("{PREFIX}{owner:0OWNER_DIGITS$x}-{number}")
}

/// The owner of the table with this catalog name; `None` if the table is not hidden.
pub fn hidden_owner(name: &str) -> Option<u64> {
    let table = name.split_once('.').map_or(name, |(_, table)| table);
    let (owner, number) = table.strip_prefix(PREFIX)?.split_once('-')?;
    let owner = u64::from_str_radix(owner, 16).ok()?;
    (hidden_name(owner, number.parse().ok()?) == table).then_some(owner)
}

/// Whether the table with this catalog name is hidden.
pub fn is_hidden(name: &str) -> bool {
    hidden_owner(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_names_are_hidden() {
        let name = hidden_name(0xabc, 7);
        assert_eq!(name, "#sql-0000000000000abc-7");
        assert_eq!((hidden_owner(&name), hidden_owner(&format!("shop.{name}"))), (Some(0xabc), Some(0xabc)));
        for visible in
            ["shop.fruit", "shop.#sql-abc-7", "shop.#sql-0000000000000abc-07", "a.b.#sql-", "#sql-"]
        {
            assert!(!is_hidden(visible), "{visible}");
        }
    }
}
