// The search field and the copy buttons. search.js ranks the sections.
"use strict";

(() => {
  const top = new URL("..", document.currentScript.src);
  const form = document.getElementById("search");
  const input = form.querySelector("input");
  const found = document.getElementById("found");
  const [status, list] = found.children;
  let loading;

  function element(tag, ...children) {
    const made = document.createElement(tag);
    made.append(...children);
    return made;
  }

  /** The text of the manual is large, so only a reader who searches loads it. */
  function loadIndex() {
    loading ??= new Promise((resolve, reject) => {
      const script = element("script");
      script.src = new URL("assets/search-text.js", top);
      script.onload = () => resolve(new ManualSearch(MANUAL));
      script.onerror = reject;
      document.head.append(script);
    });
    return loading;
  }

  function resultItem({ url, part, headings, excerpt }) {
    const link = element(
      "a",
      element("strong", headings.at(-1)),
      element("small", [part, ...headings.slice(0, -1)].filter(Boolean).join(" › ")),
      element("p", ...excerpt.map(({ text, matches }) => (matches ? element("mark", text) : text))),
    );
    link.href = new URL(url, top);
    return element("li", link);
  }

  async function search() {
    try {
      const results = (await loadIndex()).find(input.value);
      list.replaceChildren(...results.map(resultItem));
      status.textContent = results.length ? "Best matches" : "Nothing found. Try other words.";
    } catch {
      loading = undefined;
      status.textContent = "The search could not load the file assets/search-text.js.";
    }
    found.hidden = input.value.trim() === "";
    found.scrollTop = 0;
  }

  function moveFocus(step) {
    const stops = [input, ...list.querySelectorAll("a")];
    stops[stops.indexOf(document.activeElement) + step]?.focus();
  }

  form.hidden = false;
  input.addEventListener("focus", search);
  input.addEventListener("input", search);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    await search();
    list.querySelector("a")?.click();
  });
  form.addEventListener("keydown", (event) => {
    if (event.key === "ArrowDown" || event.key === "ArrowUp") {
      event.preventDefault();
      moveFocus(event.key === "ArrowDown" ? 1 : -1);
    } else if (event.key === "Escape") {
      document.activeElement.blur();
      found.hidden = true;
    }
  });
  document.addEventListener("click", (event) => {
    if (event.target !== input) found.hidden = true;
  });
  document.addEventListener("keydown", (event) => {
    if (event.key === "/" && event.target !== input) {
      event.preventDefault();
      input.focus();
      input.select();
    }
  });

  // Browsers offer the clipboard only to pages from files, localhost and HTTPS.
  for (const block of navigator.clipboard ? document.querySelectorAll(".highlight.input") : []) {
    const button = element("button", "Copy");
    button.className = "copy";
    button.onclick = async () => {
      await navigator.clipboard.writeText(block.querySelector("code").textContent.trimEnd());
      button.textContent = "Copied";
    };
    button.onblur = () => (button.textContent = "Copy");
    block.append(button);
  }

  const sidebar = document.querySelector(".md-sidebar--primary .md-sidebar__scrollwrap");
  const current = sidebar.querySelector(".md-nav__item--active:not(.md-nav__item--nested)");
  if (current && sidebar.scrollHeight > sidebar.clientHeight) {
    sidebar.scrollTop = current.offsetTop - sidebar.clientHeight / 2;
  }
})();
