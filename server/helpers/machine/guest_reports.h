/* Validates the answers of a guest agent. Each result is a new value that the caller releases, and contains only known
 * fields, numbers that are not negative, and text without control characters. Invalid entries are left out. Pure. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_GUEST_REPORTS_H
#define COVEY_SERVER_HELPERS_MACHINE_GUEST_REPORTS_H

#include "proto/core/core.h"
#include <jansson.h>

/* Returns a string of limited length, which is empty if `value` is not a string. */
json_t *guest_reports__text(const json_t *value);
/* Returns the error that the answer contains, or STATUS_OK. */
int guest_reports__status(const json_t *answer, struct error *err);
json_t *guest_reports__state(const json_t *answer);
/* Turns the result of qemu-guest-agent's guest-network-get-interfaces into a state that has only "network". */
json_t *guest_reports__qemu_state(const json_t *interfaces);
json_t *guest_reports__metrics(const json_t *answer);
/* The header that precedes a file's data. Returns NULL if it is invalid. */
json_t *guest_reports__file_header(const json_t *header);
/* Whether the data is a list of the names in a directory, each ending with a zero byte. */
bool guest_reports__are_names(const char *data, size_t length);

#endif
