import { count, duration } from "../format.js";
import { reportView } from "../report.js";

export const showStatements = reportView("statements", {
  noun: "statement",
  order: "total_us",
  formats: { total_us: duration, count, mean_us: duration, max_us: duration, rows_sent: count, rows_affected: count, errors: count },
  rowsOf: ({ rows }) =>
    rows.map((row) => ({
      ...row,
      name: row.text ?? "(other)",
      detail: row.text === null ? "Syntax errors, and statements with too little time to be listed" : row.database,
      mean_us: row.total_us / row.count,
    })),
});
