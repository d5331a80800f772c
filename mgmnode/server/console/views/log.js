import { list } from "../dom.js";
import { time } from "../format.js";

export function showLog({ cluster, log }) {
  const names = new Map(cluster.nodes.map(({ id, name }) => [`node ${id}`, name]));
  list("log", log.toReversed(), ({ at, warning, text }, row) => {
    row.classList.toggle("warning", warning);
    return { time: time(at), text: text.replace(/\bnode \d+/g, (node) => names.get(node) ?? node) };
  });
}
