/** What the threads of a node have told of a figure, together. */
export const told = (threads, name) => threads.map((thread) => thread[name] ?? 0);
export const sum = (values) => values.reduce((all, value) => all + value, 0);
export const operations = (threads) =>
  sum(["worker_reads", "worker_writes", "worker_statements", "worker_scans"].flatMap((name) => told(threads, name)));

export const nodesOf = ({ cluster }, ...kinds) => cluster.nodes.filter((node) => kinds.includes(node.kind));
/** The metrics of each thread of a node; none if it does not respond. */
export const threadsOf = ({ figures }, node) => Object.values(figures[node.name] ?? {});
