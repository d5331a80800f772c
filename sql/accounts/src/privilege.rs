//! MySQL's static privileges, and the objects on which they are granted.

mod columns;
mod grants;
mod partial;

use crate::name::quoted;
pub use columns::ColumnObject;

use std::{
    fmt,
    ops::{BitAnd, BitOr, Sub},
};

use twofold_expr::error::{SqlError, codes};
use twofold_proto::operation::OperationKind;

pub use self::partial::PartialGrants;

macro_rules! privileges {
    ($($variant:ident = $name:literal,)*) => {
        /// A static privilege. The position is its bit in stored grants, so new ones go at the end.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Privilege {
            $(#[doc = $name] $variant,)*
        }

        impl Privilege {
            /// All privileges, in the order of SHOW GRANTS.
            pub const LIST: &[Privilege] = &[$(Privilege::$variant),*];

            /// The name in GRANT.
            pub fn name(self) -> &'static str {
                match self {
                    $(Privilege::$variant => $name,)*
                }
            }
        }
    };
}

privileges! {
    Select = "SELECT",
    Insert = "INSERT",
    Update = "UPDATE",
    Delete = "DELETE",
    Create = "CREATE",
    Drop = "DROP",
    Reload = "RELOAD",
    Shutdown = "SHUTDOWN",
    Process = "PROCESS",
    File = "FILE",
    GrantOption = "GRANT OPTION",
    References = "REFERENCES",
    Index = "INDEX",
    Alter = "ALTER",
    ShowDatabases = "SHOW DATABASES",
    Super = "SUPER",
    CreateTemporaryTables = "CREATE TEMPORARY TABLES",
    LockTables = "LOCK TABLES",
    Execute = "EXECUTE",
    ReplicationSlave = "REPLICATION SLAVE",
    ReplicationClient = "REPLICATION CLIENT",
    CreateView = "CREATE VIEW",
    ShowView = "SHOW VIEW",
    CreateRoutine = "CREATE ROUTINE",
    AlterRoutine = "ALTER ROUTINE",
    CreateUser = "CREATE USER",
    Event = "EVENT",
    Trigger = "TRIGGER",
    CreateTablespace = "CREATE TABLESPACE",
    CreateRole = "CREATE ROLE",
    DropRole = "DROP ROLE",
}

/// A set of privileges.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Privileges(u32);

impl Privileges {
    /// The empty set: USAGE.
    pub const NONE: Privileges = Privileges(0);
    /// GRANT OPTION, which ALL never includes.
    pub const GRANT_OPTION: Privileges = Privileges::of(&[Privilege::GrantOption]);
    /// ALL on `*.*`.
    pub const GLOBAL: Privileges = Privileges(Privileges::of(Privilege::LIST).0 & !Self::GRANT_OPTION.0);
    /// ALL on a database.
    pub const DATABASE: Privileges = {
        use Privilege::*;
        let own = Privileges::of(&[CreateTemporaryTables, LockTables, CreateRoutine, Event]);
        Privileges(own.0 | Self::TABLE.0 | Self::ROUTINE.0)
    };
    /// ALL on a table or a view.
    pub const TABLE: Privileges = {
        use Privilege::*;
        let own = Privileges::of(&[Delete, Create, Drop, Index, Alter, CreateView, ShowView, Trigger]);
        Privileges(own.0 | Self::COLUMN.0)
    };
    /// The privileges that concern the columns of a table.
    pub const COLUMN: Privileges =
        Privileges::of(&[Privilege::Select, Privilege::Insert, Privilege::Update, Privilege::References]);
    /// ALL on a procedure or a function.
    pub const ROUTINE: Privileges = Privileges::of(&[Privilege::Execute, Privilege::AlterRoutine]);
    /// An exclusive read lock needs one of these.
    pub const LOCKING: Privileges =
        Privileges::of(&[Privilege::Update, Privilege::Delete, Privilege::LockTables]);

    /// The set of these privileges.
    pub const fn of(mut list: &[Privilege]) -> Privileges {
        let mut bits = 0;
        while let [first, rest @ ..] = list {
            bits |= 1 << *first as u32;
            list = rest;
        }
        Privileges(bits)
    }

