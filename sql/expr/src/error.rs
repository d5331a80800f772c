//! Errors as MySQL's clients know them: a number, an SQLSTATE, a sentence.

use std::fmt;

use twofold_proto::{
    catalog::{constraint::split_name, unique::Duplicate},
    error::{Error, ErrorCode},
    failure::Failure,
};

/// A number of MySQL's, and the SQLSTATE that goes with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Code {
    /// The number, by which drivers know what to do.
    pub number: u16,
    /// The SQLSTATE.
    pub state: &'static str,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $state:literal;)*) => {
        /// Those that are used, by what they mean.
        pub mod codes {
            use super::Code;
            $($(#[$doc])* pub const $name: Code = Code { number: $number, state: $state };)*
            pub(crate) const ALL: &[Code] = &[$($name),*];
        }
    };
}

codes! {
    /// The database already exists.
    DATABASE_EXISTS = 1007, "HY000";
    /// The database to be dropped does not exist.
    NO_DATABASE_TO_DROP = 1008, "HY000";
    /// A view where a table is needed, or the reverse.
    WRONG_OBJECT = 1347, "HY000";
    /// A view's query uses a variable or a placeholder.
    VIEW_VARIABLE = 1351, "HY000";
    /// An object that a view uses is missing or not accessible.
    VIEW_INVALID = 1356, "HY000";
    /// A view that cannot be changed has WITH CHECK OPTION.
    CHECK_OPTION_NOT_UPDATABLE = 1368, "HY000";
    /// A row does not satisfy the condition of a view with WITH CHECK OPTION.
    CHECK_OPTION_FAILED = 1369, "HY000";
    /// REPLACE through a view would delete a row that the view does not show.
    REPLACE_HIDDEN_ROW = 3059, "HY000";
    /// SHOW ENGINE names an engine that does not exist.
    UNKNOWN_ENGINE = 1286, "42000";
    /// A row of VALUES in a query is empty.
    EMPTY_ROW = 3942, "HY000";
    /// A row of VALUES in a query has DEFAULT.
    MISPLACED_DEFAULT = 3943, "HY000";
    /// An argument is a JSON document of the wrong type.
    WRONG_JSON_TYPE = 3853, "22032";
    /// A view uses itself.
    VIEW_RECURSIVE = 1462, "HY000";
    /// The target of an INSERT is a view that cannot be changed.
    NOT_INSERTABLE = 1471, "HY000";
    /// A view's query reads a temporary table.
    VIEW_OF_TEMPORARY = 1352, "HY000";
    /// A view is renamed into another database.
    VIEW_MOVED = 1450, "HY000";
    /// ALTER DATABASE names a database that does not exist.
    NO_DATABASE_TO_ALTER = 3503, "42Y07";
    /// A VARCHAR or VARBINARY that is too long has become a TEXT or BLOB.
    CONVERTED_TO_TEXT = 1246, "HY000";
    /// An indexed expression returns JSON.
    INDEX_ON_JSON = 3753, "HY000";
    /// An indexed expression reads an AUTO_INCREMENT column.
    INDEX_ON_AUTO_INCREMENT = 3754, "HY000";
    /// A part of the primary key is an expression.
    EXPRESSION_IN_PRIMARY_KEY = 3756, "HY000";
    /// An indexed expression returns TEXT or BLOB.
    INDEX_ON_BLOB = 3757, "HY000";
    /// An indexed expression is not deterministic.
    INDEX_FUNCTION = 3758, "HY000";
    /// An indexed expression is NULL.
    INDEX_ON_NULL = 3761, "HY000";
    /// An indexed expression is just a column.
    INDEX_ON_COLUMN = 3762, "HY000";
    /// An indexed expression is a row.
    INDEX_ON_ROW = 3800, "HY000";
    /// A column is dropped or renamed while an indexed expression reads it.
    NEEDED_BY_INDEX = 3837, "HY000";
    /// ALTER TABLE would leave no column.
    ALL_COLUMNS_DROPPED = 1090, "42000";
    /// A column of CREATE TABLE … SELECT has no valid name.
    WRONG_COLUMN_NAME = 1166, "42000";
    /// Two character sets for one table.
    CONFLICTING_DECLARATIONS = 1302, "HY000";
    /// A temporary table has PARTITION BY.
    TEMPORARY_PARTITIONED = 1562, "HY000";
    /// ALGORITHM has an unknown value.
    UNKNOWN_ALGORITHM = 1800, "HY000";
    /// LOCK has an unknown value.
    UNKNOWN_LOCK = 1801, "HY000";
    /// ALGORITHM does not allow the change.
    ALGORITHM_REFUSED = 1845, "0A000";
    /// ALGORITHM or LOCK does not allow the change, for a stated reason.
    ALGORITHM_REFUSED_BECAUSE = 1846, "0A000";
    /// A column of PARTITION BY is dropped or renamed.
    PARTITION_COLUMN_NEEDED = 3855, "HY000";
    /// A generated column reads a column that is dropped or renamed.
    NEEDED_BY_GENERATED = 3108, "HY000";
    /// A default expression reads a column that is dropped or renamed.
    NEEDED_BY_DEFAULT = 3766, "HY000";
    /// A spill file cannot be created.
    CANNOT_CREATE_FILE = 1004, "HY000";
    /// The spill directory is full, or `spill_limit` is reached.
    DISK_FULL = 1021, "HY000";
    /// A spill file or a row of a disk table cannot be read.
    FILE_READ = 1024, "HY000";
    /// A spill file cannot be written.
    FILE_WRITE = 1026, "HY000";
    /// A SELECT ran longer than `max_execution_time`.
    QUERY_TIMEOUT = 3024, "HY000";
    /// The storage engine does not support the option.
    NO_SUCH_OPTION = 1031, "HY000";
    /// Too many connections.
    TOO_MANY_CONNECTIONS = 1040, "08004";
    /// The user has no privilege in the database, or lacks one on the database as a whole.
    DATABASE_DENIED = 1044, "42000";
    /// Wrong user or password.
    ACCESS_DENIED = 1045, "28000";
    /// No default database is selected.
    NO_DATABASE = 1046, "3D000";
    /// A command that the protocol does not have.
    UNKNOWN_COMMAND = 1047, "08S01";
    /// NULL for a NOT NULL column.
    NULL_VALUE = 1048, "23000";
    /// There is no such database.
    UNKNOWN_DATABASE = 1049, "42000";
    /// The table already exists.
    TABLE_EXISTS = 1050, "42S01";
    /// The table to be dropped does not exist.
    NO_TABLE_TO_DROP = 1051, "42S02";
    /// A column name is ambiguous.
    AMBIGUOUS_COLUMN = 1052, "23000";
    /// There is no such column.
    UNKNOWN_COLUMN = 1054, "42S22";
    /// The server is stopping.
    STOPPING = 1053, "08S01";
    /// A column that is neither grouped by nor aggregated.
    NOT_GROUPED = 1055, "42000";
    /// GROUP BY names an aggregate of the select list.
    GROUPED_AGGREGATE = 1056, "42000";
    /// A plain column beside aggregates, without GROUP BY.
    NOT_AGGREGATED = 1140, "42000";
    /// A subquery uses the alias of an aggregate.
    ILLEGAL_REFERENCE = 1247, "42S22";
    /// The ORDER BY of a UNION names a table.
    TABLE_IN_UNION_ORDER = 1250, "42000";
    /// The parts of a UNION have collations that do not mix.
    UNION_COLLATIONS = 1271, "HY000";
    /// The ORDER BY of a UNION has an aggregate.
    AGGREGATE_IN_UNION_ORDER = 3028, "HY000";
    /// The only aggregate of a query without GROUP BY is in ORDER BY.
    AGGREGATE_ONLY_IN_ORDER = 3029, "HY000";
    /// SELECT DISTINCT is ordered by a column that it does not select.
    ORDER_NOT_SELECTED = 3065, "HY000";
    /// SELECT … INTO finds several rows.
    TOO_MANY_ROWS = 1172, "42000";
    /// SELECT … INTO finds no row.
    NO_DATA = 1329, "02000";
    /// A SELECT option where there can be none.
    MISPLACED_OPTION = 1234, "42000";
    /// A separator of LOAD DATA is too long.
    WRONG_FIELD_TERMINATORS = 1083, "42000";
    /// A line of a loaded file has too few fields.
    TOO_FEW_FIELDS = 1261, "01000";
    /// A line of a loaded file has too many fields.
    TOO_MANY_FIELDS = 1262, "01000";
    /// A loaded file has NULL for a NOT NULL column.
    NULL_FIELD = 1263, "22004";
    /// The client does not send local files.
    LOCAL_FILES_DISABLED = 3948, "42000";
    /// A query has two INTO clauses.
    MULTIPLE_INTO = 3953, "HY000";
    /// An INTO clause where there can be none.
    MISPLACED_INTO = 3954, "HY000";
    /// An index hint names an index that does not exist.
    NO_SUCH_KEY = 1176, "42000";
    /// Two clauses that exclude each other.
    WRONG_USAGE = 1221, "HY000";
    /// The target of an UPDATE or DELETE is not a table.
    NOT_UPDATABLE = 1288, "HY000";
    /// A recursive common table expression is not a UNION.
    RECURSION_WITHOUT_UNION = 3573, "HY000";
    /// The non-recursive queries of a recursive common table expression do not come first.
    RECURSION_WITHOUT_ANCHOR = 3574, "HY000";
    /// A recursive query has aggregates or window functions.
    RECURSION_AGGREGATES = 3575, "HY000";
    /// The recursive table is on the inner side of an outer join.
    RECURSION_JOIN_ORDER = 3576, "HY000";
    /// The recursive table is read twice, or in a subquery.
    RECURSION_REFERENCE = 3577, "HY000";
    /// The recursive table is read in an operand of INTERSECT or EXCEPT.
    RECURSION_IN_SET_OPERATION = 4114, "HY000";
    /// A window name that is not defined.
    NO_SUCH_WINDOW = 3579, "HY000";
    /// Named windows inherit from each other.
    WINDOW_CYCLE = 3580, "HY000";
    /// A window that inherits from another has PARTITION BY.
    WINDOW_PARTITION_INHERITED = 3581, "HY000";
    /// A window inherits from one that has a frame.
    WINDOW_FRAME_INHERITED = 3582, "HY000";
    /// A window and the one that it inherits from both have ORDER BY.
    WINDOW_ORDER_INHERITED = 3583, "HY000";
    /// A frame starts at UNBOUNDED FOLLOWING.
    FRAME_START = 3584, "HY000";
    /// A frame ends at UNBOUNDED PRECEDING.
    FRAME_END = 3585, "HY000";
    /// A frame's offset is invalid, or its bounds are reversed.
    FRAME_ILLEGAL = 3586, "HY000";
    /// A RANGE frame with an offset lacks a single numeric or temporal sort key.
    FRAME_ORDER_TYPE = 3587, "HY000";
    /// A numeric offset for a temporal sort key.
    FRAME_TEMPORAL = 3588, "HY000";
    /// An INTERVAL offset for a numeric sort key.
    FRAME_NUMERIC = 3589, "HY000";
    /// A frame's offset reads a column.
    FRAME_NOT_CONSTANT = 3590, "HY000";
    /// Two windows of one name.
    WINDOW_DEFINED_TWICE = 3591, "HY000";
    /// A window is ordered or partitioned by a position in the select list.
    WINDOW_POSITION = 3592, "HY000";
    /// A window function where there can be none.
    MISPLACED_WINDOW = 3593, "HY000";
    /// The alias of a window function where there can be none.
    MISPLACED_WINDOW_ALIAS = 3594, "HY000";
    /// A window function in the definition of a window.
    WINDOW_NESTED = 3595, "HY000";
    /// An INTERVAL offset in a ROWS frame.
    FRAME_ROWS_INTERVAL = 3596, "HY000";
    /// An argument of GROUPING() is not a key of GROUP BY.
    GROUPING_ARGUMENT = 3602, "HY000";
    /// A name that is too long.
    NAME_TOO_LONG = 1059, "42000";
    /// Two columns of one name.
    DUPLICATE_COLUMN = 1060, "42S21";
    /// Two indexes of one name.
    DUPLICATE_KEY_NAME = 1061, "42000";
    /// The column or index to be dropped does not exist, or cannot be dropped.
    CANNOT_DROP_KEY = 1091, "42000";
    /// A primary or unique key has a duplicate value.
    DUPLICATE_KEY = 1062, "23000";
    /// The statement has a syntax error.
    SYNTAX = 1064, "42000";
    /// A table name or alias is not unique.
    SAME_ALIAS = 1066, "42000";
    /// More tables than a statement may join.
    TOO_MANY_TABLES = 1116, "HY000";
    /// More columns than a query may have.
    TOO_MANY_COLUMNS = 1117, "HY000";
    /// The table that is changed is read by the same statement.
    CHANGED_TABLE = 1093, "HY000";
    /// The queries of a UNION have different numbers of columns.
    UNION_COLUMNS = 1222, "21000";
    /// A scalar subquery returns several rows.
    SEVERAL_ROWS = 1242, "21000";
    /// A derived table without a name.
    NO_DERIVED_ALIAS = 1248, "42000";
    /// The ORDER BY of a UNION names a table.
    ORDER_OF_PART = 1250, "42000";
    /// A column list and its query have different numbers of columns.
    NAME_COUNT = 1353, "HY000";
    /// A name that an index cannot have.
    WRONG_KEY_NAME = 1280, "42000";
    /// A name that a database cannot have.
    WRONG_DATABASE_NAME = 1102, "42000";
    /// A name that a table cannot have.
    WRONG_TABLE_NAME = 1103, "42000";
    /// The query is empty.
    EMPTY_QUERY = 1065, "42000";
    /// A default that the column cannot have.
    INVALID_DEFAULT = 1067, "42000";
    /// A second primary key.
    TWO_PRIMARY_KEYS = 1068, "42000";
    /// A key that is too long.
    KEY_TOO_LONG = 1071, "42000";
    /// A key names a column that does not exist.
    NO_KEY_COLUMN = 1072, "42000";
    /// A column is too long for its type.
    COLUMN_TOO_LONG = 1074, "42000";
    /// An AUTO_INCREMENT column is not indexed, or the table has two.
    BAD_AUTO_INCREMENT = 1075, "42000";
    /// The client's handshake is invalid.
    BAD_HANDSHAKE = 1043, "08S01";
    /// There is no such connection.
    NO_SUCH_CONNECTION = 1094, "HY000";
    /// An error without a more specific number.
    UNKNOWN_ERROR = 1105, "HY000";
    /// There is no such table of `information_schema`.
    UNKNOWN_TABLE = 1109, "42S02";
    /// A column is named twice.
    COLUMN_TWICE = 1110, "42000";
    /// An aggregate where there can be none.
    MISPLACED_AGGREGATE = 1111, "HY000";
    /// A table without columns.
    NO_COLUMNS = 1113, "42000";
    /// A data node lacks memory or disk space for more rows.
    TABLE_FULL = 1114, "HY000";
    /// The binary log cannot be sent from the requested position.
    LOG_UNREADABLE = 1236, "HY000";
    /// The binary log is not enabled.
    NO_BINARY_LOG = 1381, "HY000";
    /// A write to a standby. Drivers recognize this number after a failover.
    READ_ONLY_SERVER = 1290, "HY000";
    /// The character set is unknown.
    UNKNOWN_CHARSET = 1115, "42000";
    /// A row exceeds the size limit.
    ROW_TOO_LARGE = 1118, "42000";
    /// The host may not connect.
    HOST_NOT_ALLOWED = 1130, "HY000";
    /// The numbers of values and columns differ.
    VALUE_COUNT = 1136, "21S01";
    /// The table is read-only.
    READ_ONLY_TABLE = 1036, "HY000";
    /// There is no such table.
    NO_SUCH_TABLE = 1146, "42S02";
    /// The packet is too large.
    PACKET_TOO_LARGE = 1153, "08S01";
    /// A packet arrived out of order.
    PACKETS_OUT_OF_ORDER = 1156, "08S01";
    /// A frame of the compressed protocol is damaged.
    DAMAGED_FRAME = 1157, "08S01";
    /// A TEXT or BLOB column is in a key without a prefix length.
    BLOB_KEY = 1170, "42000";
    /// A key prefix is on a column that is not a string, or is longer than the column.
    WRONG_PREFIX = 1089, "HY000";
    /// A literal default for a TEXT, BLOB or JSON column.
    BLOB_DEFAULT = 1101, "42000";
    /// A SET with more than 64 members.
    TOO_MANY_SET_MEMBERS = 1097, "HY000";
    /// A key prefix of length 0.
    EMPTY_PREFIX = 1391, "HY000";
    /// A display width or number of bits is too large.
    TOO_BIG_DISPLAY_WIDTH = 1439, "42000";
    /// PARTITION BY does not support the type of a column.
    PARTITION_COLUMN_TYPE = 1659, "HY000";
    /// The comment of an index is too long.
    LONG_INDEX_COMMENT = 1688, "HY000";
    /// A join changes the primary key of a table that it updates under two names.
    KEY_UPDATED_TWICE = 1706, "HY000";
    /// A BIT column has the length 0.
    INVALID_COLUMN_SIZE = 3013, "HY000";
    /// The expression of a generated column has a subquery or a variable.
    GENERATED_FUNCTION = 3102, "HY000";
    /// A statement gives a value for a generated column.
    GENERATED_VALUE = 3105, "HY000";
    /// A virtual generated column in a primary key.
    GENERATED_UNSUPPORTED = 3106, "HY000";
    /// A generated column reads a later one.
    GENERATED_ORDER = 3107, "HY000";
    /// A generated column reads the AUTO_INCREMENT column.
    GENERATED_AUTO_INCREMENT = 3109, "HY000";
    /// A JSON column in an index.
    JSON_KEY = 3152, "42000";
    /// The expression of a generated column depends on more than its row.
    GENERATED_NONDETERMINISTIC = 3763, "HY000";
    /// A default reads a later computed column.
    DEFAULT_ORDER = 3767, "HY000";
    /// A default reads the AUTO_INCREMENT column.
    DEFAULT_AUTO_INCREMENT = 3768, "HY000";
    /// A default has a subquery or another construct that it cannot have.
    DEFAULT_FUNCTION = 3769, "HY000";
    /// The expression of a column reads a variable.
    EXPRESSION_VARIABLE = 3772, "HY000";
    /// DEFAULT() of a column whose default is an expression.
    DEFAULT_OF_EXPRESSION = 3773, "HY000";
    /// A primary key column is declared as nullable.
    NULLABLE_KEY = 1171, "42000";
    /// The table has no primary key.
    NO_PRIMARY_KEY = 1173, "42000";
    /// The outcome of the commit or schema change is unknown.
    COMMIT_PENDING = 1180, "HY000";
    /// There is no such variable.
    UNKNOWN_VARIABLE = 1193, "HY000";
    /// The transaction is too large.
    TRANSACTION_TOO_LARGE = 1197, "HY000";
    /// The statement timed out, usually while waiting for a lock. It can be retried.
    LOCK_WAIT_TIMEOUT = 1205, "HY000";
    /// A statement with NOWAIT would have to wait for a lock.
    LOCK_NOWAIT = 3572, "HY000";
    /// The table of FOR UPDATE OF is not in the query.
    UNRESOLVED_TABLE_LOCK = 3568, "HY000";
    /// Several locking clauses name the same table.
    DUPLICATE_TABLE_LOCK = 3569, "HY000";
    /// A statement changes a table that its session has locked for reading.
    TABLE_NOT_LOCKED_FOR_WRITE = 1099, "HY000";
    /// FLUSH TABLES WITH READ LOCK in a session that has run LOCK TABLES.
    LOCK_OR_ACTIVE_TRANSACTION = 1192, "HY000";
    /// A session that holds the global read lock tries to write.
    CONFLICTING_READ_LOCK = 1223, "HY000";
    /// Under `sql_safe_updates`, an UPDATE or DELETE has neither a condition on a key nor a LIMIT.
    UNSAFE_UPDATE = 1175, "HY000";
    /// WITH CONSISTENT SNAPSHOT has no effect at this isolation level.
    SNAPSHOT_IGNORED = 138, "HY000";
    /// The query selects columns but has no table.
    NO_TABLES_USED = 1096, "HY000";
    /// A column of PARTITION BY is not in the primary key.
    PARTITION_OUTSIDE_KEY = 1503, "HY000";
    /// Wrong arguments.
    WRONG_ARGUMENTS = 1210, "HY000";
    /// The transaction was rolled back, for example by a deadlock or a failover. It can be retried.
    DEADLOCK = 1213, "40001";
    /// The number of columns of two rows differs.
    OPERAND_COLUMNS = 1241, "21000";
    /// The variable is global, and cannot be set for a session.
    GLOBAL_VARIABLE = 1229, "HY000";
    /// A variable cannot have this value.
    WRONG_VARIABLE_VALUE = 1231, "42000";
    /// A variable needs a value of another type.
    WRONG_VARIABLE_TYPE = 1232, "42000";
    /// The feature is not supported. The message names it.
    NOT_SUPPORTED = 1235, "42000";
    /// The variable cannot be set.
    READ_ONLY_VARIABLE = 1238, "HY000";
    /// There is no such prepared statement.
    UNKNOWN_PREPARED = 1243, "HY000";
    /// COM_STMT_FETCH for a statement without a cursor.
    NO_OPEN_CURSOR = 1421, "HY000";
    /// The rest of a packet did not arrive within `net_read_timeout`.
    READ_TIMEOUT = 1159, "08S01";
    /// The connection was idle for `wait_timeout`.
    IDLE_TIMEOUT = 4031, "HY000";
    /// A function has the wrong number of arguments.
    WRONG_PARAMETER_COUNT = 1582, "42000";
    /// The client does not support the required protocol or authentication method.
    AUTH_UNSUPPORTED = 1251, "08004";
    /// A table name or alias is not unique.
    NOT_UNIQUE_TABLE = 1066, "42000";
    /// The result of GROUP_CONCAT exceeded `group_concat_max_len`.
    CUT_BY_GROUP_CONCAT = 1260, "HY000";
    /// A number does not fit the column.
    OUT_OF_RANGE = 1264, "22003";
    /// The value was cut, as a note or a warning.
    DATA_TRUNCATED = 1265, "01000";
    /// The operands have collations that do not mix.
    ILLEGAL_MIX_OF_COLLATIONS = 1267, "HY000";
    /// The collation is unknown.
    UNKNOWN_COLLATION = 1273, "HY000";
    /// A collation belongs to another character set.
    COLLATION_CHARSET_MISMATCH = 1253, "42000";
    /// A column attribute does not suit the column's type.
    WRONG_COLUMN_SPECIFIER = 1063, "42000";
    /// ON UPDATE is not the current time at the column's precision.
    INVALID_ON_UPDATE = 1294, "HY000";
    /// An AUTO_INCREMENT column has no values left.
    AUTO_INCREMENT_EXHAUSTED = 1467, "HY000";
    /// A value is invalid for its type.
    WRONG_VALUE = 1292, "22007";
    /// The failure is temporary.
    TEMPORARY = 1297, "HY000";
    /// A string is invalid in its character set.
    NOT_UTF8 = 1300, "HY000";
    /// There is no such function.
    UNKNOWN_FUNCTION = 1305, "42000";
    /// There is no such savepoint.
    UNKNOWN_SAVEPOINT = 1305, "42000";
    /// A column has no default value.
    NO_DEFAULT = 1364, "HY000";
    /// Division by zero.
    DIVISION_BY_ZERO = 1365, "22012";
    /// A value is invalid for its column.
    WRONG_VALUE_FOR_COLUMN = 1366, "HY000";
    /// More placeholders than a statement may have.
    TOO_MANY_PLACEHOLDERS = 1390, "HY000";
    /// A string is longer than its column.
    DATA_TOO_LONG = 1406, "22001";
    /// The table's definition has changed. The transaction can be retried.
    TABLE_CHANGED = 1412, "HY000";
    /// The scale exceeds the precision.
    SCALE_OVER_PRECISION = 1427, "42000";
    /// The scale is too large for the type.
    TOO_BIG_SCALE = 1425, "42000";
    /// The precision is too large for the type.
    TOO_BIG_PRECISION = 1426, "42000";
    /// A date or time is outside the supported range.
    TIME_OVERFLOW = 1441, "22008";
    /// A child row has no parent.
    NO_REFERENCED_ROW = 1452, "23000";
    /// A parent row has children.
    ROW_IS_REFERENCED = 1451, "23000";
    /// A row violates a CHECK constraint.
    CHECK_VIOLATED = 3819, "HY000";
    /// Referential actions are nested too deeply.
    CASCADE_TOO_DEEP = 3008, "HY000";
    /// A foreign key references the table to be truncated.
    TRUNCATE_REFERENCED = 1701, "42000";
    /// A foreign key references the table to be dropped.
    DROP_REFERENCED = 3730, "HY000";
    /// A foreign key needs the index to be dropped.
    INDEX_NEEDED_BY_FOREIGN_KEY = 1553, "HY000";
    /// The column lists of a foreign key differ in length.
    WRONG_FOREIGN_KEY = 1239, "42000";
    /// The parent table of a foreign key does not exist.
    NO_PARENT_TABLE = 1824, "HY000";
    /// A referenced column does not exist.
    NO_PARENT_COLUMN = 3734, "HY000";
    /// The referenced columns are not a primary or unique key.
    NO_PARENT_KEY = 6125, "HY000";
    /// A foreign key column and the referenced column have incompatible types.
    INCOMPATIBLE_FOREIGN_KEY = 3780, "HY000";
    /// A column of a foreign key with SET NULL is NOT NULL.
    SET_NULL_ON_NOT_NULL = 1830, "HY000";
    /// The database has a foreign key of this name.
    DUPLICATE_FOREIGN_KEY = 1826, "HY000";
    /// The database has a CHECK constraint of this name.
    DUPLICATE_CHECK = 3822, "HY000";
    /// The condition of a CHECK constraint is not a predicate.
    CHECK_NOT_BOOLEAN = 3812, "HY000";
    /// A column's CHECK constraint reads another column.
    CHECK_OF_OTHER_COLUMN = 3813, "HY000";
    /// A CHECK constraint calls a function that is not deterministic.
    CHECK_NAMED_FUNCTION = 3814, "HY000";
    /// A CHECK constraint has a subquery.
    CHECK_SUBQUERY = 3815, "HY000";
    /// A CHECK constraint reads a variable.
    CHECK_VARIABLE = 3816, "HY000";
    /// A CHECK constraint reads an AUTO_INCREMENT column.
    CHECK_AUTO_INCREMENT = 3818, "HY000";
    /// A CHECK constraint reads a column that does not exist.
    CHECK_UNKNOWN_COLUMN = 3820, "HY000";
    /// The table has no CHECK constraint of this name.
    NO_SUCH_CHECK = 3821, "HY000";
    /// A CHECK constraint reads a column that a referential action changes.
    CHECK_OF_CASCADED_COLUMN = 3823, "HY000";
    /// Constraints of several kinds have this name.
    AMBIGUOUS_CONSTRAINT = 3939, "HY000";
    /// The table has no constraint of this name.
    NO_SUCH_CONSTRAINT = 3940, "HY000";
    /// A foreign key has the column to be dropped.
    COLUMN_NEEDED_BY_FOREIGN_KEY = 1828, "HY000";
    /// A foreign key references the column to be dropped.
    COLUMN_IS_REFERENCED = 1829, "HY000";
    /// A CHECK constraint reads the column to be dropped or renamed.
    COLUMN_NEEDED_BY_CHECK = 3959, "HY000";
    /// The values of a column of a foreign key would change.
    FOREIGN_KEY_COLUMN_CHANGED = 1832, "HY000";
    /// The values of a referenced column would change.
    REFERENCED_COLUMN_CHANGED = 1833, "HY000";
    /// The table or column cannot have this foreign key.
    CANNOT_ADD_FOREIGN_KEY = 1215, "HY000";
    /// Only a CHECK constraint can be NOT ENFORCED.
    ALWAYS_ENFORCED = 3941, "HY000";
    /// A referential action would write to a generated column.
    ACTION_ON_GENERATED = 3104, "HY000";
    /// The text is not valid JSON.
    INVALID_JSON = 3140, "22032";
    /// A JSON value is used as a number, a date or a time, but is none.
    JSON_CAST = 3156, "22018";
    /// The value of `time_zone` is not a known zone or a valid offset.
    UNKNOWN_TIME_ZONE = 1298, "HY000";
    /// UNCOMPRESS cannot read its argument.
    ZLIB_DATA = 1259, "HY000";
    /// An argument is outside the values that a function accepts.
    WRONG_PARAMETERS = 1583, "42000";
    /// An argument has no effect in this mode.
    OPTION_IGNORED = 1618, "HY000";
    /// The name of a locale is not known.
    UNKNOWN_LOCALE = 1649, "HY000";
    /// The logarithm of a number that is not positive.
    INVALID_LOGARITHM = 3020, "2201E";
    /// An argument has a type that the function does not accept.
    INCORRECT_TYPE = 3064, "HY000";
    /// An argument of a function is not valid JSON.
    INVALID_JSON_ARGUMENT = 3141, "22032";
    /// A JSON path is malformed.
    INVALID_JSON_PATH = 3143, "42000";
    /// A binary string is used as JSON text.
    JSON_CHARSET = 3144, "22032";
    /// A value that is neither JSON nor a string is used as a document.
    JSON_ARGUMENT_TYPE = 3146, "22032";
    /// A JSON path has a wildcard where it must select one value.
    JSON_WILDCARD = 3149, "42000";
    /// JSON_REMOVE cannot remove the whole document.
    JSON_ROOT_PATH = 3153, "42000";
    /// An argument is neither `'one'` nor `'all'`.
    JSON_ONE_OR_ALL = 3154, "42000";
    /// A JSON document is nested too deeply.
    JSON_TOO_DEEP = 3157, "22032";
    /// The name of a JSON object's member is NULL.
    JSON_NULL_NAME = 3158, "22032";
    /// The path of JSON_ARRAY_INSERT does not end with an index.
    JSON_NOT_A_CELL = 3165, "42000";
    /// The path of a column of JSON_TABLE selects nothing.
    JSON_TABLE_MISSING = 3665, "22035";
    /// The path of a scalar column of JSON_TABLE selects a container or several values.
    JSON_TABLE_NOT_SCALAR = 3666, "2203F";
    /// A value does not fit a column of JSON_TABLE.
    JSON_TABLE_OUT_OF_RANGE = 3669, "22003";
    /// JSON_TABLE has no alias.
    TABLE_FUNCTION_ALIAS = 3667, "42000";
    /// A position or a group is outside a regular expression or its text.
    REGEXP_INDEX = 3686, "HY000";
    /// A replacement refers to a group by an invalid name.
    REGEXP_GROUP_NAME = 3887, "HY000";
    /// The path of JSON_VALUE selects nothing.
    JSON_VALUE_MISSING = 3966, "22035";
    /// The path of JSON_VALUE selects several values.
    JSON_VALUES_SEVERAL = 3967, "22034";
    /// An ENUM or SET has a duplicate member.
    DUPLICATE_MEMBER = 1291, "HY000";
    /// A column that becomes NOT NULL has a NULL.
    INVALID_NULL = 1138, "22004";
    /// A pattern is invalid, or too expensive to match.
    BAD_PATTERN = 1139, "42000";
    /// A numeric literal that no DOUBLE can hold.
    ILLEGAL_NUMBER = 1367, "22007";
    /// An argument that a function cannot read.
    WRONG_VALUE_FOR_FUNCTION = 1411, "HY000";
    /// A constant that is not a valid date or time.
    WRONG_LITERAL = 1525, "HY000";
    /// Binary strings of different lengths in a bit operation.
    BITWISE_LENGTHS = 3513, "HY000";
    /// Bytes that are not text in the character set they are converted to.
    CANNOT_CONVERT_STRING = 3854, "HY000";
    /// A recursive query has exceeded `cte_max_recursion_depth`.
    RECURSION_TOO_DEEP = 3636, "HY000";
    /// A SET_VAR hint names a variable that it cannot set.
    NOT_HINTABLE = 3637, "HY000";
    /// Two SET_VAR hints name the same variable.
    DUPLICATE_HINT = 3126, "HY000";
    /// A SET_VAR hint names an unknown variable.
    UNRESOLVED_HINT = 3128, "HY000";
    /// The statement is nested too deeply.
    STACK_OVERRUN = 1436, "HY000";
    /// A user or host name is too long.
    NAME_OF_USER_TOO_LONG = 1470, "HY000";
    /// The user has reached a quota.
    USER_LIMIT_REACHED = 1226, "42000";
    /// The user lacks a global privilege.
    PRIVILEGE_NEEDED = 1227, "42000";
    /// The account or the grant does not exist.
    NO_SUCH_GRANT = 1141, "42000";
    /// The user lacks a privilege on a table.
    TABLE_DENIED = 1142, "42000";
    /// The user may not read a column of the table that a statement changes.
    COLUMN_DENIED = 1143, "42000";
    /// The privilege does not exist for this kind of object.
    ILLEGAL_GRANT = 1144, "42000";
    /// REVOKE names a table on which nothing was granted.
    NO_SUCH_TABLE_GRANT = 1147, "42000";
    /// The user lacks a privilege on a routine.
    ROUTINE_DENIED = 1370, "42000";
    /// REVOKE names a routine on which nothing was granted.
    NO_SUCH_ROUTINE_GRANT = 1403, "42000";
    /// EXPLAIN of a view needs SHOW VIEW.
    VIEW_NO_EXPLAIN = 1345, "HY000";
    /// GRANT names an account that does not exist.
    GRANT_TO_NOBODY = 1410, "42000";
    /// The account cannot be created, changed or dropped.
    CANNOT_CHANGE_USER = 1396, "HY000";
    /// The server requires TLS.
    TLS_REQUIRED = 3159, "HY000";
    /// The certificate or its key cannot be used.
    CANNOT_RELOAD_TLS = 3888, "HY000";
    /// The statement was killed.
    INTERRUPTED = 1317, "70100";
    /// The connection to be killed belongs to another account.
    NOT_OWNER = 1095, "HY000";
    /// More prepared statements than a connection may have.
    TOO_MANY_PREPARED = 1461, "42000";
    /// The isolation level cannot change within a transaction.
    TRANSACTION_IN_PROGRESS = 1568, "25001";
    /// A write in a read-only transaction.
    READ_ONLY_TRANSACTION = 1792, "25006";
    /// A table's comment is too long.
    LONG_TABLE_COMMENT = 1628, "HY000";
    /// A column's comment is too long.
    LONG_COLUMN_COMMENT = 1629, "HY000";
    /// A number does not fit its type.
    NUMBER_OUT_OF_RANGE = 1690, "22003";
    /// An internal error occurred.
    INTERNAL = 1815, "HY000";
    /// A packet is malformed.
    MALFORMED_PACKET = 1835, "HY000";
    /// The statement needs more memory than it may have.
    OUT_OF_SORT_MEMORY = 1038, "HY001";
    /// The text cannot be used as a prepared statement.
    NOT_PREPARABLE = 1295, "HY000";
    /// The name of a user lock is empty, NULL or not valid text.
    USER_LOCK_WRONG_NAME = 3057, "42000";
    /// Sessions wait for each other's user locks.
    USER_LOCK_DEADLOCK = 3058, "HY000";
    /// The name of a user lock is too long.
    USER_LOCK_NAME_TOO_LONG = 4163, "42000";
    /// MATCH names other columns than any FULLTEXT index.
    NO_FULLTEXT_INDEX = 1191, "HY000";
    /// MATCH names columns of a derived table.
    NOT_SEARCHABLE = 1214, "HY000";
    /// A column cannot be part of a FULLTEXT index.
    WRONG_FULLTEXT_COLUMN = 1283, "HY000";
    /// WITH PARSER names an unknown parser.
    UNKNOWN_PARSER = 1128, "HY000";
    /// An element is out of the range of a multi-valued index.
    ARRAY_ELEMENT_RANGE = 3752, "22003";
    /// An element cannot be converted to the type of a multi-valued index.
    INVALID_ARRAY_ELEMENT = 3903, "22018";
    /// A row has too many elements for a multi-valued index.
    TOO_MANY_ARRAY_ELEMENTS = 3906, "HY000";
    /// An element is too long for a multi-valued index.
    ARRAY_ELEMENT_TOO_LONG = 3907, "22001";
    /// An element for a multi-valued index is an array or an object.
    NESTED_ARRAY_ELEMENT = 3908, "HY000";
    /// A vector has too many dimensions.
    TOO_MANY_DIMENSIONS = 6137, "HY000";
    /// A value is not a vector, or has the wrong number of dimensions for its column.
    INVALID_VECTOR = 6138, "HY000";
    /// All columns of a table would be invisible.
    NO_VISIBLE_COLUMN = 4028, "HY000";
    /// A primary key cannot be invisible.
    INVISIBLE_PRIMARY_KEY = 3522, "HY000";
    /// The column of a spatial or vector index is nullable.
    NULLABLE_INDEXED = 1252, "42000";
    /// A spatial index has other columns than one geometry.
    WRONG_SPATIAL_COLUMN = 1687, "42000";
    /// A value is not a geometry of the type of its column.
    NOT_GEOMETRY = 1416, "22003";
    /// Two geometries have different reference systems.
    DIFFERENT_SRIDS = 3033, "HY000";
    /// An argument is not a valid geometry.
    INVALID_GEOMETRY = 3037, "22023";
    /// An argument is not valid GeoJSON.
    INVALID_GEOJSON = 3072, "HY000";
    /// A geometry has another type than the function needs.
    WRONG_GEOMETRY_TYPE = 3516, "22S01";
    /// The spatial reference system is unknown.
    UNKNOWN_SRID = 3548, "SR001";
    /// A longitude is out of range.
    LONGITUDE_RANGE = 3616, "22S02";
    /// A latitude is out of range.
    LATITUDE_RANGE = 3617, "22S03";
    /// A function does not take such geometries on the globe.
    NOT_FOR_GEOGRAPHY = 3618, "22S00";
    /// A geometry has another reference system than its column.
    WRONG_SRID_FOR_COLUMN = 3643, "HY000";
    /// The radius of a sphere is not positive.
    INVALID_RADIUS = 3706, "22003";
    /// A function needs a geographic reference system.
    ONLY_FOR_GEOGRAPHY = 3726, "22S00";
    /// VALUES LESS THAN or VALUES IN does not suit the kind of partitioning.
    PARTITION_VALUES_KIND = 1480, "HY000";
    /// MAXVALUE is not in the last partition.
    PARTITION_MAXVALUE = 1481, "HY000";
    /// PARTITION BY … COLUMNS names an unknown column.
    PARTITION_COLUMN_UNKNOWN = 1488, "HY000";
    /// A value of a partition does not suit the type of its column.
    PARTITION_VALUE_TYPE = 1654, "HY000";
    /// PARTITION BY RANGE or LIST defines no partitions.
    PARTITIONS_UNDEFINED = 1492, "HY000";
    /// The bounds of partitions do not ascend.
    PARTITION_ORDER = 1493, "HY000";
    /// A value is in the lists of two partitions.
    PARTITION_VALUE_REPEATED = 1495, "HY000";
    /// A statement manages the partitions of a table that has none.
    NOT_PARTITIONED = 1505, "HY000";
    /// DROP PARTITION names an unknown partition.
    NO_PARTITION_TO_DROP = 1507, "HY000";
    /// DROP PARTITION would leave no partition.
    LAST_PARTITION = 1508, "HY000";
    /// Two partitions have the same name.
    DUPLICATE_PARTITION = 1517, "HY000";
    /// REORGANIZE PARTITION names ranges that are not adjacent.
    PARTITIONS_NOT_ADJACENT = 1519, "HY000";
    /// REORGANIZE PARTITION changes the total range, other than by extending the last partition.
    PARTITION_RANGE_CHANGED = 1520, "HY000";
    /// A row belongs to no partition.
    NO_PARTITION_FOR_VALUE = 1526, "HY000";
    /// A statement names an unknown partition.
    UNKNOWN_PARTITION = 1735, "HY000";
    /// A statement assigns a computed column of a view.
    COLUMN_NOT_UPDATABLE = 1348, "HY000";
    /// A statement would change several tables of a join view.
    VIEW_OF_SEVERAL_TARGETS = 1393, "HY000";
    /// An INSERT into a join view has no column list.
    JOIN_VIEW_NEEDS_COLUMNS = 1394, "HY000";
    /// DELETE or REPLACE names a join view.
    DELETE_FROM_JOIN_VIEW = 1395, "HY000";
    /// ALTER EVENT renames an event to its own name.
    SAME_EVENT_NAME = 1551, "HY000";
    /// A stored program defines the body of an event.
    NESTED_EVENT_BODY = 1576, "HY000";
    /// A RANGE or LIST partition has no VALUES clause.
    PARTITION_VALUES_MISSING = 1479, "HY000";
    /// Only RANGE and LIST partitions can have subpartitions, by HASH or KEY.
    SUBPARTITION_SCHEME = 1500, "HY000";
    /// The number of partitions is zero.
    NO_PARTITIONS = 1504, "HY000";
    /// COALESCE PARTITION needs HASH or KEY partitions.
    ONLY_HASH_OR_KEY = 1509, "HY000";
    /// DROP PARTITION needs RANGE or LIST partitions.
    ONLY_RANGE_OR_LIST = 1512, "HY000";
    /// The other table of EXCHANGE PARTITION is partitioned.
    EXCHANGE_PARTITIONED = 1732, "HY000";
    /// The other table of EXCHANGE PARTITION is temporary.
    EXCHANGE_TEMPORARY = 1733, "HY000";
    /// The tables of EXCHANGE PARTITION have different definitions.
    EXCHANGE_DIFFERENT = 1736, "HY000";
    /// A row does not belong to the partition of EXCHANGE PARTITION.
    ROW_OUTSIDE_PARTITION = 1737, "HY000";
    /// A table of EXCHANGE PARTITION takes part in a foreign key.
    EXCHANGE_FOREIGN_KEY = 1740, "HY000";
    /// A PARTITION clause follows a table without partitions.
    SELECTION_NOT_PARTITIONED = 1747, "HY000";
    /// A new row is not in the partitions that the statement names.
    OUTSIDE_SELECTED_PARTITIONS = 1748, "HY000";
    /// A spatial function does not know this unit of length.
    UNKNOWN_UNIT = 3902, "SU001";
    /// A unit was specified for a geometry in SRID 0.
    NO_UNIT = 3882, "SU001";
    /// The initialization vector of an AES function is too short.
    SHORT_IV = 1882, "HY000";
    /// A regular expression needs too much backtracking.
    REGEXP_TIMEOUT = 3699, "HY000";
    /// The event already exists.
    EVENT_EXISTS = 1537, "HY000";
    /// The event does not exist.
    UNKNOWN_EVENT = 1539, "HY000";
    /// The interval of an event is not positive, or too long.
    EVENT_INTERVAL = 1542, "HY000";
    /// ENDS of an event is before its STARTS.
    EVENT_ENDS_EARLY = 1543, "HY000";
    /// An event was disabled because its time has passed.
    EVENT_DISABLED_AS_PAST = 1544, "HY000";
    /// An event was dropped because its time has passed.
    EVENT_DROPPED_AS_PAST = 1588, "HY000";
    /// The account is locked.
    ACCOUNT_LOCKED = 3118, "HY000";
    /// The role or user does not exist.
    UNKNOWN_ROLE = 3523, "HY000";
    /// The role is not granted to the user.
    ROLE_NOT_GRANTED = 3530, "HY000";
    /// RENAME USER names an account that is granted as a role.
    ROLE_RENAMED = 3532, "HY000";
    /// A role would be granted to itself.
    ROLE_CYCLE = 4027, "HY000";
}

