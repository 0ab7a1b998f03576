/* Interprets the lines in which restic reports a failed request to its repository. restic gives only text there, and no
 * code. Pure. */
#ifndef COVEY_SERVER_MODEL_RESTIC_FAULTS_H
#define COVEY_SERVER_MODEL_RESTIC_FAULTS_H

#include "proto/core/core.h"

enum { RESTIC_FAULT_ID_DIGITS = 10 };

struct restic_fault {
    char action[96];                       /* such as "read data/0123456789" */
    char pack[RESTIC_FAULT_ID_DIGITS + 1]; /* the beginning of the ID if the request reads a pack file, or "" */
    char cause[ERROR_TEXT_MAX / 2];
    bool is_of_lock, is_list;
    bool is_final;   /* otherwise restic repeats the request */
    int64_t pause_s; /* before that; it doubles with each attempt */
};

/* Returns false for any other line. */
bool restic_fault_parse(const char *line, struct restic_fault *out);
/* Whether further attempts are pointless. An outage never is, an error that needs an administrator is at once, and an
 * unknown error is after about half a minute. */
bool restic_fault_is_lasting(const struct restic_fault *fault);
bool restic_cause_is_lack_of_space(const char *cause);

#endif