    /// What a gRPC or memcached operation on one row needs. `reveals` is whether it returns, tests or computes with the
    /// row's values. `expires` is whether it sets an expiry time, which deletes an existing row in due course.
    pub fn for_operation(kind: OperationKind, reveals: bool, expires: bool) -> Privileges {
        use Privilege::*;
        let own = match kind {
            OperationKind::Insert => Insert.into(),
            OperationKind::Update => Update | Privileges::from(Delete).when(expires),
            OperationKind::Write => Insert | Update | Privileges::from(Delete).when(expires),
            OperationKind::Delete => Delete.into(),
            _ => Select.into(),
        };
        own | Privileges::from(Select).when(reveals)
    }

    /// This set if `condition` holds, or else the empty one.
    #[must_use]
    pub fn when(self, condition: bool) -> Privileges {
        if condition { self } else { Privileges::NONE }
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether it has all of `other`.
    pub fn contains(self, other: impl Into<Privileges>) -> bool {
        (other.into() - self).is_empty()
    }

    /// Whether it has any of `other`.
    pub fn intersects(self, other: Privileges) -> bool {
        !(self & other).is_empty()
    }

    /// Its members, in the order of SHOW GRANTS.
    pub fn iter(self) -> impl Iterator<Item = Privilege> {
        Privilege::LIST.iter().copied().filter(move |privilege| self.contains(*privilege))
    }
}

impl From<Privilege> for Privileges {
    fn from(privilege: Privilege) -> Privileges {
        Privileges::of(&[privilege])
    }
}

impl<T: Into<Privileges>> BitOr<T> for Privileges {
    type Output = Privileges;

    fn bitor(self, other: T) -> Privileges {
        Privileges(self.0 | other.into().0)
    }
}

impl<T: Into<Privileges>> BitOr<T> for Privilege {
    type Output = Privileges;

    fn bitor(self, other: T) -> Privileges {
        Privileges::from(self) | other
    }
}

impl BitAnd for Privileges {
    type Output = Privileges;

    fn bitand(self, other: Privileges) -> Privileges {
        Privileges(self.0 & other.0)
    }
}

impl Sub for Privileges {
    type Output = Privileges;

    fn sub(self, other: Privileges) -> Privileges {
        Privileges(self.0 & !other.0)
    }
}

impl fmt::Display for Privileges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Privilege::name).collect::<Vec<_>>().join(", "))
    }
}

/// The kind of object that a grant names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// `*.*`.
    Global,
    /// `database.*`.
    Database,
    /// `database.table`.
    Table,
    /// `PROCEDURE database.name`.
    Procedure,
    /// `FUNCTION database.name`.
    Function,
}

impl Level {
    /// The privileges that ALL stands for.
    pub fn all(self) -> Privileges {
        match self {
            Level::Global => Privileges::GLOBAL,
            Level::Database => Privileges::DATABASE,
            Level::Table => Privileges::TABLE,
            Level::Procedure | Level::Function => Privileges::ROUTINE,
        }
    }
}

/// The object of a grant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Object {
    /// Its kind.
    pub level: Level,
    /// A LIKE pattern at [`Level::Database`], and an exact name below it. In a parsed statement, empty for the default database.
    pub database: String,
    /// The table, or the routine in lower case. Empty at the other levels.
    pub name: String,
}

impl Object {
    /// `*.*`.
    pub const GLOBAL: Object = Object { level: Level::Global, database: String::new(), name: String::new() };

    /// The databases that match a pattern.
    pub fn database(pattern: &str) -> Object {
        Object { level: Level::Database, database: pattern.to_owned(), name: String::new() }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (database, name) = (quoted(&self.database), quoted(&self.name));
        match self.level {
            Level::Global => f.write_str("*.*"),
            Level::Database => write!(f, "{database}.*"),
            Level::Table => write!(f, "{database}.{name}"),
            Level::Procedure => write!(f, "PROCEDURE {database}.{name}"),
            Level::Function => write!(f, "FUNCTION {database}.{name}"),
        }
    }
}

/// Error 1227 for a missing global privilege.
pub fn privilege_needed(privilege: &str) -> SqlError {
    let text =
        format!("Access denied; you need (at least one of) the {privilege} privilege(s) for this operation");
    SqlError::new(codes::PRIVILEGE_NEEDED, text)
}