/// An error that a client is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SqlError {
    /// Its number and SQLSTATE.
    pub code: Code,
    /// What is wrong, as MySQL would word it where it knows the case.
    pub text: String,
    /// What the cluster said, if it was the cluster: it tells more than a number of MySQL's can.
    pub failure: Option<Box<Failure>>,
    /// Present if SIGNAL or RESIGNAL has raised it.
    pub signal: Option<Box<Signal>>,
}

/// The parts of a signalled condition that a [`Code`] cannot hold.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Signal {
    /// Its SQLSTATE, which overrides that of the code.
    pub state: String,
    /// Condition items such as `TABLE_NAME`, with their values.
    pub items: Vec<(&'static str, String)>,
}

impl SqlError {
    /// An error with this code and sentence.
    pub fn new(code: Code, text: impl Into<String>) -> SqlError {
        SqlError { code, text: text.into(), failure: None, signal: None }
    }

    /// A row with this key is there already.
    pub fn duplicate_entry(values: &str, table: &str, key: &str) -> SqlError {
        SqlError::new(codes::DUPLICATE_KEY, format!("Duplicate entry '{values}' for key '{table}.{key}'"))
    }

    /// This version does not do that.
    pub fn not_supported(what: impl fmt::Display) -> SqlError {
        SqlError::new(codes::NOT_SUPPORTED, format!("This version of Twofold doesn't yet support '{what}'"))
    }

