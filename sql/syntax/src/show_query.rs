//! SHOW of what `information_schema` has, too: written as a query of it.

use twofold_expr::error::{SqlError, codes};

use super::{
    Parse, Parser, Syntax,
    ast::{Body, Expr, Name},
    grant::privileges_query,
    parse, show_replication, syntax_error,
};

/// The text of SHOW ENGINE INNODB STATUS.
const ENGINE_STATUS: &str =
    "Twofold has no InnoDB monitor. See the tables twofold.transactions and twofold.locks.";

/// What SHOW tells by a query.
struct Shown {
    /// The words behind SHOW, as they may be said.
    words: &'static [&'static str],
    /// The view, and the columns of it.
    view: &'static str,
    columns: &'static str,
    /// Which of its rows.
    filter: &'static str,
    /// The column of databases; none if it is of all.
    database: Option<&'static str>,
    /// The column that LIKE is about, as it is shown.
    like: &'static str,
}

const SHOWN: [Shown; 10] = [
    // There is no cache of open tables.
    Shown {
        words: &["OPEN TABLES"],
        view: "TABLES",
        columns: "TABLE_SCHEMA AS `Database`, TABLE_NAME AS `Table`, 0 AS In_use, 0 AS Name_locked",
        filter: "0",
        database: Some("TABLE_SCHEMA"),
        like: "Table",
    },
    Shown {
        words: &["PLUGINS"],
        view: "PLUGINS",
        columns: "PLUGIN_NAME AS Name, PLUGIN_STATUS AS Status, PLUGIN_TYPE AS Type, PLUGIN_LIBRARY AS Library, \
                  PLUGIN_LICENSE AS License",
        filter: "1",
        database: None,
        like: "Name",
    },
    Shown {
        words: &["ENGINES", "STORAGE ENGINES"],
        view: "ENGINES",
        columns: "ENGINE AS Engine, SUPPORT AS Support, COMMENT AS Comment, TRANSACTIONS AS Transactions, XA, \
                  SAVEPOINTS AS Savepoints",
        filter: "1",
        database: None,
        like: "Engine",
    },
    Shown {
        words: &["CHARSET", "CHARACTER SET", "CHAR SET"],
        view: "CHARACTER_SETS",
        columns: "CHARACTER_SET_NAME AS Charset, DESCRIPTION AS Description, \
                  DEFAULT_COLLATE_NAME AS `Default collation`, MAXLEN AS Maxlen",
        filter: "1",
        database: None,
        like: "Charset",
    },
    Shown {
        words: &["COLLATION"],
        view: "COLLATIONS",
        columns: "COLLATION_NAME AS `Collation`, CHARACTER_SET_NAME AS Charset, ID AS Id, IS_DEFAULT AS `Default`, \
                  IS_COMPILED AS Compiled, SORTLEN AS Sortlen, PAD_ATTRIBUTE AS Pad_attribute",
        filter: "1",
        database: None,
        like: "Collation",
    },
    Shown {
        words: &["TABLE STATUS"],
        view: "TABLES",
        columns: "TABLE_NAME AS Name, ENGINE AS Engine, VERSION AS Version, ROW_FORMAT AS Row_format, TABLE_ROWS AS Rows, \
                  AVG_ROW_LENGTH AS Avg_row_length, DATA_LENGTH AS Data_length, MAX_DATA_LENGTH AS Max_data_length, \
                  INDEX_LENGTH AS Index_length, DATA_FREE AS Data_free, AUTO_INCREMENT AS Auto_increment, \
                  CREATE_TIME AS Create_time, UPDATE_TIME AS Update_time, CHECK_TIME AS Check_time, \
                  TABLE_COLLATION AS Collation, CHECKSUM AS Checksum, CREATE_OPTIONS AS Create_options, \
                  TABLE_COMMENT AS Comment",
        filter: "1",
        database: Some("TABLE_SCHEMA"),
        like: "Name",
    },
    Shown {
        words: &["TRIGGERS"],
        view: "TRIGGERS",
        columns: "TRIGGER_NAME AS `Trigger`, EVENT_MANIPULATION AS Event, EVENT_OBJECT_TABLE AS `Table`, \
                  ACTION_STATEMENT AS Statement, ACTION_TIMING AS Timing, CREATED AS Created, SQL_MODE AS sql_mode, \
                  DEFINER AS Definer, CHARACTER_SET_CLIENT AS character_set_client, \
                  COLLATION_CONNECTION AS collation_connection, DATABASE_COLLATION AS `Database Collation`",
        filter: "1",
        database: Some("TRIGGER_SCHEMA"),
        like: "Table",
    },
    Shown {
        words: &["EVENTS"],
        view: "EVENTS",
        columns: "EVENT_SCHEMA AS Db, EVENT_NAME AS Name, DEFINER AS Definer, TIME_ZONE AS `Time zone`, \
                  EVENT_TYPE AS Type, EXECUTE_AT AS `Execute at`, INTERVAL_VALUE AS `Interval value`, \
                  INTERVAL_FIELD AS `Interval field`, STARTS AS Starts, ENDS AS Ends, STATUS AS Status, \
                  ORIGINATOR AS Originator, CHARACTER_SET_CLIENT AS character_set_client, \
                  COLLATION_CONNECTION AS collation_connection, DATABASE_COLLATION AS `Database Collation`",
        filter: "1",
        database: Some("EVENT_SCHEMA"),
        like: "Name",
    },
    Shown {
        words: &["FUNCTION STATUS"],
        view: "ROUTINES",
        columns: ROUTINES,
        filter: "ROUTINE_TYPE = 'FUNCTION'",
        database: None,
        like: "Name",
    },
    Shown {
        words: &["PROCEDURE STATUS"],
        view: "ROUTINES",
        columns: ROUTINES,
        filter: "ROUTINE_TYPE = 'PROCEDURE'",
        database: None,
        like: "Name",
    },
];

