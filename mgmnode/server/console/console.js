import { $, write } from "./dom.js";
import { counted, time } from "./format.js";
import { showBackups, showLinks } from "./views/backups.js";
import { showCharts } from "./views/charts.js";
import { showDiskTables } from "./views/disk.js";
import { showGroups } from "./views/groups.js";
import { showLockWaits } from "./views/locks.js";
import { showLog } from "./views/log.js";
import { showNodes } from "./views/nodes.js";
import { showPartitions } from "./views/partitions.js";
import { showStatements } from "./views/statements.js";
import { showTables } from "./views/tables.js";

/** The views of each tab, by its element's `data-tab`. Those of the open tab are called with every new state. */
const TABS = new Map([
  ["overview", [showCharts, showNodes, showDiskTables, showPartitions, showBackups, showLinks, showLog]],
  ["groups", [showGroups]],
  ["tables", [showTables]],
  ["statements", [showStatements]],
  ["locks", [showLockWaits]],
]);
/** Whoever is silent for so long, in ms, counts as lost; events come every 2 s. */
const PATIENCE = 6000;

/** After a switch of management nodes: the one that was lost, and the tab that was open. */
const [, former, formerTab] = location.hash.match(/^#instead-of-(mgm\d+)(?:-(\w+))?$/) ?? [];
if (former) history.replaceState(null, "", formerTab ? `#${formerTab}` : location.pathname);

const openTab = () => (TABS.has(location.hash.slice(1)) ? location.hash.slice(1) : "overview");

let latest;

function show() {
  const tab = openTab();
  for (const element of document.querySelectorAll("[data-tab]")) element.hidden = element.dataset.tab !== tab;
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.hash === `#${tab}` ? "page" : null;
  if (latest) for (const view of [showHeader, ...TABS.get(tab)]) view(latest);
}

function showHeader({ cluster, node }) {
  const leader = cluster.nodes.find(({ id }) => id === cluster.leader)?.name;
  const conditions = cluster.conditions ?? [];
  const health = cluster.health === "good" && conditions.length ? "degraded" : cluster.health;

  document.title = `${health === "good" ? "" : "⚠ "}${cluster.cluster} – Twofold`;
  write($("name"), cluster.cluster);
  write($("about"), `view ${cluster.view} · ${leader ? `leader ${leader}` : "no leader"} · ${counted(cluster.tables, "table")} · ` +
    `${counted(cluster.replicas, "replica")} · version ${cluster.version}`);
  write($("health"), cluster.text[0].toUpperCase() + cluster.text.slice(1));
  $("health").dataset.state = health;
  const notes = [former && `${former} did not respond; switched to ${node}.`, cluster.trouble, cluster.system_restart?.text,
    ...cluster.nodes.map((each) => each.disk_problem && `${each.disk_problem}. ${each.disk_remedy}`),
    ...conditions.map(({ text, remedy }) => `${text}. ${remedy}`)];
  write($("notes"), notes.filter(Boolean).join("\n"));
  $("notes").hidden = !$("notes").textContent;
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
        location.replace(`${url}#instead-of-${latest.node}-${openTab()}`);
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
addEventListener("resize", show);
addEventListener("hashchange", show);
show();
listen();
watch();
