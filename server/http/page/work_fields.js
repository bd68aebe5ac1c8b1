// The fields that jobs and schedules have in common: commands, their settings and rollout rules.

import { isUploadedScript, scriptOf, setScript } from "./command.js";
import { h } from "./dom.js";
import {
  CHECK,
  LIST,
  NUMBER,
  SECONDS,
  TEXT,
  folded,
  inputFor,
  labelled,
  listInput,
  objectAt,
  selectFor,
  textOf,
  valueAt,
  valueOf,
} from "./form.js";

/** @typedef {import("./form.js").Form} Form */

const CODE = { ...TEXT, tag: "textarea" };
const FORMATS = { cmd: "Shell line", script: "Script", argv: "Program and arguments" };

const PLAIN_WORD = /^[\w@%+:,./{}-][\w@%+:,./{}=-]*$/;

/**
 * Converts between arguments and a shell line. Returns "" if that could change the meaning.
 * @param {string} text @param {boolean} list  the text has one argument on each line
 */
function convert(text, list) {
  const words = list ? text.trimEnd().split("\n") : text.trim().split(/ +/);
  const plain = words.every((word) => PLAIN_WORD.test(word)) && !words[0].includes("=");
  return plain ? words.join(list ? " " : "\n") : "";
}

/**
 * @param {Form} form @param {string[]} at  the path of the command @param {string} name
 * @param {{hint: string, removes: string[]}} [extra]  for an optional command beside the main one
 */
export function commandFields(form, at, name, extra) {
  const spec = valueAt(form.definition, at) ?? {};
  if (isUploadedScript(spec))
    return h("p", {}, `${name}: the script is too long to edit here, and stays as it is.`);
  const script = scriptOf(spec);
  const argv = (!script && spec.argv) || [];
  const words = listInput(argv, "The program and its arguments");
  const rest = listInput(script?.args ?? [], "The arguments of the script");
  const format = selectFor(FORMATS, script ? "script" : argv.length > 0 ? "argv" : "cmd");
  const first = script?.script ?? (argv.length > 0 ? words.type.show(argv) : spec.cmd);
  const text = inputFor(CODE, first, { rows: extra ? 2 : 5, required: !extra });
  const args = inputFor(rest.type, script?.args);
  /** @type {Record<string, string>} */
  const hints = { cmd: "", script: "Its #! line names the interpreter.", argv: words.hint };
  const main = labelled(name, text, " ");
  const showHint = () =>
    (main.lastChild.textContent = [extra?.hint, hints[format.value]].filter(Boolean).join(" "));
  // A list of arguments and a shell line mean different things, so each keeps its own text.
  let [wasList, otherText] = [format.value === "argv", ""];
  format.addEventListener("input", () => {
    showHint();
    if (wasList === (format.value === "argv")) return;
    const converted = convert(text.value, wasList);
    [text.value, otherText, wasList] = [converted || otherText, text.value, !wasList];
  });
  showHint();

  /** @param {import("./form.js").Draft} draft */
  function write({ body, removed }) {
    if (extra && !textOf(text)) return void removed.push(...extra.removes);
    const target = objectAt(body, at);
    for (const key of Object.keys(FORMATS)) delete target[key];
    if (!textOf(text)) return;
    // A text area turns every carriage return into a line feed.
    if (first?.includes("\r"))
      throw new Error(
        `${name}: it contains carriage returns, which a browser cannot keep. ` +
          "Undo your change of this field, and make it with nodelink apply.",
      );
    if (format.value === "cmd") target.cmd = text.value;
    else if (format.value === "argv") target.argv = valueOf(text, words.type);
    else setScript(target, { script: text.value, args: valueOf(args, rest.type) ?? [] });
  }
  form.control(() => textOf(text) && [format.value, text.value, textOf(args)], write);
  const argsField = labelled(extra ? `${name}: arguments` : "Arguments", args, rest.hint);
  return [
    !extra && labelled("Format", format),
    main,
    (!extra || script) && form.only(() => format.value === "script", argsField),
  ];
}

