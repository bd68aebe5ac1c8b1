// Ignores a click on a button that has only just taken the place of another one. The user aimed at
// what was there before, for example while a list was reordered or a run changed its state.

const SETTLE_MS = 600; // longer than it takes to notice a change and stop a click

/** @typedef {{action: string, x: number, y: number, width: number, height: number}} Place */

/** @type {Place[]} */
let present = [];
/** The places that a button has left. @type {(Place & {until: number})[]} */
let vacated = [];
let [frame, timer] = [0, 0];

/** Equal buttons in different rows do different things. @param {Element} button */
const actionOf = (button) => `${button.textContent} ${button.closest("tr")?.cells[0].textContent}`;

/** @param {Element} button @returns {Place} */
function placeOf(button) {
  const { x, y, width, height } = button.getBoundingClientRect();
  return { action: actionOf(button), x: x + scrollX, y: y + scrollY, width, height };
}

/** @param {string} action @param {number} x @param {number} y  on the page */
const replacesAnother = (action, x, y) =>
  vacated.some(
    (p) => p.action !== action && x >= p.x && x < p.x + p.width && y >= p.y && y < p.y + p.height,
  );

function review() {
  cancelAnimationFrame(frame);
  clearTimeout(timer);
  frame = 0;
  const root = document.querySelector("dialog[open]") ?? document;
  const buttons = [...root.querySelectorAll("button:not(.reserved), a.button")];
  const places = buttons.map(placeOf);
  const kept = new Set(places.map((p) => JSON.stringify(p)));
  const now = performance.now();
  vacated = vacated.filter((p) => p.until > now);
  for (const p of present)
    if (!kept.has(JSON.stringify(p))) vacated.push({ ...p, until: now + SETTLE_MS });
  present = places.filter(({ y }) => Math.abs(y - scrollY) < 2 * innerHeight);
  places.forEach(({ action, x, y, width, height }, i) => {
    if (buttons[i].tagName !== "BUTTON") return; // a link changes nothing
    buttons[i].ariaDisabled = replacesAnother(action, x + width / 2, y + height / 2) || null;
  });
  if (vacated.length > 0) timer = setTimeout(review, vacated[0].until - now + 1);
}

/** @param {MouseEvent} e */
function check(e) {
  const button = /** @type {Element} */ (e.target).closest?.("button");
  if (!button || e.detail === 0) return; // a key goes to the button that has the focus
  if (frame) review();
  if (!replacesAnother(actionOf(button), e.pageX, e.pageY)) return;
  e.preventDefault();
  e.stopPropagation();
}

export function guardClicks() {
  const soon = () => (frame ||= requestAnimationFrame(review));
  const changes = { subtree: true, childList: true, attributeFilter: ["open", "hidden"] };
  new MutationObserver(soon).observe(document.body, changes);
  addEventListener("click", check, true);
  addEventListener("scroll", soon);
  addEventListener("resize", () => {
    [present, vacated] = [[], []];
    soon();
  });
}
