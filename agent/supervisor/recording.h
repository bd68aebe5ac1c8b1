// `nodelink-agent recording STATE_DIR TASK ATTEMPT` prints a recorded session, finished or not, as
// an asciicast. It runs as a task and reads the supervisor's files (times.h) with blocking I/O.
#ifndef NODELINK_AGENT_SUPERVISOR_RECORDING_H
#define NODELINK_AGENT_SUPERVISOR_RECORDING_H

// Returns 1 and prints the reason on stderr if the recording is missing or incomplete.
int nl_recording_main(int argc, char **argv);

#endif
