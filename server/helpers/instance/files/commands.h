/* The commands of covey-instance that act on the files of a volume. Each is described where it is defined. */
#ifndef COVEY_HELPERS_INSTANCE_FILES_COMMANDS_H
#define COVEY_HELPERS_INSTANCE_FILES_COMMANDS_H

#include "server/helpers/common/command.h"

/* Speaks the protocol of serve.h, and returns the exit code of the process. */
int helper__serve_files(void);
int helper__shift(const json_t *in, json_t *out, struct error *err);

#endif
