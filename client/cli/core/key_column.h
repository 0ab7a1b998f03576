/* Columns of `list` that show a configuration key or a device option. Their syntax is
 * "[config:|devices:]KEY[:HEADER][:WIDTH]". Pure. */
#ifndef COVEY_CLI_KEY_COLUMN_H
#define COVEY_CLI_KEY_COLUMN_H

#include "cli.h"

/* The texts point into the parsed entry and are not terminated. */
struct key_column {
    const char *key, *header;
    size_t key_length, header_length;
    size_t width; /* longer values are cut; 0: no limit */
    bool device;  /* the key is DEVICE.OPTION */
};

int key_column_parse(const char *entry, size_t length, struct key_column *out, struct error *err);
/* The caller frees both texts. */
char *key_column_header(const struct key_column *column);
char *key_column_text(const struct key_column *column, const json_t *instance);

#endif
