// How the web UI divides a plan into steps, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { stepsOf, unselected } from "../../server/http/page/steps.js";

test("every step but the last is followed by its check and pause", () => {
  const steps = stepsOf({ step_plans: [{ hosts: 1 }, { hosts: 1 }] }, ["a1", "a2"]);
  assert.deepEqual(
    steps.map(([step]) => step.followed),
    [true, false],
  );
});

test("an unfinished host counts as selected only in a step of its job", () => {
  const unfinished = [{ agent: "a1", service: "job:deploy" }];
  assert.deepEqual(unselected([{ agent: "a1" }], unfinished), []);
  assert.deepEqual(unselected([{ agent: "a2" }], unfinished), unfinished);
  assert.deepEqual(unselected([{ agent: "a1", step: "deploy" }], unfinished), []);
  const steps = [
    { agent: "a1", step: "migrate" },
    { agent: "a2", step: "deploy" },
  ];
  assert.deepEqual(unselected(steps, unfinished), unfinished);
});

test("a host that another job left unfinished counts as selected in any step", () => {
  const unfinished = [{ agent: "a1", service: "job:deploy" }];
  assert.deepEqual(unselected([{ agent: "a1", step: "restart" }], unfinished), []);
  assert.deepEqual(unselected([{ agent: "a2", step: "restart" }], unfinished), unfinished);
});
