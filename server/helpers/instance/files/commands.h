/* The commands of covey-instance that act on the files of a volume. Each is described where it is defined. */
#ifndef COVEY_HELPERS_INSTANCE_FILES_COMMANDS_H
#define COVEY_HELPERS_INSTANCE_FILES_COMMANDS_H

#include "server/helpers/common/command.h"

int helper__file_read(const json_t *in, json_t *out, struct error *err);
int helper__file_write(const json_t *in, json_t *out, struct error *err);
int helper__file_remove(const json_t *in, json_t *out, struct error *err);
int helper__sftp(const json_t *in, json_t *out, struct error *err);
int helper__shift(const json_t *in, json_t *out, struct error *err);

#endif
