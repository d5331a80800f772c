import { list } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { nodesOf, operations, sum, threadsOf, told } from "../metrics.js";
import { askToRestart } from "./restart.js";

const share = (part, all) => [`${bytes(part)}\nof ${bytes(all)}`, part / (all || 1)];

function common(node, threads) {
  return {
    name: node.name,
    place: `${node.host}:${node.port}`,
    state: node.leaving ? `${node.state}, leaving` : node.state,
    cpu: threads.length ? `${count(100 * sum(told(threads, "process_cpu_seconds")))} %` : undefined,
  };
}

function dataNode(node, threads) {
  if (!threads.length) return common(node, threads);
  const of = (name) => sum(told(threads, name));
  const last = (name) => Math.max(...told(threads, name));
  const longest = last("worker_longest_transaction_ms");
  return {
    ...common(node, threads),
    operations: count(operations(threads)),
    memory: share(of("worker_used_bytes"), of("worker_data_memory_bytes")),
    redo: share(of("disk_redo_bytes"), of("disk_redo_bytes_max")),
    free: `${bytes(of("disk_free_bytes"))}\nfree`,
    transactions: `${count(of("worker_coordinated"))} open${longest ? `\nlongest ${duration(1000 * longest)}` : ""}`,
    locks: `${count(of("worker_locks"))} held\n${count(of("worker_lock_waits"))} waits/s`,
    epoch: `${count(last("worker_epoch"))}\n${count(last("worker_complete_epoch"))} complete`,
  };
}

function otherNode(node, threads) {
  if (!threads.length) return common(node, threads);
  const isApi = node.kind === "api";
  const of = (name) => count(sum(told(threads, name)));
  return {
    ...common(node, threads),
    operations: isApi ? of("client_answered") : undefined,
    resident: bytes(sum(told(threads, "process_resident_memory_bytes"))),
    transactions: isApi ? `${of("client_transactions")} open` : undefined,
  };
}

export function showNodes(state) {
  list("data", nodesOf(state, "data"), (node, row) => {
    const button = row.querySelector("button");
    button.disabled = node.state === "down";
    button.setAttribute("aria-label", `Restart ${node.name}`);
    button.onclick = () => askToRestart(node, state.cluster);
    const values = dataNode(node, threadsOf(state, node));
    return { ...values, place: `group ${node.group}, ${values.place}` };
  });
  list("others", nodesOf(state, "management", "api"), (node) => otherNode(node, threadsOf(state, node)));
}
