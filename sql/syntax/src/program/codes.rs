//! The error numbers of stored programs.

use twofold_expr::error::Code;

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $state:literal;)*) => {
        $($(#[$doc])* pub const $name: Code = Code { number: $number, state: $state };)*
    };
}

codes! {
    /// A program creates another.
    NESTED_CREATE = 1303, "2F003";
    /// The routine exists already.
    ROUTINE_EXISTS = 1304, "42000";
    /// There is no such routine.
    NO_SUCH_ROUTINE = 1305, "42000";
    /// LEAVE or ITERATE names no enclosing statement.
    NO_SUCH_LABEL = 1308, "42000";
    /// A label is in use already.
    DUPLICATE_LABEL = 1309, "42000";
    /// The labels at the beginning and the end differ.
    LABEL_MISMATCH = 1310, "42000";
    /// The client cannot receive several results.
    RESULT_NOT_ACCEPTED = 1312, "0A000";
    /// RETURN outside a function.
    MISPLACED_RETURN = 1313, "42000";
    /// A statement that no program can contain.
    FORBIDDEN_STATEMENT = 1314, "0A000";
    /// More or fewer arguments than parameters.
    ARGUMENT_COUNT = 1318, "42000";
    /// A condition that is not declared.
    NO_SUCH_CONDITION = 1319, "42000";
    /// A function has no RETURN.
    NO_RETURN = 1320, "42000";
    /// A function has reached its end.
    ENDED_WITHOUT_RETURN = 1321, "2F005";
    /// A cursor's query has INTO.
    CURSOR_WITH_INTO = 1323, "42000";
    /// A cursor that is not declared.
    NO_SUCH_CURSOR = 1324, "42000";
    /// OPEN of an open cursor.
    CURSOR_OPEN = 1325, "24000";
    /// FETCH or CLOSE of a closed cursor.
    CURSOR_CLOSED = 1326, "24000";
    /// A local variable that is not declared.
    NO_SUCH_VARIABLE = 1327, "42000";
    /// FETCH has more or fewer variables than the cursor has columns.
    FETCH_COUNT = 1328, "HY000";
    /// Two parameters of one name.
    DUPLICATE_PARAMETER = 1330, "42000";
    /// Two variables of one name in a block.
    DUPLICATE_VARIABLE = 1331, "42000";
    /// Two conditions of one name in a block.
    DUPLICATE_CONDITION = 1332, "42000";
    /// Two cursors of one name in a block.
    DUPLICATE_CURSOR = 1333, "42000";
    /// PREPARE or EXECUTE in a function or trigger.
    DYNAMIC_SQL = 1336, "0A000";
    /// A variable or condition is declared after a cursor or handler.
    LATE_VARIABLE = 1337, "42000";
    /// A cursor is declared after a handler.
    LATE_CURSOR = 1338, "42000";
    /// No branch of a CASE statement applies.
    CASE_NOT_FOUND = 1339, "20000";
    /// A program alters or drops a routine.
    NESTED_DROP = 1357, "HY000";
    /// The trigger exists already.
    TRIGGER_EXISTS = 1359, "HY000";
    /// There is no such trigger.
    NO_SUCH_TRIGGER = 1360, "HY000";
    /// A trigger on a temporary table.
    TRIGGER_ON_TEMPORARY = 1361, "HY000";
    /// A trigger assigns to a row that it cannot change.
    ROW_READ_ONLY = 1362, "HY000";
    /// A trigger names a row that its event does not have.
    NO_SUCH_ROW = 1363, "HY000";
    /// An invalid SQLSTATE.
    BAD_SQLSTATE = 1407, "42000";
    /// Two handlers of a block for one condition.
    DUPLICATE_HANDLER = 1413, "42000";
    /// The argument for an OUT parameter is not a variable.
    NOT_A_VARIABLE = 1414, "42000";
    /// A function or trigger returns a result set.
    RESULT_FORBIDDEN = 1415, "0A000";
    /// A function or trigger ends the transaction.
    COMMIT_FORBIDDEN = 1422, "HY000";
    /// A function or trigger calls itself.
    RECURSION_FORBIDDEN = 1424, "HY000";
    /// A trigger and its table are in different databases.
    WRONG_TRIGGER_DATABASE = 1435, "HY000";
    /// A function or trigger writes a table that its caller uses.
    TABLE_IN_USE = 1442, "HY000";
    /// A function or trigger sets `autocommit`.
    AUTOCOMMIT_FORBIDDEN = 1445, "HY000";
    /// The definer's account does not exist.
    NO_SUCH_DEFINER = 1449, "HY000";
    /// A procedure has exceeded `max_sp_recursion_depth`.
    RECURSION_LIMIT = 1456, "HY000";
    /// A name that a program cannot have.
    WRONG_NAME = 1458, "42000";
    /// SIGNAL sets an item twice.
    DUPLICATE_ITEM = 1641, "42000";
    /// SIGNAL of class 01.
    SIGNALLED_WARNING = 1642, "01000";
    /// SIGNAL of class 02.
    SIGNALLED_NOT_FOUND = 1643, "02000";
    /// SIGNAL of a class other than 01 and 02.
    SIGNALLED_EXCEPTION = 1644, "45000";
    /// RESIGNAL outside a handler.
    RESIGNAL_WITHOUT_HANDLER = 1645, "0K000";
    /// SIGNAL names a condition that has no SQLSTATE.
    SIGNAL_WITHOUT_STATE = 1646, "HY000";
    /// The value of a condition item is too long.
    ITEM_TOO_LONG = 1648, "HY000";
    /// GET DIAGNOSTICS names a condition that the area does not have.
    BAD_CONDITION_NUMBER = 1758, "35000";
    /// GET STACKED DIAGNOSTICS outside a handler.
    STACKED_WITHOUT_HANDLER = 3004, "0Z002";
    /// FOLLOWS or PRECEDES names no trigger of the same event.
    NO_NEIGHBOUR = 3011, "HY000";
    /// CREATE TRIGGER IF NOT EXISTS has found the trigger.
    TRIGGER_EXISTS_ON_TABLE = 4099, "HY000";
    /// CREATE TRIGGER IF NOT EXISTS has found a trigger of that name on another table.
    TRIGGER_EXISTS_ELSEWHERE = 4100, "HY000";
}
