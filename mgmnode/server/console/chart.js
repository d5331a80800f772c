const SPACE = "http://www.w3.org/2000/svg";
/** Margins around the plot, in px. The left and bottom ones hold the axis labels. */
const [LEFT, RIGHT, TOP, BOTTOM] = [60, 28, 8, 22];
/** The least distance between time labels, in px. */
const TIME_LABEL_WIDTH = 80;
const TIME_STEPS_MS = [10, 30, 60, 120, 300, 600].map((seconds) => 1000 * seconds);
const MINUTE_MS = 60_000;

function part(name, attributes, text = "") {
  const element = document.createElementNS(SPACE, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.textContent = text;
  return element;
}

/** Values as round as people count: a few up to the greatest, or, on a logarithmic scale, between the two. */
function marks(least, most, logarithmic) {
  const decade = 10 ** Math.floor(Math.log10(most));
  if (logarithmic) {
    const steps = most / least > 50 ? [1] : [1, 3];
    const all = [0, 1, 2, 3, 4].flatMap((power) => steps.map((step) => (step * decade) / 10 ** power));
    return all.filter((mark) => mark > least && mark < most);
  }
  const step = [decade / 2, decade, decade * 2, decade * 5].find((step) => most / step <= 4);
  return Array.from({ length: Math.floor(most / step) }, (_, count) => (count + 1) * step);
}

/** Round times between `from` and `to`, each with its label, as many as fit in `width`. */
function timeMarks(from, to, width) {
  const least = ((to - from) * TIME_LABEL_WIDTH) / width;
  const step = TIME_STEPS_MS.find((step) => step >= least) ?? Math.ceil(least / MINUTE_MS) * MINUTE_MS;
  const style = { timeStyle: step < MINUTE_MS ? "medium" : "short", hourCycle: "h23" };
  const first = Math.ceil(from / step);
  const times = Array.from({ length: Math.floor(to / step) - first + 1 }, (_, count) => (first + count) * step);
  return times.map((time) => [time, new Date(time).toLocaleTimeString(undefined, style)]);
}

/**
 * Draws points, each a list of a time in ms and some values, as a line for each value; a null is a gap. `say` words a
 * point, for the caption: the newest, or the one under the pointer.
 */
export function draw(svg, points, { format, say, caption, logarithmic = false }) {
  const [right, bottom] = [Math.max(LEFT + 1, svg.clientWidth - RIGHT), svg.clientHeight - BOTTOM];
  const to = points.at(-1)?.[0] ?? Date.now();
  const from = Math.min(points[0]?.[0] ?? to, to - MINUTE_MS);
  const values = points.flatMap((point) => point.slice(1)).filter((value) => value > 0);
  const most = Math.max(10, ...values) * 1.05;
  const least = logarithmic ? Math.min(most / 10, ...values) * 0.9 : 0;
  const scale = (value) => (logarithmic ? Math.log(Math.max(value, least) / least) / Math.log(most / least) : value / most);
  const x = (time) => LEFT + ((right - LEFT) * (time - from)) / (to - from);
  const y = (value) => bottom - (bottom - TOP) * scale(value);

  const round = [...(logarithmic ? [] : [0]), ...(values.length ? marks(least, most, logarithmic) : [])];
  const valueAxis = round.flatMap((mark) => [
    part("line", { x1: LEFT, x2: right, y1: y(mark), y2: y(mark) }),
    part("text", { x: LEFT - 6, y: y(mark), class: "value" }, format(mark)),
  ]);
  const timeAxis = timeMarks(from, to, right - LEFT).flatMap(([time, label]) => [
    part("line", { x1: x(time), x2: x(time), y1: bottom, y2: bottom + 4, class: "axis" }),
    part("text", { x: x(time), y: bottom + 17, class: "time" }, label),
  ]);
  const frame = part("polyline", { points: `${LEFT},${TOP} ${LEFT},${bottom} ${right},${bottom}`, class: "axis" });
  const lines = (points[0] ?? []).slice(1).map((_, line) => {
    let pen = "M";
    const steps = points.map((point) => {
      const value = point[line + 1];
      if (value === null) pen = "M";
      else {
        // A point without neighbours is a dot.
        const step = `${pen}${x(point[0]).toFixed(1)} ${y(value).toFixed(1)}${pen === "M" ? "h0" : ""}`;
        pen = "L";
        return step;
      }
    });
    return part("path", { d: steps.join(""), class: line ? "second" : "first" });
  });
  svg.replaceChildren(...valueAxis, ...timeAxis, frame, ...lines);

  const tell = (point) => (caption.textContent = point ? say(point) : "");
  svg.onpointermove = ({ clientX }) => {
    const pointer = clientX - svg.getBoundingClientRect().left;
    const distance = ([time]) => Math.abs(x(time) - pointer);
    const point = points.reduce((best, point) => (distance(point) < distance(best) ? point : best), points[0]);
    if (point) caption.textContent = `${new Date(point[0]).toLocaleTimeString()}: ${say(point)}`;
  };
  svg.onpointerleave = () => tell(points.at(-1));
  if (!svg.matches(":hover")) tell(points.at(-1));
}
