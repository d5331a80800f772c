import { $, list, write } from "../dom.js";
import { bytes, count, counted } from "../format.js";

const TIMEOUT_MS = 20_000;
const HOT_ROWS = 10;
const PHASES = { pending: "pending", copying: "copying", joint: "writing to both", switched: "switched" };

/** The status that is shown; undefined while it is unavailable. */
let shown;
/** The capacities and request rates; undefined while they are unavailable. */
let load;
let [isLoading, isActing] = [false, false];
/** Counts completed actions, so that a slow poll cannot overwrite the result of a later action. */
let actions = 0;

/** Returns `{ status }` or `{ problem }`. */
async function request(path, options) {
  try {
    const response = await fetch(path, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
    return response.ok ? { status: await response.json() } : { problem: await response.text() };
  } catch {
    return { problem: "The management node is not responding." };
  }
}

function groupRow({ id, nodes, nodes_up, current, target, used_bytes }, { groups, measured, data_memory }) {
  const cell = (key, format) => {
    const [now, later] = [current, target].map((amount) => format(amount[key]));
    return [now === later ? now : `${now}\ntarget ${later}`, current[key] / Math.max(1, ...groups.map((group) => group.current[key]))];
  };
  const names = Object.values(nodes);
  const capacity = load?.groups.find((group) => group.id === id)?.data_memory ?? data_memory;
  return {
    name: `Group ${id}`,
    nodes: names.join(", "),
    state: nodes_up === names.length ? "up" : nodes_up ? "degraded" : "down",
    up: `${nodes_up} of ${names.length} up`,
    partitions: cell("partitions", count),
    rows: measured ? cell("rows", count) : "–",
    bytes: measured ? cell("bytes", bytes) : "–",
    memory: measured && nodes_up ? [`${bytes(used_bytes)}\nof ${bytes(capacity)}`, used_bytes / capacity] : "–",
  };
}

function transferRow({ from_group, to_group, phase, amount }, { measured }) {
  return {
    name: `Group ${from_group} → ${to_group}`,
    phase: PHASES[phase] ?? phase,
    partitions: count(amount.partitions),
    rows: measured ? count(amount.rows) : "–",
    bytes: measured ? bytes(amount.bytes) : "–",
  };
}

function render(status) {
  shown = status;
  $("moves").hidden = $("groups-table").hidden = !status;
  if (!status) return;
  const { groups, change } = status;
  list("groups-list", groups.map((group) => groupRow(group, status)), (row) => row);
  for (const id of ["change", "pause", "cancel"]) $(id).hidden = !change;
  write($("rate-submit"), change ? "Set rate" : "Rebalance…");
  write($("moves-title"), change?.description.replace(/^./, (first) => first.toUpperCase()) ?? "No partitions are being moved");
  if (!change) return;
  const { moved_partitions: moved, total_partitions: total } = change;
  $("progress").value = total ? moved / total : 1;
  $("progress").dataset.state = change.paused ? "paused" : "moving";
  write($("activity"), `${count(moved)} of ${counted(total, "partition")} moved: ${change.activity}`);
  write($("limit"), `Rate limit: ${change.rate}`);
  write($("pause"), change.paused ? "Resume" : "Pause");
  list("transfers", change.transfers, (transfer) => transferRow(transfer, status));
  $("transfers").parentElement.hidden = !change.transfers.length;
}

function renderLoad() {
  const [partitions, keys] = [load?.partitions, load?.keys].map((all = []) => all.filter(({ rate }) => rate >= 1).slice(0, HOT_ROWS));
  const cells = ({ partition, rate }) => ({ partition: `${partition}`, rate: count(Math.round(rate)) });
  $("hot").hidden = !partitions.length;
  $("hot-keys").parentElement.hidden = !keys.length;
  list("hot-partitions", partitions, (hot) => ({ ...cells(hot), group: `${hot.group}`, bytes: bytes(hot.bytes) }));
  list("hot-keys", keys, (hot) => ({ ...cells(hot), table: hot.table, key: hot.key || "hidden" }));
}

function preview(status, rate) {
  const { total_partitions: total, transfers, rate: limit } = status.change;
  write($("plan-text"), total ? `${counted(total, "partition")} will move. Rate limit: ${limit}.` : "No partition needs to move.");
  list("plan-list", transfers, (transfer) => transferRow(transfer, status));
  $("plan-list").parentElement.hidden = !total;
  $("plan-confirm").onclick = () => act("start", rate);
  $("plan").showModal();
}

async function act(action, rate) {
  // Disabling the buttons instead would drop the keyboard focus.
  if (isActing) return;
  $("moves-form").ariaBusy = isActing = true;
  write($("moves-refused"), "");
  const { status, problem } = await request(`rebalance?${action}`, { method: "POST", body: rate });
  $("moves-form").ariaBusy = isActing = false;
  if (!status) return write($("moves-refused"), problem);
  if (action === "preview") return preview(status, rate);
  actions += 1;
  render(status);
}

$("moves-form").onsubmit = (event) => {
  event.preventDefault();
  act(shown.change ? "rate" : "preview", $("rate").value.trim());
};
$("pause").onclick = () => act(shown.change.paused ? "resume" : "pause");
$("cancel").onclick = () => act("cancel");

export async function showGroups() {
  if (isLoading) return;
  isLoading = true;
  const before = actions;
  const [{ status, problem }, measured] = await Promise.all([request("groups"), request("load")]);
  isLoading = false;
  load = measured.status;
  renderLoad();
  if (actions !== before) return;
  write($("groups-problem"), status ? "" : `The node groups cannot be shown: ${problem}`);
  render(status);
}
