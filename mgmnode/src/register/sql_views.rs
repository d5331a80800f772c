//! Creating and dropping SQL views.

use twofold_proto::{
    catalog::sql_view::{SqlView, VIEW_BYTES_MAX, VIEWS_MAX},
    error::{Error, ErrorCode},
};

use super::Register;

impl Register {
    pub(super) fn create_view(&mut self, view: SqlView, replace: bool) -> Result<u64, Error> {
        let (name, bytes) = (view.name.clone(), view.bytes());
        if bytes > VIEW_BYTES_MAX {
            let text = format!("view `{name}` is {bytes} bytes; the limit is {VIEW_BYTES_MAX}");
            return Err(Error::new(ErrorCode::BadTable, text));
        }
        if self.catalog.table(&name).is_some() {
            return Err(Error::new(ErrorCode::TableExists, format!("table `{name}` already exists")));
        }
        let what = format!("view `{name}`");
        match self.view_place(&name) {
            Some(_) if !replace => {
                return Err(Error::new(ErrorCode::TableExists, format!("{what} already exists")));
            }
            Some(place) => self.catalog.edit_views(|views| views[place] = view.into()),
            None if self.catalog.views().len() >= VIEWS_MAX => {
                return Err(Error::new(
                    ErrorCode::TooMany,
                    format!("too many views (the limit is {VIEWS_MAX})"),
                ));
            }
            None => self.catalog.edit_views(|views| views.push(view.into())),
        }
        self.check_size(&what)?;
        Ok(self.changed())
    }

    pub(super) fn drop_view(&mut self, name: &str) -> Result<u64, Error> {
        let missing = || Error::new(ErrorCode::NoSuchTable, format!("there is no view `{name}`"));
        let place = self.view_place(name).ok_or_else(missing)?;
        self.catalog.edit_views(|views| drop(views.remove(place)));
        Ok(self.changed())
    }

    fn view_place(&self, name: &str) -> Option<usize> {
        self.catalog.views().iter().position(|view| view.name == name)
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::message::CatalogChange;

    use super::*;
    use crate::{register::CATALOG_BYTES_MAX, testing::table};

    fn view(name: &str, bytes: usize) -> SqlView {
        SqlView { name: name.into(), query: "x".repeat(bytes), ..SqlView::default() }
    }

    fn code(result: Result<u64, Error>) -> ErrorCode {
        result.unwrap_err().code
    }

    #[test]
    fn tables_and_views_share_their_names() {
        let mut register = Register::default();
        assert_eq!(register.create(table("t")), Ok(1));
        assert_eq!(register.create_view(view("v", 1), false), Ok(2));
        assert_eq!(code(register.create(table("v"))), ErrorCode::TableExists);
        assert_eq!(code(register.create_view(view("t", 1), true)), ErrorCode::TableExists);
        assert_eq!(code(register.create_view(view("v", 2), false)), ErrorCode::TableExists);
        assert_eq!(code(register.drop_view("t")), ErrorCode::NoSuchTable);
        assert_eq!(register.create_view(view("v", 2), true), Ok(3));
        assert_eq!(Register::decode(&register.encode()).unwrap().catalog().views, [view("v", 2)]);
        assert_eq!(register.drop_view("v"), Ok(4));
        assert_eq!(register.create(table("v")), Ok(5));
    }

    #[test]
    fn views_are_bounded_in_size() {
        let mut register = Register::default();
        assert_eq!(code(register.create_view(view("v", VIEW_BYTES_MAX), false)), ErrorCode::BadTable);
        register.catalog.edit_views(|views| {
            *views = vec![view("large", CATALOG_BYTES_MAX - 1000).into(), view("v", 1).into()]
        });
        let before = register.clone();
        for name in ["v", "w"] {
            assert_eq!(
                code(
                    register.try_change(CatalogChange::CreateView { view: view(name, 1000), replace: true })
                ),
                ErrorCode::TooMany
            );
        }
        assert!(register == before);
    }
}
