/* The syntax of the keys raw.qemu and raw.qemu.conf, and QEMU's configuration file. Pure.
 *
 * Sections are a JSON array of {"header", "entries"}. A header is the text between the brackets, such as `machine` or
 * `device "qemu_gpu"`, and the entries map keys to strings. */
#ifndef COVEY_SERVER_MODEL_RAW_QEMU_H
#define COVEY_SERVER_MODEL_RAW_QEMU_H

#include "proto/core/core.h"
#include <jansson.h>

/* Splits the value of raw.qemu into words, with a shell's quotes and backslashes. Returns an array, or NULL. */
json_t *raw_qemu_arguments(const char *text, struct error *err);

/* Appends an empty section, and returns its borrowed entries. */
json_t *raw_qemu_add_section(json_t *sections, const char *header);
/* Applies the value of raw.qemu.conf. An entry sets a key, or removes it if the value is empty. A section without
 * entries is removed, and an unknown one is added. `[HEADER][N]` selects among equal headers, counting from 0. */
int raw_qemu_override(json_t *sections, const char *text, struct error *err);
/* Returns the text for QEMU's option -readconfig. The caller frees it. */
char *raw_qemu_format(const json_t *sections);

#endif
