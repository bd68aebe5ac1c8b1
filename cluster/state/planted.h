// Planted defects: places where a variant of this library that only tests/planted builds
// (-DNL_PLANTED) does the wrong thing, to see that the tests of the promises notice. What is
// shipped is compiled without: each place is then a constant.
#ifndef NODELINK_CLUSTER_STATE_PLANTED_H
#define NODELINK_CLUSTER_STATE_PLANTED_H

#ifdef NL_PLANTED
bool nl_planted(const char *defect);  // the test's: whether this one is asked for
#define NL_PLANTED_DEFECT(defect) nl_planted(defect)
#else
#define NL_PLANTED_DEFECT(defect) (false)
#endif

#endif
