/* The programs of this host that the command needs or checks for. Thread: any. */
#ifndef COVEY_CLI_FORM_PROGRAMS_H
#define COVEY_CLI_FORM_PROGRAMS_H

#include "proto/core/core.h"

/* Searches PATH and the administrator's directories, which the daemon has on its path. The caller frees the result. */
char *form_find_program(const char *name);
/* Runs a program, whose name in argv[0] is replaced. The caller frees `result`, also after an error. */
int form_run_program(const char *argv[], struct process_result *result, struct error *err);

#endif
