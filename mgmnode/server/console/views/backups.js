import { $, list, write } from "../dom.js";
import { count, duration, inOrder } from "../format.js";
import { nodesOf, threadsOf } from "../metrics.js";

/** Every API node reports the same backups. One that has lost the cluster reports growing ages, so the lowest is right. */
export function showBackups(state) {
  const threads = nodesOf(state, "api").flatMap((node) => threadsOf(state, node));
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
export function showLinks({ links: byNode }) {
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
