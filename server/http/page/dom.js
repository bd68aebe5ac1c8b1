// What stands on the page. Everything that hosts and people wrote goes through `h` or `shown`: it
// is text, never markup, and what would hide or turn it becomes visible.

// The same set as common/term/escape.c.
const HARMFUL = /[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/** @param {string} c */
function spell(c) {
  const code = c.charCodeAt(0);
  if (c === "\n" || c === "\t") return c === "\n" ? "\\n" : "\\t";
  const hex = code.toString(16);
  return code < 0x80 ? "\\x" + hex.padStart(2, "0") : "\\u" + hex.padStart(4, "0");
}

/**
 * @param {unknown} text
 * @param {boolean} lines  line breaks and tabs stay
 */
export function shown(text, lines = false) {
  const keep = lines ? /[\n\t]/ : /[]/;
  return String(text).replace(HARMFUL, (c) => (keep.test(c) ? c : spell(c)));
}

/**
 * An element. `on...` are listeners, the rest attributes; false, null and undefined are left out.
 * Links lead to places of this page only.
 * @param {string} tag
 * @param {Record<string, any>} [with_]
 * @param {...(Node | string | number | null | undefined | false | any[])} children
 * @returns {any}
 */
export function h(tag, with_ = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(with_)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "href" && !value.startsWith("#/")) throw new Error("a link to elsewhere");
    else if (value !== false && value !== null && value !== undefined)
      element.setAttribute(name, value === true ? "" : value);
  }
  put(element, children);
  return element;
}

/** @param {Element} element @param {any[]} children */
function put(element, children) {
  for (const child of children.flat(9)) {
    if (child === null || child === undefined || child === false) continue;
    element.append(child instanceof Node ? child : shown(child));
  }
}

/** @param {Element} element @param {...any} children */
export function fill(element, ...children) {
  element.replaceChildren();
  put(element, children);
}

const FOCUSABLE = "a, button:not(.reserved), summary";
/** @type {WeakMap<Element, string>} */
const records = new WeakMap();

/**
 * As `fill`, but what stands there stays while the record is the same, and so does the focus.
 * @param {HTMLElement} element @param {any} record @param {() => any} build
 */
export function follow(element, record, build) {
  const text = JSON.stringify(record);
  if (records.get(element) === text) return;
  records.set(element, text);
  const focused = document.activeElement;
  const had = focused?.matches(FOCUSABLE) && element.contains(focused);
  fill(element, build());
  if (!had) return;
  // Another control must not inherit the focus, because the next key would activate it.
  const all = [...element.querySelectorAll(FOCUSABLE)];
  const same = all.find((one) => one.textContent === focused?.textContent);
  /** @type {any} */ (same ?? document.querySelector("h1"))?.focus({ preventScroll: true });
}

/**
 * Opens another view, unless the user has already left this one.
 * @param {AbortSignal} signal  of this view @param {string} address @param {boolean} [replace]
 */
export function leaveFor(signal, address, replace = false) {
  if (!signal.aborted) location[replace ? "replace" : "assign"](address);
}

/**
 * The address of a view: place("tasks", id), place("tasks", {state: "failed"}).
 * @param {...(string | Record<string, any>)} parts
 */
export function place(...parts) {
  const query = new URLSearchParams();
  const path = parts.map((part) => {
    if (typeof part === "string") return "/" + encodeURIComponent(part);
    for (const [key, value] of Object.entries(part)) {
      for (const one of [value].flat()) if (one !== "" && one != null) query.append(key, one);
    }
    return "";
  });
  const text = query.toString();
  return "#" + path.join("") + (text && "?" + text);
}

// ---- times -------------------------------------------------------------------

let skew = 0; // of the nodes' clock against this one's

/** @param {string | null} date  of a reply */
export function learnTime(date) {
  const off = date ? Date.parse(date) - Date.now() : 0;
  skew = Math.abs(off) > 3000 ? off : 0;
}
export const now = () => Date.now() + skew;

