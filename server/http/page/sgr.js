// Colors and text attributes, as set by the escape sequence SGR (ESC [ ... m). Pure.

/**
 * How characters look; one object for all that look alike.
 * @typedef {{fg: string | number | null, bg: string | number | null, flags: string}} Look
 */
/** @type {Look} */
export const PLAIN = { fg: null, bg: null, flags: "" };
/** Of SGR: on, off. */
const FLAGS = { 1: "b", 2: "d", 3: "i", 4: "u", 7: "r", 8: "h", 9: "s" };
const OFF = { 22: "bd", 23: "i", 24: "u", 27: "r", 28: "h", 29: "s" };

/** @param {Look} look @param {string[]} texts  the sequence's parameters @returns {Look} */
export function applySgr(look, texts) {
  let { fg, bg, flags } = look;
  for (let i = 0; i < texts.length; i++) {
    const parts = texts[i].split(":");
    const n = parseInt(parts[0]) || 0;
    if (n === 0) [fg, bg, flags] = [null, null, ""];
    else if (n === 4 && parts[1] === "0") flags = flags.replace("u", "");
    else if (n in FLAGS) flags = flags.replace(FLAGS[n], "") + FLAGS[n];
    else if (n in OFF) flags = [...flags].filter((f) => !OFF[n].includes(f)).join("");
    else if (n === 38 || n === 48) {
      const rest = parts.length > 1 ? parts.slice(1) : texts.slice(i + 1);
      const [color, used] = colorOf(rest, parts.length > 1);
      if (parts.length === 1) i += used;
      if (n === 38) fg = color;
      else bg = color;
    } else if (n === 39) fg = null;
    else if (n === 49) bg = null;
    else if ((n >= 30 && n < 38) || (n >= 90 && n < 98)) fg = n < 38 ? n - 30 : n - 82;
    else if ((n >= 40 && n < 48) || (n >= 100 && n < 108)) bg = n < 48 ? n - 40 : n - 92;
  }
  return fg === null && bg === null && flags === "" ? PLAIN : { fg, bg, flags };
}

/**
 * Behind 38 or 48: one of 256, or red, green and blue. How many numbers that were.
 * @param {string[]} rest @param {boolean} colons  then the color space may stand there, too
 * @returns {[string | number | null, number]}
 */
function colorOf(rest, colons) {
  const n = rest.map((t) => Math.min(255, parseInt(t) || 0));
  if (n[0] === 5) return [n[1] < 16 ? n[1] : cube(n[1] ?? 0), 2];
  if (n[0] !== 2) return [null, 0];
  const [r = 0, g = 0, b = 0] = n.slice(colons && n.length > 4 ? 2 : 1);
  return [`rgb(${r} ${g} ${b})`, 4];
}

/** @param {number} n  from 16 on */
function cube(n) {
  const step = (/** @type {number} */ i) => (i === 0 ? 0 : 55 + 40 * i);
  const grey = 8 + 10 * (n - 232);
  const [r, g, b] =
    n < 232
      ? [Math.floor((n - 16) / 36), Math.floor((n - 16) / 6) % 6, (n - 16) % 6].map(step)
      : [grey, grey, grey];
  return `rgb(${r} ${g} ${b})`;
}
