import { confirmAction } from "../confirm.js";

export function askToRestart({ name, group }, cluster) {
  const buddies = cluster.nodes.filter((node) => node.group === group && node.name !== name && node.state === "up");
  const serve = buddies.map((node) => node.name).join(" and ");
  const text = serve
    ? `${serve} will serve its partitions until it has restarted and caught up.`
    : `No other node can serve its partitions, so the restart will be refused.`;
  confirmAction("restart", `Restart ${name}?`, text, `restart?node=${encodeURIComponent(name)}`);
}
