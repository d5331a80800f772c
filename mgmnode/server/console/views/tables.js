import { bytes, count } from "../format.js";
import { reportView } from "../report.js";

const rate = (value) => (value > 0 && value < 1 ? "< 1" : count(value));

function rowsOf(report, previous) {
  // Counters jump when primaries change or a worker is missing.
  const isComparable = previous && previous.view === report.view && !previous.problems.length && !report.problems.length;
  const before = new Map(isComparable ? previous.rows.map((table) => [table.id, table]) : []);
  const perSecond = (table, counter) => {
    const value = (1000 * (table[counter] - before.get(table.id)?.[counter])) / (report.at - previous?.at);
    return value >= 0 ? value : undefined;
  };
  return report.rows.map((table) => ({
    ...table,
    detail: table.on_disk ? "disk table" : undefined,
    reads: perSecond(table, "reads"),
    writes: perSecond(table, "writes"),
  }));
}

export const showTables = reportView("tables", {
  noun: "table",
  order: "row_bytes",
  formats: { rows: count, row_bytes: bytes, index_bytes: bytes, reads: rate, writes: rate },
  rowsOf,
});
