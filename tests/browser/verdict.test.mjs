// The badge that the web UI shows for a run, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { runStatus } from "../../server/http/page/run_model.js";

const CASES = [
  [{ state: "completed", verdict: "succeeded" }, "completed"],
  [{ state: "cancelled", verdict: "succeeded" }, "completed"], // the cancel came too late
  [{ state: "completed", verdict: "partial" }, "partial"],
  [{ state: "failed", verdict: "failed" }, "failed"],
  [{ state: "stopped", verdict: "failed" }, "stopped"],
  [{ state: "cancelled", verdict: "cancelled" }, "cancelled"],
  [{ state: "running", verdict: "" }, "running"],
];

for (const [run, look] of CASES)
  test(`a run with ${JSON.stringify(run)} looks ${look}`, () => {
    assert.equal(runStatus(run)[0], look);
  });