    /// Error 1213. Its message ends with MySQL's whatever the cause, because tools and frameworks decide by that text whether
    /// to retry.
    pub fn rolled_back(cause: impl fmt::Display) -> SqlError {
        let text = format!("{cause} (Deadlock found when trying to get lock; try restarting transaction)");
        SqlError::new(codes::DEADLOCK, text)
    }

    /// Its SQLSTATE.
    pub fn state(&self) -> &str {
        self.signal.as_ref().map_or(self.code.state, |signal| &signal.state)
    }

    /// Its number.
    pub fn number(&self) -> u16 {
        self.code.number
    }
}

impl SqlError {
    /// Its codes, for a log. The text is left out, because it can quote values.
    pub fn summary(&self) -> String {
        let cause = self.failure.as_ref().map(|failure| format!(", {}", failure.error.code));
        format!("{} ({}){}", self.code.number, self.state(), cause.unwrap_or_default())
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.code.number, self.state(), self.text)
    }
}

impl std::error::Error for SqlError {}

impl SqlError {
    /// The code of the cluster's errors that is nearest to MySQL's.
    pub fn nearest_code(&self) -> ErrorCode {
        match self.code {
            codes::NO_SUCH_TABLE
            | codes::NO_TABLE_TO_DROP
            | codes::UNKNOWN_TABLE
            | codes::UNKNOWN_DATABASE
            | codes::NO_DATABASE_TO_DROP => ErrorCode::NoSuchTable,
            codes::TABLE_EXISTS | codes::DATABASE_EXISTS => ErrorCode::TableExists,
            codes::DUPLICATE_KEY => ErrorCode::DuplicateKey,
            codes::DUPLICATE_KEY_NAME => ErrorCode::IndexExists,
            codes::DUPLICATE_COLUMN => ErrorCode::ColumnExists,
            codes::CANNOT_DROP_KEY => ErrorCode::NoSuchIndex,
            codes::UNKNOWN_COLUMN => ErrorCode::BadColumn,
            codes::NOT_SUPPORTED => ErrorCode::NotSupported,
            codes::OUT_OF_SORT_MEMORY => ErrorCode::TooLarge,
            codes::ACCESS_DENIED => ErrorCode::NotKnown,
            codes::DATABASE_DENIED
            | codes::TABLE_DENIED
            | codes::COLUMN_DENIED
            | codes::ROUTINE_DENIED
            | codes::VIEW_NO_EXPLAIN
            | codes::PRIVILEGE_NEEDED
            | codes::NOT_OWNER
            | codes::READ_ONLY_TABLE => ErrorCode::AccessDenied,
            codes::DEADLOCK => ErrorCode::Deadlock,
            codes::LOCK_WAIT_TIMEOUT => ErrorCode::LockWaitTimeout,
            codes::TABLE_CHANGED => ErrorCode::StaleSchema,
            codes::TABLE_FULL => ErrorCode::TableFull,
            codes::TEMPORARY | codes::USER_LIMIT_REACHED => ErrorCode::Overloaded,
            codes::INTERNAL => ErrorCode::Internal,
            // Of data, and of what must hold for it.
            code if code.state.starts_with("22") || code.state.starts_with("23") => ErrorCode::BadValue,
            _ => ErrorCode::Malformed,
        }
    }
}