const ROUTINES: &str = "ROUTINE_SCHEMA AS Db, ROUTINE_NAME AS Name, ROUTINE_TYPE AS Type, \
                        EXTERNAL_LANGUAGE AS Language, DEFINER AS Definer, \
                        LAST_ALTERED AS Modified, CREATED AS Created, SECURITY_TYPE AS Security_type, \
                        ROUTINE_COMMENT AS Comment, CHARACTER_SET_CLIENT AS character_set_client, \
                        COLLATION_CONNECTION AS collation_connection, DATABASE_COLLATION AS `Database Collation`";

impl Parser<'_> {
    /// The query that a SHOW stands for; `None` if it has a result of its own.
    pub(super) fn show_as_query(&mut self) -> Parse<Option<Syntax>> {
        let text = if let Some(shown) = SHOWN.iter().find(|shown| self.take_any(shown.words)) {
            return self.show_view(shown).map(Some);
        } else if let Some(kind) =
            self.choose(&[("COUNT ( * ) WARNINGS", "warning"), ("COUNT ( * ) ERRORS", "error")])
        {
            format!("SELECT @@session.{kind}_count")
        } else if self.take("PRIVILEGES") {
            privileges_query()
        } else if self.take("ENGINE") {
            self.engine_query()?
        } else if let Some(query) = show_replication::query(self) {
            self.refuse(&["FOR CHANNEL"], "replication channels")?;
            query
        } else {
            return Ok(None);
        };
        self.parsed = parse(&text)?;
        Ok(Some(self.parsed.statement.clone()))
    }

    /// `{name | ALL} {STATUS | MUTEX | LOGS}`
    fn engine_query(&mut self) -> Parse<String> {
        const ENGINES: [&str; 10] = [
            "all",
            "innodb",
            "ndb",
            "ndbcluster",
            "twofold",
            "myisam",
            "memory",
            "csv",
            "archive",
            "performance_schema",
        ];
        let name = self.name_or_string()?;
        let is_status = self.expect_one(&["STATUS", "MUTEX", "LOGS"])? == "STATUS";
        let Some(engine) = ENGINES.iter().position(|known| known.eq_ignore_ascii_case(&name)) else {
            return Err(SqlError::new(codes::UNKNOWN_ENGINE, format!("Unknown storage engine '{name:.64}'")));
        };
        let rows = usize::from(is_status && engine < 2);
        Ok(format!("SELECT 'InnoDB' AS Type, '' AS Name, '{ENGINE_STATUS}' AS Status LIMIT {rows}"))
    }

    /// `[FROM database] [LIKE pattern | WHERE condition]`. Unlike in MySQL, ORDER BY and LIMIT can follow.
    fn show_view(&mut self, shown: &Shown) -> Parse<Syntax> {
        let Shown { view, columns, filter, like, .. } = shown;
        let database = match shown.database {
            Some(column) => match self.shown_database()? {
                Some(name) => format!("{column} = '{}'", name.replace('\\', "\\\\").replace('\'', "''")),
                None => format!("{column} = DATABASE()"),
            },
            None => "1".to_owned(),
        };
        let rows = format!("SELECT {columns} FROM information_schema.{view} WHERE {filter} AND {database}");
        let mut statement = parse(&format!("SELECT * FROM ({rows}) AS shown"))?.statement;
        if let Syntax::Query(query) = &mut statement
            && let Body::Select(select) = &mut query.body
        {
            select.filter = match self.is("LIKE") {
                true => Some(self.expr_after(Expr::Name(Name::new(*like)))?),
                false => self.after("WHERE", Self::expr)?,
            };
            return self.query_clauses(query).map(|()| statement);
        }
        Err(syntax_error("this SHOW is not a query"))
    }
}
