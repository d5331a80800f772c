import { draw } from "../chart.js";
import { $ } from "../dom.js";
import { count, duration } from "../format.js";

export function showCharts({ history }) {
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
}
