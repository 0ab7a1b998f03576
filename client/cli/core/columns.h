/* Lists whose columns the user chooses by letters (-c ns4). One table of columns for each noun; one thread. */
#ifndef COVEY_CLI_COLUMNS_H
#define COVEY_CLI_COLUMNS_H

#include "cli.h"
#include "key_column.h"
#include "output.h"

enum { COLUMNS_MAX = 64 };

struct column {
    char letter;
    const char *header;
    char *(*text)(const json_t *item); /* the caller's */
    bool state;                        /* needs the full form of an instance */
};

struct columns {
    const struct column *chosen[COLUMNS_MAX]; /* NULL: the column is the one in `keys` */
    struct key_column keys[COLUMNS_MAX];
    size_t count;
};

/* `Unknown column shorthand char 'x' in 'nx'`. Commas between letters are skipped. */
int columns_choose(const struct column *all, size_t all_count, const char *letters, struct columns *out, struct error *err);
/* For instances: an entry of the comma-separated list that contains a dot names a key (key_column.h). `out` borrows `list`. */
int columns_choose_with_keys(const struct column *all, size_t all_count, const char *list, struct columns *out, struct error *err);
void columns_add_row(struct table *table, const struct columns *columns, const json_t *item);
/* One row for each item, sorted by the first column; json and yaml show the items themselves. */
int columns_print(struct cli *cli, const struct columns *columns, const json_t *items, struct error *err);

#endif
