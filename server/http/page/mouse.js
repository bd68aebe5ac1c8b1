// Encodes mouse events for a program in a terminal, as xterm does. Pure.

const LEGACY_MAX = 223; // the last column and row that fit into one byte
const NO_BUTTON = 3;
export const WHEEL_UP = 64;
export const WHEEL_DOWN = 65;

/**
 * @typedef {object} MouseAction
 * @property {"down" | "up" | "move"} type  a turn of the wheel is "down"
 * @property {number | null} button  0 left, 1 middle, 2 right, WHEEL_UP or WHEEL_DOWN
 * @property {number} x  the column, from 0
 * @property {number} y  the row, from 0
 * @property {boolean} [altKey]
 * @property {boolean} [ctrlKey]
 */

/**
 * @param {MouseAction} action @param {{tracking: number, sgr: boolean}} mode
 * @returns {Uint8Array | null}  null: the program did not ask for this event
 */
export function mouseReport({ type, button, x, y, altKey, ctrlKey }, { tracking, sgr }) {
  const moves = tracking === 1003 || (tracking === 1002 && button !== null);
  if (tracking === 0 || (type === "move" && !moves) || (type === "up" && tracking === 9))
    return null;
  const modifiers = tracking === 9 ? 0 : (altKey ? 8 : 0) + (ctrlKey ? 16 : 0);
  const base = button === null || (type === "up" && !sgr) ? NO_BUTTON : button;
  const code = base + modifiers + (type === "move" ? 32 : 0);
  if (sgr)
    return new TextEncoder().encode(`\x1b[<${code};${x + 1};${y + 1}${type === "up" ? "m" : "M"}`);
  if (x >= LEGACY_MAX || y >= LEGACY_MAX) return null;
  return Uint8Array.of(0x1b, 0x5b, 0x4d, 32 + code, 33 + x, 33 + y);
}
