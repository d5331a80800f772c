import { $, write } from "./dom.js";

/** Posts to `path`, and returns the reason if that is refused. */
async function post(path) {
  try {
    const answer = await fetch(path, { method: "POST" });
    return answer.ok ? "" : await answer.text();
  } catch {
    return "The management node is not responding.";
  }
}

/** Opens the dialog `id`, and posts to `path` if the user confirms. A refusal keeps it open. */
export function confirmAction(id, title, text, path) {
  const [dialog, button, refusal] = [$(id), $(`${id}-confirm`), $(`${id}-refused`)];
  write($(`${id}-title`), title);
  write($(`${id}-text`), text);
  write(refusal, "");
  dialog.returnValue = "";
  dialog.showModal();
  button.onclick = async (event) => {
    event.preventDefault();
    button.disabled = true;
    const asked = button.onclick;
    const refused = await post(path);
    button.disabled = false;
    // The dialog may have been opened for something else by now.
    if (button.onclick !== asked) return;
    if (refused) write(refusal, refused);
    else dialog.close();
  };
}
