// Menus: the elements with the attribute `popover`, which a button opens. The browser closes them when the user clicks beside
// them; here they get their place at the button, and the arrow keys.

const GAP_PX = 4;

function place(menu) {
  const {bottom, left, right} = document.querySelector(`[popovertarget="${menu.id}"]`).getBoundingClientRect();
  const isLeft = left + right < innerWidth;
  menu.style.top = `${bottom + GAP_PX}px`;
  menu.style.left = isLeft ? `${left}px` : "auto";
  menu.style.right = isLeft ? "auto" : `${innerWidth - right}px`;
}

function move(event, menu) {
  const step = {ArrowDown: 1, ArrowUp: -1}[event.key], choices = [...menu.querySelectorAll("a, button")].filter(each => !each.hidden);
  if (!step || !menu.matches(":popover-open")) return;
  event.preventDefault();
  choices.at((choices.indexOf(document.activeElement) + step) % choices.length).focus();
}

export function startMenus() {
  for (const menu of document.querySelectorAll("[popover]")) {
    menu.addEventListener("beforetoggle", event => { if (event.newState === "open") place(menu); });
    menu.addEventListener("toggle", event => { if (event.newState === "open") menu.querySelector("a, button")?.focus(); });
    menu.addEventListener("keydown", event => move(event, menu));
    menu.addEventListener("click", () => { if (menu.matches(":popover-open")) menu.hidePopover(); });
  }
}
