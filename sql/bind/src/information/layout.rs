//! The names and columns of the tables of `information_schema`, which are those of MySQL 8.4.

use twofold_expr::types::SqlType;

use super::View;

/// By name, ascending. A column is a short text unless a type follows its name; see [`column`].
pub(crate) const ALL: [(&str, View, &str); 30] = [
    (
        "APPLICABLE_ROLES",
        View::ApplicableRoles,
        "USER:long HOST:long GRANTEE:long GRANTEE_HOST:long ROLE_NAME:long ROLE_HOST:long IS_GRANTABLE IS_DEFAULT \
         IS_MANDATORY",
    ),
    (
        "CHARACTER_SETS",
        View::CharacterSets,
        "CHARACTER_SET_NAME DEFAULT_COLLATE_NAME DESCRIPTION:long MAXLEN:count",
    ),
    (
        "CHECK_CONSTRAINTS",
        View::CheckConstraints,
        "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME CHECK_CLAUSE:long",
    ),
    (
        "COLLATIONS",
        View::Collations,
        "COLLATION_NAME CHARACTER_SET_NAME ID:unsigned IS_DEFAULT IS_COMPILED SORTLEN:count PAD_ATTRIBUTE",
    ),
    (
        "COLLATION_CHARACTER_SET_APPLICABILITY",
        View::CollationCharacterSets,
        "COLLATION_NAME CHARACTER_SET_NAME",
    ),
    (
        "COLUMNS",
        View::Columns,
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME COLUMN_NAME ORDINAL_POSITION:count COLUMN_DEFAULT:long IS_NULLABLE \
         DATA_TYPE CHARACTER_MAXIMUM_LENGTH:bigint CHARACTER_OCTET_LENGTH:bigint NUMERIC_PRECISION:unsigned \
         NUMERIC_SCALE:unsigned DATETIME_PRECISION:count CHARACTER_SET_NAME COLLATION_NAME COLUMN_TYPE:long \
         COLUMN_KEY EXTRA:long PRIVILEGES:long COLUMN_COMMENT:long GENERATION_EXPRESSION:long SRS_ID:count",
    ),
    (
        "COLUMN_PRIVILEGES",
        View::ColumnPrivileges,
        "GRANTEE:long TABLE_CATALOG:long TABLE_SCHEMA TABLE_NAME COLUMN_NAME PRIVILEGE_TYPE IS_GRANTABLE",
    ),
    ("COLUMN_STATISTICS", View::ColumnStatistics, "SCHEMA_NAME TABLE_NAME COLUMN_NAME HISTOGRAM:json"),
    ("ENABLED_ROLES", View::EnabledRoles, "ROLE_NAME:long ROLE_HOST:long IS_DEFAULT IS_MANDATORY"),
    ("ENGINES", View::Engines, "ENGINE SUPPORT COMMENT TRANSACTIONS XA SAVEPOINTS"),
    (
        "EVENTS",
        View::Events,
        "EVENT_CATALOG EVENT_SCHEMA EVENT_NAME DEFINER:long TIME_ZONE EVENT_BODY EVENT_DEFINITION:long EVENT_TYPE \
         EXECUTE_AT:time INTERVAL_VALUE:long INTERVAL_FIELD SQL_MODE:long STARTS:time ENDS:time STATUS ON_COMPLETION \
         CREATED:time LAST_ALTERED:time LAST_EXECUTED:time EVENT_COMMENT:long ORIGINATOR:count CHARACTER_SET_CLIENT \
         COLLATION_CONNECTION DATABASE_COLLATION",
    ),
    (
        "FILES",
        View::Files,
        "FILE_ID:bigint FILE_NAME:long FILE_TYPE:long TABLESPACE_NAME:long TABLE_CATALOG TABLE_SCHEMA TABLE_NAME \
         LOGFILE_GROUP_NAME:long LOGFILE_GROUP_NUMBER:bigint ENGINE FULLTEXT_KEYS DELETED_ROWS UPDATE_COUNT \
         FREE_EXTENTS:bigint TOTAL_EXTENTS:bigint EXTENT_SIZE:bigint INITIAL_SIZE:bigint MAXIMUM_SIZE:bigint \
         AUTOEXTEND_SIZE:bigint CREATION_TIME LAST_UPDATE_TIME LAST_ACCESS_TIME RECOVER_TIME TRANSACTION_COUNTER \
         VERSION:bigint ROW_FORMAT:long TABLE_ROWS AVG_ROW_LENGTH DATA_LENGTH MAX_DATA_LENGTH INDEX_LENGTH \
         DATA_FREE:bigint CREATE_TIME UPDATE_TIME CHECK_TIME CHECKSUM STATUS:long EXTRA:long",
    ),
    ("KEYWORDS", View::Keywords, "WORD:long RESERVED:int"),
    (
        "KEY_COLUMN_USAGE",
        View::KeyColumnUsage,
        "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME TABLE_CATALOG TABLE_SCHEMA TABLE_NAME COLUMN_NAME \
         ORDINAL_POSITION:count POSITION_IN_UNIQUE_CONSTRAINT:count REFERENCED_TABLE_SCHEMA REFERENCED_TABLE_NAME \
         REFERENCED_COLUMN_NAME",
    ),
    (
        "PARAMETERS",
        View::Parameters,
        "SPECIFIC_CATALOG SPECIFIC_SCHEMA SPECIFIC_NAME ORDINAL_POSITION:unsigned PARAMETER_MODE PARAMETER_NAME \
         DATA_TYPE CHARACTER_MAXIMUM_LENGTH:bigint CHARACTER_OCTET_LENGTH:bigint NUMERIC_PRECISION:count \
         NUMERIC_SCALE:bigint DATETIME_PRECISION:count CHARACTER_SET_NAME COLLATION_NAME DTD_IDENTIFIER:long \
         ROUTINE_TYPE",
    ),
    (
        "PARTITIONS",
        View::Partitions,
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME PARTITION_NAME SUBPARTITION_NAME PARTITION_ORDINAL_POSITION:count \
         SUBPARTITION_ORDINAL_POSITION:count PARTITION_METHOD SUBPARTITION_METHOD PARTITION_EXPRESSION:long \
         SUBPARTITION_EXPRESSION:long PARTITION_DESCRIPTION:long TABLE_ROWS:unsigned AVG_ROW_LENGTH:unsigned \
         DATA_LENGTH:unsigned MAX_DATA_LENGTH:unsigned INDEX_LENGTH:unsigned DATA_FREE:unsigned CREATE_TIME:time \
         UPDATE_TIME:time CHECK_TIME:time CHECKSUM:bigint PARTITION_COMMENT:long NODEGROUP:long TABLESPACE_NAME:long",
    ),
    (
        "PLUGINS",
        View::Plugins,
        "PLUGIN_NAME PLUGIN_VERSION PLUGIN_STATUS PLUGIN_TYPE PLUGIN_TYPE_VERSION PLUGIN_LIBRARY \
         PLUGIN_LIBRARY_VERSION PLUGIN_AUTHOR PLUGIN_DESCRIPTION:long PLUGIN_LICENSE LOAD_OPTION",
    ),
    ("PROCESSLIST", View::Processlist, "ID:unsigned USER HOST:long DB COMMAND TIME:int STATE INFO:long"),
    (
        "REFERENTIAL_CONSTRAINTS",
        View::ReferentialConstraints,
        "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME UNIQUE_CONSTRAINT_CATALOG UNIQUE_CONSTRAINT_SCHEMA \
         UNIQUE_CONSTRAINT_NAME MATCH_OPTION UPDATE_RULE DELETE_RULE TABLE_NAME REFERENCED_TABLE_NAME",
    ),
    (
        "ROUTINES",
        View::Routines,
        "SPECIFIC_NAME ROUTINE_CATALOG ROUTINE_SCHEMA ROUTINE_NAME ROUTINE_TYPE DATA_TYPE \
         CHARACTER_MAXIMUM_LENGTH:bigint CHARACTER_OCTET_LENGTH:bigint NUMERIC_PRECISION:count NUMERIC_SCALE:count \
         DATETIME_PRECISION:count CHARACTER_SET_NAME COLLATION_NAME DTD_IDENTIFIER:long ROUTINE_BODY \
         ROUTINE_DEFINITION:long EXTERNAL_NAME EXTERNAL_LANGUAGE PARAMETER_STYLE IS_DETERMINISTIC SQL_DATA_ACCESS \
         SQL_PATH SECURITY_TYPE CREATED:time LAST_ALTERED:time SQL_MODE:long ROUTINE_COMMENT:long DEFINER:long \
         CHARACTER_SET_CLIENT COLLATION_CONNECTION DATABASE_COLLATION",
    ),
    (
        "SCHEMATA",
        View::Schemata,
        "CATALOG_NAME SCHEMA_NAME DEFAULT_CHARACTER_SET_NAME DEFAULT_COLLATION_NAME SQL_PATH DEFAULT_ENCRYPTION",
    ),
    (
        "SCHEMA_PRIVILEGES",
        View::SchemaPrivileges,
        "GRANTEE:long TABLE_CATALOG:long TABLE_SCHEMA PRIVILEGE_TYPE IS_GRANTABLE",
    ),
    (
        "STATISTICS",
        View::Statistics,
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME NON_UNIQUE:int INDEX_SCHEMA INDEX_NAME SEQ_IN_INDEX:count COLUMN_NAME \
         COLLATION CARDINALITY:bigint SUB_PART:bigint PACKED NULLABLE INDEX_TYPE COMMENT INDEX_COMMENT:long \
         IS_VISIBLE EXPRESSION:long",
    ),
    (
        "TABLES",
        View::Tables,
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME TABLE_TYPE ENGINE VERSION:int ROW_FORMAT TABLE_ROWS:unsigned \
         AVG_ROW_LENGTH:unsigned DATA_LENGTH:unsigned MAX_DATA_LENGTH:unsigned INDEX_LENGTH:unsigned \
         DATA_FREE:unsigned AUTO_INCREMENT:unsigned CREATE_TIME:time UPDATE_TIME:time CHECK_TIME:time \
         TABLE_COLLATION CHECKSUM:bigint CREATE_OPTIONS:long TABLE_COMMENT:long",
    ),
    (
        "TABLE_CONSTRAINTS",
        View::TableConstraints,
        "CONSTRAINT_CATALOG CONSTRAINT_SCHEMA CONSTRAINT_NAME TABLE_SCHEMA TABLE_NAME CONSTRAINT_TYPE ENFORCED",
    ),
    (
        "TABLE_PRIVILEGES",
        View::TablePrivileges,
        "GRANTEE:long TABLE_CATALOG:long TABLE_SCHEMA TABLE_NAME PRIVILEGE_TYPE IS_GRANTABLE",
    ),
    (
        "TRIGGERS",
        View::Triggers,
        "TRIGGER_CATALOG TRIGGER_SCHEMA TRIGGER_NAME EVENT_MANIPULATION EVENT_OBJECT_CATALOG EVENT_OBJECT_SCHEMA \
         EVENT_OBJECT_TABLE ACTION_ORDER:count ACTION_CONDITION ACTION_STATEMENT:long ACTION_ORIENTATION \
         ACTION_TIMING ACTION_REFERENCE_OLD_TABLE ACTION_REFERENCE_NEW_TABLE ACTION_REFERENCE_OLD_ROW \
         ACTION_REFERENCE_NEW_ROW CREATED:time SQL_MODE:long DEFINER:long CHARACTER_SET_CLIENT COLLATION_CONNECTION \
         DATABASE_COLLATION",
    ),
    ("USER_PRIVILEGES", View::UserPrivileges, "GRANTEE:long TABLE_CATALOG:long PRIVILEGE_TYPE IS_GRANTABLE"),
    (
        "VIEWS",
        View::Views,
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME VIEW_DEFINITION:long CHECK_OPTION IS_UPDATABLE DEFINER:long \
         SECURITY_TYPE CHARACTER_SET_CLIENT COLLATION_CONNECTION",
    ),
    (
        "VIEW_ROUTINE_USAGE",
        View::ViewRoutineUsage,
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME SPECIFIC_CATALOG SPECIFIC_SCHEMA SPECIFIC_NAME",
    ),
];