/** @param {number} ms */
export function duration(ms) {
  const s = ms / 1000;
  if (s < 1) return `${Math.round(ms)} ms`;
  if (s < 60) return `${s < 10 ? s.toFixed(1) : Math.floor(s)} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min ${Math.floor(s % 60)} s`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor((s % 3600) / 60)} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor((s % 86400) / 3600)} h`;
}

/** @param {number} ms */
function relative(ms) {
  const s = Math.round((now() - ms) / 1000);
  const far = Math.abs(s);
  if (far < 2) return "now";
  const text =
    far < 60
      ? `${far} s`
      : far < 3600
        ? `${Math.floor(far / 60)} min`
        : far < 86400
          ? `${Math.floor(far / 3600)} h`
          : `${Math.floor(far / 86400)} d`;
  return s < 0 ? `in ${text}` : `${text} ago`;
}

// Dates and numbers go without Intl, whose tables would have to be loaded before the first view.
const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");

/** @param {number} ms */
function absolute(ms) {
  const [date, today] = [new Date(ms), new Date(now())];
  const clock = [date.getHours(), date.getMinutes(), date.getSeconds()]
    .map((n) => String(n).padStart(2, "0"))
    .join(":");
  const year = date.getFullYear() === today.getFullYear() ? "" : ` ${date.getFullYear()}`;
  if (!year && date.getMonth() === today.getMonth() && date.getDate() === today.getDate())
    return clock;
  return `${date.getDate()} ${MONTHS[date.getMonth()]}${year} ${clock}`;
}

/** How long ago, and when. @param {number | null | undefined} ms */
export function when(ms) {
  if (!ms) return "\u2013";
  const date = new Date(ms);
  return h(
    "time",
    { datetime: date.toISOString(), title: date.toUTCString(), "data-ms": ms },
    h("span", {}, relative(ms)),
    h("span", { class: "absolute" }, " ", absolute(ms)),
  );
}

/** For how long already. @param {number} ms  since then */
export const elapsed = (ms) => h("span", { "data-since": ms }, duration(now() - ms));

setInterval(() => {
  for (const span of document.querySelectorAll("[data-since]")) {
    span.textContent = duration(now() - Number(span.getAttribute("data-since")));
  }
  for (const time of document.querySelectorAll("time[data-ms]")) {
    const text = relative(Number(time.getAttribute("data-ms")));
    if (time.firstChild && time.firstChild.textContent !== text) time.firstChild.textContent = text;
  }
}, 1000);

// ---- small things ------------------------------------------------------------

const LOOKS = {
  good: ["completed", "connected", "ok", "leader", "follower", "ended", "succeeded", "active"],
  bad: [
    ...["failed", "timed_out", "not_reached", "stopped", "failing"],
    ...["lost", "down", "no quorum", "unreachable"],
  ],
  warn: ["unknown", "disconnected", "degraded", "paused", "isolated", "late", "held", "partial"],
  busy: ["running", "dispatched", "pending", "goes", "waiting", "begun", "between batches"],
};

/** A state as a word, with a mark. @param {string} state @param {string} [text] */
export function badge(state, text = state.replaceAll("_", " ")) {
  const look = Object.entries(LOOKS).find(([, states]) => states.includes(state));
  return h("span", { class: "state " + (look ? look[0] : "") }, text);
}

/** 12,345. @param {number} n */
export const whole = (n) => String(n).replace(/\B(?=(\d{3})+$)/g, ",");

/** @param {number} n @param {string} one @param {string} [many] */
export function count(n, one, many = one + "s") {
  return `${whole(n)} ${n === 1 ? one : many}`;
}

/** @param {number} n */
export function bytes(n) {
  if (n < 1024) return count(n, "byte");
  const power = Math.min(4, Math.floor(Math.log2(n) / 10));
  return `${(n / 2 ** (10 * power)).toFixed(1)} ${["", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** Links that open other nodes in a new tab. @param {string[]} urls  reported by the cluster */
export function nodeLinks(urls) {
  return urls.filter(isNodeUrl).map((url, i) => {
    const link = h("a", { target: "_blank", rel: "noopener" }, url);
    link.href = url + "/";
    return [i > 0 && ", ", link];
  });
}

/** @param {string} url */
export const isNodeUrl = (url) => /^https?:\/\/[\w.:[\]-]+$/.test(url);

/** "a1, a2 and 5 more". @param {any[]} names  texts or links @param {number} total */
export function someOf(names, total = names.length) {
  const rest = total - names.length;
  return [names.map((name, i) => [i > 0 && ", ", name]), rest > 0 && ` and ${whole(rest)} more`];
}

const HOSTS_NAMED = 3;
/** A list of names or a selector. A long one is folded. @param {string} text  with commas */
export function hostList(text) {
  const names = text.split(/,(?![^[]*\])/); // a[1,2] is one pattern
  const cut = /^\[cut: (\d+) more\]$/.exec(names[names.length - 1]); // by the audit log
  const total = names.length + (cut ? Number(cut[1]) - 1 : 0);
  if (names.length <= 2 * HOSTS_NAMED) return text;
  const all = h("div", { class: "names", tabindex: "0" });
  return h(
    "details",
    { class: "folded", ontoggle: () => fill(all, names.join(", ")) },
    h("summary", {}, someOf(names.slice(0, HOSTS_NAMED), total)),
    all,
  );
}

/** @param {any} error */
export function errorNote(error) {
  const message = error.message.replace(/\.$/, "");
  return h(
    "div",
    { class: "note bad", role: "alert", "data-passing": error.passing },
    message,
    ".",
    error.hint && [" Next: ", error.hint],
    error.nodes?.length > 0 && [" ", nodeLinks(error.nodes)],
  );
}

const READ_MS = 3000;

/** A place for the notices of a view's actions. They go away when its subject changes. */
export function notices() {
  const node = h("div");
  let [shownAt, subject] = [0, ""];
  /** @param {any} [content] */
  function show(content) {
    fill(node, content);
    shownAt = Date.now();
  }
  return {
    node,
    show,
    /** Runs an action, and shows its error. @param {() => Promise<any>} action */
    reporting: (action) => () => {
      show();
      action().catch((error) => show(errorNote(error)));
    },
    /** A change that arrives right after a notice is usually its cause. @param {any} state */
    about(state) {
      const text = JSON.stringify(state);
      if (text !== subject && Date.now() - shownAt > READ_MS) show();
      subject = text;
    },
  };
}
/** @typedef {ReturnType<typeof notices>} Notices */

/**
 * A button that keeps its place while it does not apply, so that no other moves there.
 * @param {string} text @param {any} applies @param {(e: any) => any} onclick @param {string} [look]
 */
export const fixedButton = (text, applies, onclick, look = "") =>
  h("button", { class: applies ? look : `${look} reserved`, onclick }, text);

/** Pairs of a name and what it is; those without anything are left out. @param {any[][]} pairs */
export function fields(pairs) {
  const there = pairs.filter(([, value]) => value !== "" && value !== null && value !== undefined);
  return h(
    "dl",
    { class: "fields" },
    there.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );
}

/**
 * Asks before something is done. Leaving the view closes the dialog, and declines.
 * @param {AbortSignal | null} view
 * @param {string} title  names the object @param {any} text @param {string} yes
 * @param {string} [no]  label of the button that declines
 * @returns {Promise<boolean>}
 */
export function confirmed(view, title, text, yes, no = "Cancel") {
  return new Promise((resolve) => {
    if (view?.aborted || document.querySelector("dialog")) return resolve(false);
    const open = new AbortController();
    const close = (/** @type {boolean} */ answer) => (/** @type {Event} */ e) => {
      e.preventDefault();
      resolve(answer);
      open.abort();
      dialog.close(); // what had the focus gets it back
      dialog.remove();
    };
    const question = h("div", { class: "question" }, text);
    const autofocus = !question.querySelector("input");
    const form = h(
      "form",
      { onsubmit: close(true) },
      h("h1", { id: "asked" }, title),
      question,
      h(
        "div",
        { class: "actions" },
        h("button", { class: "main" }, yes),
        h("button", { type: "button", onclick: close(false), autofocus }, no),
      ),
    );
    const dialog = h("dialog", { "aria-labelledby": "asked", onclose: close(false) }, form);
    view?.addEventListener("abort", close(false), { signal: open.signal });
    addEventListener("hashchange", close(false), { signal: open.signal });
    document.body.append(dialog);
    dialog.showModal();
  });
}
