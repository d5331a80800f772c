import { $, list, write } from "../dom.js";
import { bytes, count, inOrder } from "../format.js";
import { nodesOf, operations, sum } from "../metrics.js";

export function showPartitions(state) {
  const workers = nodesOf(state, "data").flatMap((node) =>
    Object.entries(state.figures[node.name] ?? {}).filter(([name]) => name.startsWith("worker")).sort(inOrder).map(([name, thread]) => ({
      name: `${node.name} · ${name.slice("worker".length)}`,
      primaries: thread.worker_partitions_served,
      replicas: thread.worker_partitions - thread.worker_partitions_served,
      rows: thread.worker_rows,
      used: thread.worker_used_bytes,
      operations: operations([thread]),
    })));
  const column = (name) => workers.map((worker) => worker[name]);
  const most = (name) => Math.max(1, ...column(name));
  const skew = (name) => ((Math.max(...column(name)) * workers.length) / sum(column(name)) || 1).toFixed(1);
  const cell = (worker, name, format = count) => [format(worker[name]), worker[name] / most(name)];
  list("workers", workers, (worker) => ({
    name: worker.name,
    primaries: cell(worker, "primaries"),
    replicas: cell(worker, "replicas"),
    rows: cell(worker, "rows"),
    used: cell(worker, "used", bytes),
    operations: cell(worker, "operations"),
  }));
  write($("skew"), `${count(sum(column("primaries")))} partitions are served. The busiest worker handles ` +
    `${skew("operations")} times the average load; the fullest holds ${skew("used")} times the average data.`);
}
