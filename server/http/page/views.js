// The views that the page fetches only when one of them opens (lazy.js).

import { activity } from "./activity.js";
import { addHost, labelHost } from "./host_forms.js";
import { jobForm } from "./job_form.js";
import { runOutput } from "./run_output.js";
import { scheduleForm } from "./schedule_form.js";
import { invite, users } from "./users.js";

export const VIEWS = {
  activity,
  addHost,
  invite,
  jobForm,
  labelHost,
  runOutput,
  scheduleForm,
  users,
};
