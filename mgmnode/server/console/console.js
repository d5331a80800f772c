import { draw } from "./chart.js";

/** Whoever is silent for so long, in ms, counts as lost; events come every 2 s. */
const PATIENCE = 6000;

const $ = (id) => document.getElementById(id);
const count = (value) => Math.round(value).toLocaleString("en");
const counted = (value, what) => `${count(value)} ${what}${value === 1 ? "" : "s"}`;
const round = (value) => +value.toFixed(value < 10 ? 1 : 0);

function time(ms) {
  const date = new Date(ms);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : date.toLocaleString();
}

function bytes(value) {
  const power = value < 1 ? 0 : Math.min(4, Math.floor(Math.log2(value) / 10));
  return `${round(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function duration(us) {
  if (us < 1000) return `${count(us)} µs`;
  if (us < 1e6) return `${round(us / 1000)} ms`;
  if (us < 6e7) return `${round(us / 1e6)} s`;
  const hours = us / 3.6e9;
  if (hours < 2) return `${count(us / 6e7)} min`;
  return hours < 48 ? `${round(hours)} h` : `${round(hours / 24)} days`;
}

/** Changes a text only where it is another, so that selections last and screen readers speak of news alone. */
function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Fills each element with a `data-of` from the values; of `[text, share]` the share, 0 to 1, is the cell's bar. */
function fill(row, values) {
  for (const element of row.querySelectorAll("[data-of]")) {
    const [text, share] = [values[element.dataset.of] ?? ""].flat();
    write(element, text);
    if (share >= 0) element.style.setProperty("--share", Math.min(share, 1));
    else element.removeAttribute("style");
  }
}

/** Has a row for each item, by the template named after the list. Rows stay where they are, and with them the focus. */
function list(id, items, valuesOf) {
  const [parent, template] = [$(id), $(`${id}-row`).content.firstElementChild];
  while (parent.children.length > items.length) parent.lastElementChild.remove();
  while (parent.children.length < items.length) parent.append(template.cloneNode(true));
  items.forEach((item, place) => {
    const row = parent.children[place];
    fill(row, valuesOf(item, row));
    const state = row.querySelector(".state");
    if (state) state.dataset.state = item.state;
  });
}

/** What the threads of a node have told of a figure, together. */
const told = (threads, name) => threads.map((thread) => thread[name] ?? 0);
const sum = (values) => values.reduce((all, value) => all + value, 0);
const share = (part, all) => [`${bytes(part)}\nof ${bytes(all)}`, part / (all || 1)];
const operations = (threads) =>
  sum(["worker_reads", "worker_writes", "worker_statements", "worker_scans"].flatMap((name) => told(threads, name)));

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

const inOrder = ([one], [other]) => one.localeCompare(other, "en", { numeric: true });

function showWorkers(nodes, threadsOf) {
  const workers = nodes.flatMap((node) =>
    Object.entries(threadsOf(node)).filter(([name]) => name.startsWith("worker")).sort(inOrder).map(([name, thread]) => ({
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

/** Every API node reports the same backups. One that has lost the cluster reports growing ages, so the lowest is right. */
function showBackups(threads) {
  const [backup, archive] = ["backup_age_seconds", "backup_archive_age_seconds"].map((name) => {
    const ages = threads.flatMap((thread) => thread[name] ?? []);
    return ages.length && duration(1e6 * Math.max(1, Math.min(...ages)));
  });
  const sentences = [
    backup ? `The latest backup is ${backup} old.` : "No backup is recorded.",
    archive ? `The archive is ${archive} behind.` : "Changes are not archived.",
  ];
  write($("backups"), threads.length ? sentences.join(" ") : "Unknown: no API node responds.");
}

/** Shows the report with the lowest lag for each link. */
function showLinks(byNode) {
  const lag = ([, link]) => link.lag_ms ?? Number.MAX_VALUE;
  const freshest = new Map(Object.values(byNode).flatMap(Object.entries).sort((one, other) => lag(other) - lag(one)));
  const links = [...freshest].sort(inOrder).map(([name, link]) => ({
    name,
    state: ["streaming", "copying", "paused", "failing"].find((state) => link[state]),
    lag: link.lag_ms === undefined ? undefined : duration(1000 * link.lag_ms),
    conflicts: count(link.conflicts_total),
  }));
  list("links", links, (link) => link);
  $("replication").hidden = !links.length;
}

/** The name of the management node that this page came from, if it was lost and this one goes on. */
const former = location.hash.match(/^#instead-of-(mgm\d+)$/)?.[1];
history.replaceState(null, "", location.pathname);

let latest;

function show() {
  const { cluster, figures, node, history, log } = latest;
  const of = (kind) => cluster.nodes.filter((node) => kind.includes(node.kind));
  const threadsOf = (node) => figures[node.name] ?? {};
  const leader = cluster.nodes.find(({ id }) => id === cluster.leader)?.name;

  document.title = `${cluster.health === "good" ? "" : "⚠ "}${cluster.cluster} – Twofold`;
  write($("name"), cluster.cluster);
  write($("about"), `view ${cluster.view} · ${leader ? `leader ${leader}` : "no leader"} · ${counted(cluster.tables, "table")} · ` +
    `${counted(cluster.replicas, "replica")} · version ${cluster.version}`);
  write($("health"), cluster.text[0].toUpperCase() + cluster.text.slice(1));
  $("health").dataset.state = cluster.health;
  const notes = [former && `${former} did not respond; switched to ${node}.`, cluster.trouble, cluster.system_restart?.text];
  write($("notes"), notes.filter(Boolean).join("\n"));
  $("notes").hidden = !$("notes").textContent;

  draw($("throughput"), history.map(([at, done]) => [at, done]), {
    format: (value) => `${value.toLocaleString("en", { notation: "compact" })}/s`,
    say: ([, done]) => `${count(done)}/s at the data nodes`,
    caption: $("throughput-said"),
  });
  draw($("latency"), history.map(([at, , p50, p99]) => [at, p50, p99]), {
    format: duration,
    say: ([, p50, p99]) => (p50 === null ? "no requests" : `p50 ${duration(p50)}, p99 ${duration(p99)}`),
    caption: $("latency-said"),
    logarithmic: true,
  });

  list("data", of(["data"]), (node, row) => {
    const button = row.querySelector("button");
    button.disabled = node.state === "down";
    button.setAttribute("aria-label", `Restart ${node.name}`);
    button.onclick = () => askToRestart(node);
    const values = dataNode(node, Object.values(threadsOf(node)));
    return { ...values, place: `group ${node.group}, ${values.place}` };
  });
  showWorkers(of(["data"]), threadsOf);
  list("others", of(["management", "api"]), (node) => otherNode(node, Object.values(threadsOf(node))));
  showBackups(of(["api"]).flatMap((node) => Object.values(threadsOf(node))));
  showLinks(latest.links);
  const names = new Map(cluster.nodes.map(({ id, name }) => [`node ${id}`, name]));
  list("log", log.toReversed(), ({ at, warning, text }, row) => {
    row.classList.toggle("warning", warning);
    return { time: time(at), text: text.replace(/\bnode \d+/g, (node) => names.get(node) ?? node) };
  });
}

function askToRestart({ name, group }) {
  const buddies = latest.cluster.nodes.filter((node) => node.group === group && node.name !== name && node.state === "up");
  const serve = buddies.map((node) => node.name).join(" and ");
  write($("restart-title"), `Restart ${name}?`);
  write($("restart-text"), serve
    ? `${serve} will serve its partitions until it has restarted and caught up.`
    : `No other node can serve its partitions, so the restart will be refused.`);
  write($("restart-refused"), "");
  $("restart").returnValue = "";
  $("restart").showModal();
  $("restart-confirm").onclick = async (event) => {
    event.preventDefault();
    $("restart-confirm").disabled = true;
    const asked = $("restart-confirm").onclick;
    const refused = await restart(name);
    $("restart-confirm").disabled = false;
    // Another node may be asked about by now.
    if ($("restart-confirm").onclick !== asked) return;
    if (refused) write($("restart-refused"), refused);
    else $("restart").close();
  };
}

/** Has a data node started anew; returns why not, if it is not. */
async function restart(name) {
  try {
    const answer = await fetch(`restart?node=${encodeURIComponent(name)}`, { method: "POST" });
    return answer.ok ? "" : await answer.text();
  } catch {
    return "The management node is not responding.";
  }
}

let source;
let heard = Date.now();

function listen() {
  source?.close();
  source = new EventSource("events");
  source.onmessage = ({ data }) => {
    latest = JSON.parse(data);
    heard = Date.now();
    found(true);
    show();
  };
}

function found(isFound) {
  const name = latest?.node ?? "the management node";
  document.body.classList.toggle("lost", !isFound);
  $("lost").hidden = isFound;
  $("connection").dataset.state = isFound ? "live" : "lost";
  write($("connection"), isFound ? `live from ${name}` : "not connected");
  if (!isFound) {
    write($("lost"), `No update from ${name} since ${time(heard)}: the data shown is from that time. ` +
      "Updates resume as soon as a management node responds.");
  }
}

/** Whether a console answers there: any page may show another's picture, and no other server has this one. */
const answers = (url) =>
  new Promise((resolve) => {
    const picture = new Image();
    picture.onload = () => resolve(true);
    picture.onerror = () => resolve(false);
    picture.src = `${url}icon.svg?${Date.now()}`;
    setTimeout(resolve, PATIENCE, false);
  });

async function watch() {
  if (!document.hidden && Date.now() - heard > PATIENCE) {
    found(false);
    if (source.readyState === EventSource.CLOSED) listen();
    for (const [name, url] of Object.entries(latest?.consoles ?? {})) {
      if (name !== latest.node && (await answers(url)) && Date.now() - heard > PATIENCE) {
        location.replace(`${url}#instead-of-${latest.node}`);
        return;
      }
    }
  }
  setTimeout(watch, 1000);
}

// Browsers keep few connections to a server: a page that nobody sees leaves them to others.
document.addEventListener("visibilitychange", () => {
  if (document.hidden) return source.close();
  heard = Date.now();
  listen();
});
addEventListener("resize", () => latest && show());
listen();
watch();