/// What the cluster says. Where MySQL has a number by which drivers know what to do, it is that one: 1213 for what is to be tried
/// again as a transaction, 1205 as a statement, 1297 for what passes.
impl From<Failure> for SqlError {
    fn from(failure: Failure) -> SqlError {
        use ErrorCode::*;
        let error = &failure.error;
        let code = match error.code {
            Malformed | Internal => codes::INTERNAL,
            NoSuchTable => codes::NO_SUCH_TABLE,
            StaleSchema | TableChanged => codes::TABLE_CHANGED,
            IndexExists => codes::DUPLICATE_KEY_NAME,
            ColumnExists => codes::DUPLICATE_COLUMN,
            NoSuchIndex => codes::CANNOT_DROP_KEY,
            TooLarge => codes::TRANSACTION_TOO_LARGE,
            RowTooLarge => codes::ROW_TOO_LARGE,
            KeyTooLarge => codes::KEY_TOO_LONG,
            DuplicateEntry => codes::DUPLICATE_KEY,
            NoParentRow => codes::NO_REFERENCED_ROW,
            RowIsReferenced => codes::ROW_IS_REFERENCED,
            CheckViolated => codes::CHECK_VIOLATED,
            CascadeTooDeep => codes::CASCADE_TOO_DEEP,
            NeededByConstraint => codes::DROP_REFERENCED,
            BadColumn => codes::UNKNOWN_COLUMN,
            BadValue => codes::WRONG_VALUE_FOR_COLUMN,
            TableExists => codes::TABLE_EXISTS,
            DuplicateKey => codes::DUPLICATE_KEY,
            NotSupported | Replication | HasTrigger => codes::NOT_SUPPORTED,
            ReadOnly => codes::READ_ONLY_SERVER,
            Deadlock | PrimaryChanged | NoSuchTransaction | TransactionFailed => codes::DEADLOCK,
            LockWaitTimeout | Timeout => codes::LOCK_WAIT_TIMEOUT,
            NotServing | Overloaded | TooMany | NoLeader | SnapshotTooOld => codes::TEMPORARY,
            Stopping => codes::STOPPING,
            OutcomePending => codes::COMMIT_PENDING,
            TableFull | DiskFull => codes::TABLE_FULL,
            RowDamaged => codes::FILE_READ,
            NotKnown => codes::ACCESS_DENIED,
            AccessDenied => codes::DATABASE_DENIED,
            BadTable | NoSuchRow | ConditionFalse | BadConfig | JoinRefused | LastOfGroup | NoSuchNode
            | RegisterLost | NotRunning | NotRebuilt | TopologyRefused | BadSetting | StreamGap => {
                codes::UNKNOWN_ERROR
            }
        };
        let told = match error.code {
            DuplicateEntry => Duplicate::of(error)
                .map(|it| SqlError::duplicate_entry(&it.values.join("-"), split_name(it.table).1, it.index)),
            _ if code == codes::DEADLOCK => Some(SqlError::rolled_back(error)),
            _ if code == codes::LOCK_WAIT_TIMEOUT => Some(SqlError::new(
                code,
                format!("{error} (Lock wait timeout exceeded; try restarting transaction)"),
            )),
            _ => violation_text(error).map(|text| SqlError::new(code, text)),
        };
        let told = told.unwrap_or_else(|| SqlError::new(code, error.to_string()));
        SqlError { failure: Some(failure.into()), ..told }
    }
}

