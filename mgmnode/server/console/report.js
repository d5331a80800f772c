import { $, list, write } from "./dom.js";
import { count, counted, time } from "./format.js";

/** Rows shown at first, and added by "Show more". */
const PAGE_ROWS = 200;
const REFRESH_MS = 3000;
const TIMEOUT_MS = 20_000;
const collator = new Intl.Collator("en", { numeric: true });

async function load(path) {
  const failed = (problem) => ({ rows: [], problems: [problem], at: Date.now() });
  try {
    const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    return response.ok ? await response.json() : failed(await response.text());
  } catch {
    return failed("The management node is not responding.");
  }
}

/**
 * Makes the tab `tab` a sortable, filterable table of the report at the path of the same name. Returns its view.
 *
 * `rowsOf(report, previous)` returns rows with a `name`, an optional `detail`, and a number for each key of `formats`,
 * which is undefined if unknown. `order` is the column to sort by at first. `prepare(row, element)` can set up a row's controls.
 */
export function reportView(tab, { noun, order, formats, rowsOf, prepare }) {
  const [filter, more, problems] = ["filter", "more", "problems"].map((part) => $(`${tab}-${part}`));
  const headings = document.querySelectorAll(`[data-tab=${tab}] th button`);
  let [rows, limit, descending, due] = [[], PAGE_ROWS, true, 0];
  let report;

  function compare(one, other) {
    const byName = () => collator.compare(one.name, other.name);
    const difference = order === "name" ? byName() : (one[order] ?? -1) - (other[order] ?? -1);
    return (descending ? -difference : difference) || byName();
  }

  function render() {
    if (!report) return;
    const wanted = filter.value.trim().toLowerCase();
    const matches = rows.filter(({ name, detail }) => `${name}\n${detail ?? ""}`.toLowerCase().includes(wanted)).sort(compare);
    const most = matches.reduce((most, row) => Math.max(most, row[order] ?? 0), 1);
    list(`${tab}-list`, matches.slice(0, limit), (row, element) => {
      prepare?.(row, element);
      const cell = (key) => (row[key] === undefined ? "–" : [formats[key](row[key]), key === order ? row[key] / most : undefined]);
      return { ...row, ...Object.fromEntries(Object.keys(formats).map((key) => [key, cell(key)])) };
    });
    for (const { value, parentElement } of headings) {
      parentElement.ariaSort = value !== order ? null : descending ? "descending" : "ascending";
    }
    const shown = Math.min(limit, matches.length);
    write($(`${tab}-count`), `${shown < rows.length ? `${count(shown)} of ` : ""}${counted(rows.length, noun)} at ${time(report.at)}`);
    more.hidden = matches.length <= limit;
    problems.hidden = !report.problems.length;
    write(problems, [`This report is ${rows.length ? "incomplete" : "unavailable"}.`, ...report.problems].join("\n"));
  }

  filter.oninput = render;
  more.onclick = () => {
    limit += PAGE_ROWS;
    render();
  };
  for (const heading of headings) {
    heading.onclick = () => {
      descending = heading.value === order ? !descending : heading.value !== "name";
      order = heading.value;
      render();
    };
  }

  return async () => {
    if (performance.now() < due) return;
    due = Infinity;
    const next = await load(tab);
    due = performance.now() + REFRESH_MS;
    if (next.at === report?.at) return;
    [rows, report] = [rowsOf(next, report), next];
    render();
  };
}
