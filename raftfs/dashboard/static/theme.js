// Light or dark colours, or those of the system. It is no module, so that it runs before the page is painted.
{
  const NAMES = {auto: "Auto", light: "Light", dark: "Dark"};
  const ITEM = "raftfs-theme";
  const root = document.documentElement;

  function show(theme) {
    root.dataset.theme = theme;
    const name = document.getElementById("theme-name");
    if (name) name.textContent = NAMES[theme];
  }

  const kept = localStorage.getItem(ITEM);
  show(kept in NAMES ? kept : "auto");

  document.addEventListener("DOMContentLoaded", () => {
    show(root.dataset.theme);
    document.getElementById("theme").addEventListener("click", () => {
      const names = Object.keys(NAMES);
      const next = names[(names.indexOf(root.dataset.theme) + 1) % names.length];
      localStorage.setItem(ITEM, next);
      show(next);
    });
  });
}