/// The tables of the database `mysql` that are computed in the same way. Connector/J reads them.
pub(crate) const GRANT_TABLES: [(&str, View, &str); 4] = [
    (
        "columns_priv",
        View::ColumnsPriv,
        "Host:long Db User Table_name Column_name Timestamp:time Column_priv",
    ),
    ("default_roles", View::DefaultRoles, "HOST:long USER DEFAULT_ROLE_HOST:long DEFAULT_ROLE_USER"),
    ("role_edges", View::RoleEdges, "FROM_HOST:long FROM_USER TO_HOST:long TO_USER WITH_ADMIN_OPTION"),
    (
        "tables_priv",
        View::TablesPriv,
        "Host:long Db User Table_name Grantor Timestamp:time Table_priv:long Column_priv",
    ),
];

/// The name and type of an entry in a list of columns.
pub fn column(entry: &str) -> (&str, SqlType) {
    let (name, kind) = entry.split_once(':').unwrap_or((entry, ""));
    let sql_type = match kind {
        "unsigned" => SqlType::UNSIGNED,
        "bigint" => SqlType::BIGINT,
        "count" => SqlType::Integer { bytes: 4, unsigned: true },
        "int" => SqlType::Integer { bytes: 4, unsigned: false },
        "json" => SqlType::Json,
        "time" => SqlType::DateTime(0),
        "value" => SqlType::Varchar(1024),
        "long" => SqlType::Varchar(16_383),
        _ => SqlType::Varchar(64),
    };
    (name, sql_type)
}
