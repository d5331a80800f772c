import { confirmAction } from "../confirm.js";
import { count } from "../format.js";
import { reportView } from "../report.js";

const LOCKS = { RECORD: "A row", RANGE: "A range", TABLE: "The table" };
const seconds = (value) => `${count(value)} s`;

/** Describes the client on one side of a wait: "waiting" or "blocking". */
function client(row, side) {
  const [id, protocol, user, host] = ["pid", "protocol", "user", "host"].map((column) => row[`${side}_${column}`]);
  if (!protocol) return `Transaction ${row[`${side}_trx_id`]}`;
  return `${protocol} connection${id ? ` ${id}` : ""}${user ? ` of ${user}` : ""} from ${host}`;
}

export const showLockWaits = reportView("locks", {
  noun: "wait",
  order: "waited",
  formats: { waited: seconds },
  rowsOf: ({ rows }) =>
    rows.map((row) => ({
      name: row.waiting_query ?? "(not SQL)",
      detail: client(row, "waiting"),
      waited: row.wait_age_secs ?? undefined,
      lock: `${LOCKS[row.locked_type]} ${row.locked_type === "TABLE" ? "" : "of "}${row.locked_table_schema}.${row.locked_table_name}`,
      blocker: client(row, "blocking"),
      activity: row.blocking_query ?? (row.blocking_secs === null ? "" : `idle for ${seconds(row.blocking_secs)}`),
      connection: row.blocking_pid,
    })),
  prepare({ connection, blocker }, element) {
    const button = element.querySelector("button");
    button.hidden = !connection;
    button.onclick = () =>
      confirmAction("kill", `Kill connection ${connection}?`, `${blocker} will be closed, and its transaction rolled back.`, `kill?connection=${connection}`);
  },
});
