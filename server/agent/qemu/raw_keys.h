/* Applies raw.qemu and raw.qemu.conf to a start. Any thread. */
#ifndef COVEY_SERVER_AGENT_QEMU_RAW_KEYS_H
#define COVEY_SERVER_AGENT_QEMU_RAW_KEYS_H

#include "qemu.h"

/* Returns the value of one of the two keys, with the board's names in place of LXD's, in the view's arena. */
const char *raw_keys__get(const struct runtime_start *start, const char *key);
int raw_keys__add_arguments(const struct runtime_start *start, struct qemu_plan *plan, struct error *err);
int raw_keys__override_board(const struct runtime_start *start, json_t *sections, struct error *err);
/* After a failed start: adds a hint if QEMU's message names a path in these keys that QEMU cannot see. */
void raw_keys__explain(const struct runtime_start *start, struct error *err);

#endif
