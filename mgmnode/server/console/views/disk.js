import { $, list } from "../dom.js";
import { bytes, count } from "../format.js";
import { nodesOf, sum, threadsOf, told } from "../metrics.js";

/** Lists the data nodes that store disk tables, or have a problem with them. */
export function showDiskTables(state) {
  const nodes = nodesOf(state, "data").flatMap((node) => {
    const of = (name) => sum(told(threadsOf(state, node), `disk_table_${name}`));
    if (!["cached_bytes", "file_bytes", "full", "damaged_rows_total"].some(of)) return [];
    const hitRate = of("hits") / (of("hits") + of("misses"));
    return {
      name: node.name,
      state: of("full") ? "full" : "writable",
      hits: Number.isNaN(hitRate) ? "no lookups" : [`${(100 * hitRate).toFixed(1)} %\n${count(of("misses"))} misses/s`, hitRate],
      cache: bytes(of("cached_bytes")),
      cold: count(of("cold_rows")),
      files: `${bytes(of("file_bytes"))}\n${bytes(of("live_bytes"))} live`,
      traffic: `${bytes(of("read_bytes"))}/s read\n${bytes(of("written_bytes"))}/s written`,
      compaction: `${of("compacting") ? "running" : "idle"}\n${count(of("compactions_total"))} finished`,
      damage: of("damaged_rows_total") ? `${count(of("damaged_rows_total"))}\n${count(of("repaired_rows_total"))} repaired` : "none",
    };
  });
  list("disks", nodes, (node) => node);
  $("disk-tables").hidden = !nodes.length;
}
