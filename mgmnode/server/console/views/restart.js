import { $, write } from "../dom.js";

export function askToRestart({ name, group }, cluster) {
  const buddies = cluster.nodes.filter((node) => node.group === group && node.name !== name && node.state === "up");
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
