// Compares a misspelled word with the words that it could stand for. Pure; any thread.
#ifndef NODELINK_COMMON_BASE_SPELLING_H
#define NODELINK_COMMON_BASE_SPELLING_H

#include <stddef.h>

// Returns the number of typing mistakes between the first 64 bytes of two words. Swapping two
// adjacent characters counts as one mistake.
size_t nl_spelling_distance(const char *a, const char *b);
// Like nl_spelling_distance, but an abbreviation counts as one mistake. Returns SIZE_MAX if the
// candidate is too different to be suggested for the word.
size_t nl_spelling_likeness(const char *word, const char *candidate);

#endif
