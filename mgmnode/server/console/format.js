export const count = (value) => Math.round(value).toLocaleString("en");
export const counted = (value, what) => `${count(value)} ${what}${value === 1 ? "" : "s"}`;
const round = (value) => +value.toFixed(value < 10 ? 1 : 0);

export function time(ms) {
  const date = new Date(ms);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : date.toLocaleString();
}

export function bytes(value) {
  const power = value < 1 ? 0 : Math.min(4, Math.floor(Math.log2(value) / 10));
  return `${round(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(us) {
  if (us < 1000) return `${count(us)} µs`;
  if (us < 1e6) return `${round(us / 1000)} ms`;
  if (us < 6e7) return `${round(us / 1e6)} s`;
  const hours = us / 3.6e9;
  if (hours < 2) return `${count(us / 6e7)} min`;
  return hours < 48 ? `${round(hours)} h` : `${round(hours / 24)} days`;
}

export const inOrder = ([one], [other]) => one.localeCompare(other, "en", { numeric: true });
