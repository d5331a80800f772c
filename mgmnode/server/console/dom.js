export const $ = (id) => document.getElementById(id);

/** Changes a text only where it is another, so that selections last and screen readers speak of news alone. */
export function write(element, text) {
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
export function list(id, items, valuesOf) {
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
