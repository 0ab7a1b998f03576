/* The commands of covey-archive for disks from other hypervisors. Each is described where it is defined. */
#ifndef COVEY_HELPERS_ARCHIVE_DISK_COMMANDS_H
#define COVEY_HELPERS_ARCHIVE_DISK_COMMANDS_H

#include "server/helpers/common/command.h"

int helper__disk_inspect(const json_t *in, json_t *out, struct error *err);
int helper__disk_convert(const json_t *in, json_t *out, struct error *err);
int helper__disk_image(const json_t *in, json_t *out, struct error *err);
int helper__disk_move_gpt(const json_t *in, json_t *out, struct error *err);

#endif