impl From<&Failure> for SqlError {
    fn from(failure: &Failure) -> SqlError {
        failure.clone().into()
    }
}

impl From<Error> for SqlError {
    fn from(error: Error) -> SqlError {
        Failure::from(error).into()
    }
}

/// Bytes as MySQL's messages show them: printable ASCII as it is, and others as `\xFF`.
pub fn printable(bytes: &[u8]) -> String {
    let show = |&byte: &u8| match byte {
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02X}"),
    };
    bytes.iter().map(show).collect()
}

/// MySQL's message for a constraint violation that a data node has reported.
fn violation_text(error: &Error) -> Option<String> {
    let text = &error.text;
    let names_key = text.starts_with("a foreign key");
    Some(match error.code {
        ErrorCode::NoParentRow if names_key => format!("Cannot add or update a child row: {text}"),
        ErrorCode::RowIsReferenced if names_key => format!("Cannot delete or update a parent row: {text}"),
        ErrorCode::CheckViolated => format!("Check {}.", text.strip_prefix("check ")?),
        ErrorCode::CascadeTooDeep => format!("Foreign {}.", text.strip_prefix("foreign ")?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_drivers_try_again_has_the_numbers_that_they_know() {
        let number = |code| SqlError::from(Error::new(code, "x")).number();
        assert_eq!([ErrorCode::Deadlock, ErrorCode::PrimaryChanged].map(number), [1213, 1213]);
        assert_eq!([ErrorCode::LockWaitTimeout, ErrorCode::TableFull].map(number), [1205, 1114]);
        let text = "table `d.t`, unique index `i`: another row has (5, \"x\") already";
        let error = SqlError::from(Error::new(ErrorCode::DuplicateEntry, text));
        assert_eq!((error.number(), &*error.text), (1062, "Duplicate entry '5-x' for key 't.i'"));
        for &code in ErrorCode::ALL {
            let error = SqlError::from(Error::new(code, "x"));
            assert!(error.code.state.len() == 5 && error.text.starts_with("TF-"), "{error}");
        }
    }
}