/** @param {Form} form @param {string[]} at  the path of the main command */
export function settingFields({ field, definition }, at) {
  const env = listInput(valueAt(definition, [...at, "env"]) ?? [], "KEY=VALUE");
  const isJob = at.length === 0; // only a job's restrictions need a confirmation
  /** @param {string} key @param {string} text @returns {[string, string] | undefined} */
  const unset = (key, text) => (isJob ? [key, text] : undefined);
  return folded(
    "Time limit and environment",
    field({ name: "Timeout in seconds", path: [...at, "timeout_ms"], type: SECONDS }),
    field({ name: "Attempts", path: [...at, "attempts"], type: NUMBER }),
    field({
      name: "Run as",
      path: [...at, "as_user"],
      hint: "A Unix user. If empty, the agent's user.",
      unset: unset("as_agent_user", "The job will run as the agent's user, which is often root."),
    }),
    field({ name: "Working directory", path: [...at, "working_dir"] }),
    field({ name: "Variables", path: [...at, "env"], ...env }),
    field({ name: "Shell", path: [...at, "shell"], hint: "For example zsh. If empty, bash." }),
    field({ name: "Use the environment of a login", path: [...at, "login"], type: CHECK }),
    field({
      name: "Keep the output private",
      path: [...at, "private"],
      type: CHECK,
      unset: unset("shared_output", "Other users will be able to read the job's output."),
    }),
  );
}

/** @param {Form} form */
export function rolloutFields(form) {
  const { field } = form;
  /** @param {string} key @param {string} name @param {string} hint @param {string[]} more */
  const command = (key, name, hint, ...more) =>
    commandFields(form, [key], name, { hint, removes: [key, ...more] });
  /** @param {string} key @param {string} name @param {string} hint */
  const host = (key, name, hint) => field({ name, path: [key, "agent"], hint });
  const batchHosts = "$NODELINK_BATCH_HOSTS names the hosts of the batch.";
  return [
    folded(
      "Rollout rules",
      field({ name: "Batch sizes", path: ["batches"], type: LIST, hint: "Such as 1, 10%, 50%." }),
      field({ name: "Wait for approval between batches", path: ["ask"], type: CHECK }),
      field({ name: "Pause between batches in seconds", path: ["pause_ms"], type: SECONDS }),
      field({ name: "Stop after this many failures", path: ["stop_after"] }),
      field({ name: "Batch by label", path: ["batch_by"], hint: "A label key, such as rack." }),
      field({ name: "At most at a time", path: ["parallel"], type: NUMBER }),
      field({ name: "Hosts to pick", path: ["pick"], type: NUMBER, hint: "If empty, all." }),
    ),
    folded(
      "Checks",
      command("verify", "Health check", "Runs on each host afterwards.", "verify_ms"),
      field({ name: "Seconds until it must succeed", path: ["verify_ms"], type: SECONDS }),
      command("check", "Check between batches", "The run stops if it fails."),
      host("check", "Host of that check", "If empty, the first available host of the run."),
    ),
    folded(
      "Hooks",
      command("before", "Before each batch", batchHosts),
      host("before", "Host of the first hook", "For example, the load balancer."),
      command("after", "After each batch", batchHosts),
      host("after", "Host of the second hook", "If empty, that of the first hook."),
    ),
    folded(
      "Reboots",
      field({ name: "Wait for each host to reboot", path: ["reboot"], type: CHECK }),
      field({ name: "Seconds until it must return", path: ["reboot_ms"], type: SECONDS }),
      command("reboot_if", "Reboot if", "If it exits with 1, the host is left as it is."),
    ),
  ];
}

/**
 * @param {Form} form @param {string[]} at  the path of the main command
 * @param {() => boolean} hasCommand @param {...any} more
 */
export const otherFields = ({ field, only }, at, hasCommand, ...more) =>
  folded(
    "Other settings",
    more,
    field({ name: "Lock", path: ["lock"], hint: "Only one run with this lock can be active." }),
    field({
      name: "Notify",
      path: ["notify", "targets"],
      type: LIST,
      hint: "The names of notification targets.",
      removes: ["notify"],
    }),
    only(
      hasCommand,
      field({
        name: "Warnings to turn off",
        path: [...at, "no_warn"],
        type: LIST,
        hint: "The names of rules, such as wide-selector.",
      }),
    ),
  );
