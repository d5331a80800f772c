//! GRANT, REVOKE and SHOW PRIVILEGES.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_accounts::{
    account::{AccountStatement, Privilege as Clause},
    name::NAME_MAX,
    privilege::{Level, Object, Privilege, Privileges},
};

use super::{Parse, Parser, Syntax};

/// Characters of a database pattern, in which every character may be escaped.
const PATTERN_MAX: usize = 2 * NAME_MAX;

impl Parser<'_> {
    /// The rest of GRANT.
    pub(super) fn grant(&mut self) -> Parse<Syntax> {
        if self.lists_roles("TO") {
            return self.grant_roles();
        }
        let (object, mut privileges) = self.privileges_on()?;
        self.expect("TO")?;
        let users = self.accounts()?;
        privileges = privileges | Privileges::GRANT_OPTION.when(self.take("WITH GRANT OPTION"));
        let privileges = Clause::list(object, privileges);
        self.account_statement(AccountStatement::Grant { privileges, users })
    }

    /// The rest of REVOKE.
    pub(super) fn revoke(&mut self) -> Parse<Syntax> {
        self.account.ignores_missing_grant = self.take("IF EXISTS");
        if self.lists_roles("FROM") {
            return self.revoke_roles();
        }
        let privileges = if self.take_any(&["ALL PRIVILEGES , GRANT OPTION", "ALL , GRANT OPTION"]) {
            Clause::everything()
        } else {
            let (object, privileges) = self.privileges_on()?;
            Clause::list(object, privileges)
        };
        self.expect("FROM")?;
        let users = self.accounts()?;
        self.account.ignores_missing_user = self.take("IGNORE UNKNOWN USER");
        self.account_statement(AccountStatement::Revoke { privileges, users })
    }

    /// An object and the privileges on it. Those on its columns go to the account clauses.
    fn privileges_on(&mut self) -> Parse<(Object, Privileges)> {
        let mut columns = Vec::new();
        let listed = match self.take_any(&["ALL PRIVILEGES", "ALL"]) {
            true => None,
            false => Some(self.list(|parser| parser.privilege(&mut columns))?),
        };
        self.expect("ON")?;
        let object = self.granted_object()?;
        let all = object.level.all();
        let privileges = listed.map_or(all, |listed| listed.into_iter().fold(Privileges::NONE, |a, b| a | b));
        match object.level {
            level
                if (all | Privilege::GrantOption).contains(privileges)
                    && (level == Level::Table || columns.is_empty()) =>
            {
                self.account.on_columns = columns;
                Ok((object, privileges))
            }
            Level::Database if columns.is_empty() => {
                Err(SqlError::new(codes::WRONG_USAGE, "Incorrect usage of DB GRANT and GLOBAL PRIVILEGES"))
            }
            _ => {
                let text = "Illegal GRANT/REVOKE command; please consult the manual to see which privileges can be used";
                Err(SqlError::new(codes::ILLEGAL_GRANT, text))
            }
        }
    }

    fn privilege(&mut self, columns: &mut Vec<(String, Privilege)>) -> Result<Privileges, SqlError> {
        if self.take("USAGE") {
            return Ok(Privileges::NONE);
        }
        // CREATE VIEW must be tried before CREATE.
        let mut longest_first = Privilege::LIST.to_vec();
        longest_first.sort_by_key(|privilege| std::cmp::Reverse(privilege.name().len()));
        let found = longest_first.into_iter().find(|privilege| self.take(privilege.name()));
        match found {
            Some(privilege) if self.is("(") && Privileges::COLUMN.contains(privilege) => {
                columns.extend(self.parenthesized_list(|parser| Ok((parser.name()?, privilege)))?);
                Ok(Privileges::NONE)
            }
            Some(privilege) => Ok(privilege.into()),
            None if self.is_name() || self.is_string() => {
                let name = self.value();
                Err(SqlError::not_supported(format_args!("proxies and dynamic privileges ({name})")))
            }
            None => Err(self.wanted("a privilege")),
        }
    }

    fn granted_object(&mut self) -> Parse<Object> {
        let levels =
            [("PROCEDURE", Level::Procedure), ("FUNCTION", Level::Function), ("TABLE", Level::Table)];
        let level = self.choose(&levels).unwrap_or(Level::Table);
        let first = self.name_or_star()?;
        let (database, name) = match (first, self.take(".")) {
            (name, false) => (String::new(), name),
            (None, true) if level == Level::Table && self.take("*") => {
                return Ok(Object::GLOBAL);
            }
            (None, true) => return Err(self.wanted("*")),
            (Some(database), true) => (checked_database(database)?, self.name_or_star()?),
        };
        match name {
            None if level == Level::Table => Ok(Object::database(&database)),
            None => Err(self.wanted("the name of a routine")),
            Some(name) if !(1..=NAME_MAX).contains(&name.chars().count()) || name.contains('\0') => {
                Err(SqlError::new(codes::WRONG_TABLE_NAME, format!("Incorrect table name '{name:.100}'")))
            }
            Some(name) if level == Level::Table => Ok(Object { level, database, name }),
            Some(name) => Ok(Object { level, database, name: name.to_lowercase() }),
        }
    }

    /// A name, or `None` for `*`.
    fn name_or_star(&mut self) -> Result<Option<String>, SqlError> {
        if self.take("*") {
            return Ok(None);
        }
        self.name().map(Some).map_err(|_| self.wanted("*.*, `database`.* or `database`.`table`"))
    }
}

/// The query that SHOW PRIVILEGES stands for. Administration tools build their forms from MySQL's words for the context.
pub(super) fn privileges_query() -> String {
    use Privilege::*;
    let context = |privilege: Privilege| match privilege {
        Create => "Databases,Tables,Indexes",
        Drop | References => "Databases,Tables",
        GrantOption => "Databases,Tables,Functions,Procedures",
        File => "File access on server",
        _ if Privileges::TABLE.contains(privilege) => "Tables",
        _ if Privileges::ROUTINE.contains(privilege) => "Functions,Procedures",
        CreateRoutine | CreateTemporaryTables | LockTables => "Databases",
        _ => "Server Admin",
    };
    let named = Privilege::LIST.iter().map(|privilege| (privilege.name(), context(*privilege)));
    let row = |(name, context): (&str, &str)| {
        let name = name[..1].to_owned() + &name[1..].to_lowercase();
        format!("SELECT '{name}' AS Privilege, '{context}' AS Context, '' AS Comment")
    };
    let rows: Vec<String> = named.chain([("USAGE", "Server Admin")]).map(row).collect();
    rows.join(" UNION ALL ") + " ORDER BY 1"
}

fn checked_database(name: String) -> Result<String, SqlError> {
    if !(1..=PATTERN_MAX).contains(&name.chars().count()) {
        return Err(SqlError::new(
            codes::WRONG_DATABASE_NAME,
            format!("Incorrect database name '{name:.100}'"),
        ));
    }
    // No database has a dot, which separates the names in `mysql.user`.
    if name.contains('.') {
        return Err(SqlError::not_supported(format_args!("a dot in database name {name}")));
    }
    Ok(name)
}
